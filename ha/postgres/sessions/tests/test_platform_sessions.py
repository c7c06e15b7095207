"""Tests for formatting session options and for classifying login errors."""

import pytest

from ha.postgres.sessions.platform_sessions import REFUSED_AFTER_AUTHENTICATION, REFUSED_FOR_ROLE, options


@pytest.mark.parametrize(
    ("value", "expected"),
    [("10s", "-c a=10s"), ("x, y", "-c a=x,\\ y"), ("", "-c a="), ("\\ ", "-c a=\\\\\\ ")],
)
def test_spaces_and_backslashes_in_a_value_are_escaped(value: str, expected: str) -> None:
    assert options({"a": value}) == expected


def test_extra_options_override_the_pinned_ones() -> None:
    words = options(statement_timeout="10s").removeprefix("-c ").split(" -c ")
    assert "statement_timeout=10s" in words
    assert "lock_timeout=0" in words
    assert len({word.split("=")[0] for word in words}) == len(words)


@pytest.mark.parametrize(
    ("message", "expected"),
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
def test_errors_after_successful_authentication_are_recognized(message: str, expected: bool) -> None:
    assert (REFUSED_AFTER_AUTHENTICATION.search(message) is not None) is expected


@pytest.mark.parametrize(
    ("message", "expected"),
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
def test_errors_that_refuse_only_one_role_are_recognized(message: str, expected: bool) -> None:
    assert (REFUSED_FOR_ROLE.search(message) is not None) is expected
