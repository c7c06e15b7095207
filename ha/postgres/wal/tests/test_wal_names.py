from ha.postgres.wal.wal_names import Ancestor, ancestors

HISTORY = "1\t0/3000060\tno recovery target specified\n\n2\t1/4F000000\tbefore 2000-01-01 00:00:00+00\n"


def test_a_history_file_is_parsed_into_ancestors() -> None:
    assert ancestors(HISTORY) == (Ancestor(1, 0x3000060), Ancestor(2, 0x14F000000))
    assert ancestors("") == ()


def test_an_ancestors_end_is_capped_at_later_switch_points() -> None:
    """A standby followed timeline 2, and was promoted before its replay reached the start of that timeline."""
    assert ancestors("1\t0/5001BB0\tx\n2\t0/5000000\tx\n") == (Ancestor(1, 0x5000000), Ancestor(2, 0x5000000))
