"""How the options of a session are written, and what a server says to whom it knows."""

import pytest

from ha.postgres.platform_sessions import LET_IN, TURNED_AWAY, options


@pytest.mark.parametrize(
    ("value", "expected"),
    [("10s", "-c a=10s"), ("x, y", "-c a=x,\\ y"), ("", "-c a="), ("\\ ", "-c a=\\\\\\ ")],
)
def test_a_value_stays_one_word(value: str, expected: str) -> None:
    assert options({"a": value}) == expected


def test_what_one_session_asks_for_outranks_the_rest() -> None:
    words = options(statement_timeout="10s").removeprefix("-c ").split(" -c ")
    assert "statement_timeout=10s" in words
    assert "lock_timeout=0" in words
    assert len({word.split("=")[0] for word in words}) == len(words)


@pytest.mark.parametrize(
    ("said", "expected"),
    [
        ('FATAL:  permission denied for database "postgres"', True),
        ('FATAL:  database "postgres" does not exist', True),
        ('FATAL:  database "postgres" is not currently accepting connections', True),
        ('FATAL:  too many connections for role "shop"', True),
        ('FATAL:  password authentication failed for user "shop"', False),
        ("FATAL:  sorry, too many clients already", False),
        ("no answer in time", False),
    ],
)
def test_who_is_refused_for_a_database_has_the_right_password(said: str, expected: bool) -> None:
    assert (LET_IN.search(said) is not None) is expected


@pytest.mark.parametrize(
    ("said", "expected"),
    [
        ('FATAL:  password authentication failed for user "monitor"', True),
        ('FATAL:  role "monitor" is not permitted to log in', True),
        ('FATAL:  permission denied for database "repmgr"', True),
        ("permission denied for function pg_is_in_recovery", True),
        ("FATAL:  the database system is starting up", False),
        ("FATAL:  sorry, too many clients already", False),
        ("Connection refused", False),
    ],
)
def test_a_server_that_turns_a_role_away_is_neither_silent_nor_gone(said: str, expected: bool) -> None:
    assert (TURNED_AWAY.search(said) is not None) is expected
