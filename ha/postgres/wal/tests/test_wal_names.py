from ha.postgres.wal.wal_names import Ancestor, ancestors

HISTORY = "1\t0/3000060\tno recovery target specified\n\n2\t1/4F000000\tbefore 2000-01-01 00:00:00+00\n"


def test_the_history_of_a_timeline() -> None:
    assert ancestors(HISTORY) == (Ancestor(1, 0x3000060), Ancestor(2, 0x14F000000))
    assert ancestors("") == ()


def test_nothing_of_a_timeline_lasts_beyond_where_a_later_one_left_it() -> None:
    """Which followed timeline 2 when that was lost, and had not come to where it began."""
    assert ancestors("1\t0/5001BB0\tx\n2\t0/5000000\tx\n") == (Ancestor(1, 0x5000000), Ancestor(2, 0x5000000))
