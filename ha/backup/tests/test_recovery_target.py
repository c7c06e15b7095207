"""Parsing recovery targets as users type them. A text in no documented form is never taken for a time."""

from __future__ import annotations

from datetime import UTC, datetime

import pytest

from ha.backup.recovery_target import RecoveryPoint, parse_point

NOW = datetime(2026, 12, 22, 15, 30, tzinfo=UTC)
READ, NO_ZONE = "is read as 2026-12-22", "No zone was given, so UTC is taken."


@pytest.mark.parametrize(
    ("text", "meant", "note"),
    [
        ("2026-12-22 15:04:05 UTC", "15:04:05", ""),
        ("2026-12-22T15:04:05Z", "15:04:05", ""),
        ("2026-12-22t15:04:05z", "15:04:05", ""),
        ("2026-12-22T16:04:05+01:00", "15:04:05", ""),
        ("2026-12-22 20:34:05 +0530", "15:04:05", ""),
        ("2026-12-22 10:04:05-05", "15:04:05", ""),
        ("2026-12-22 15:04:05 +0000 UTC", "15:04:05", ""),
        ("2026-12-22T15:04:05.123456789Z", "15:04:05.123456", ""),
        ("2026-12-22 15:04:05.120 UTC", "15:04:05.12", ""),
        ("2026-12-22 15:04:05,5", "15:04:05.5", NO_ZONE),
        ("  2026-12-22   15:04 ", "15:04:00", NO_ZONE),
        ("15:04", "15:04:00", READ),
        ("9:04:05", "09:04:05", READ),
        ("16:04+01:00", "15:04:00", READ),
        ("22.12.2026 15:04", "15:04:00", READ),
        ("Tue Dec 22 15:04:05 UTC 2026", "15:04:05", READ),
        ("Tue Dec 22 03:04:05 PM UTC 2026", "15:04:05", READ),
        ("Tue 22 Dec 15:04:05 GMT 2026", "15:04:05", READ),
        ("Tue, 22 Dec 2026 16:04:05 +0100", "15:04:05", READ),
    ],
)
def test_a_time_is_parsed(text: str, meant: str, note: str) -> None:
    found = parse_point(text, NOW)
    assert found.spoken == f"2026-12-22 {meant} UTC"
    assert note in found.note
    assert bool(note) == bool(found.note)
    assert datetime.fromisoformat(str(found)) == found.at == parse_point(str(found)).at


def test_a_time_without_a_date_is_its_most_recent_occurrence() -> None:
    assert parse_point("15:31", NOW).spoken == "2026-12-21 15:31:00 UTC"
    assert parse_point("23:30 +09:00", NOW).spoken == "2026-12-22 14:30:00 UTC"


@pytest.mark.parametrize(
    "text",
    [
        *("2026-12-22", "2026-13-22 15:04", "2026-12-22 25:00", "2026-12-22 15:04:05 CET"),
        *("2026-12-22 15:04 Europe/Berlin", "2026-12-22 15:04:05+99:00", "2026-12-22 15:04 +0100 UTC"),
        *("0001-01-01T00:00:00+14:00", "9999-12-31T23:59:59-12:00", "2026-12-22 the drop"),
    ],
)
def test_an_invalid_time_is_refused(text: str) -> None:
    with pytest.raises(ValueError, match=r"is not a valid time; write it as 2026-12-20 14:02:59 UTC$"):
        parse_point(text, NOW)


@pytest.mark.parametrize(
    "name",
    [
        *(
            "before-the-drop",
            "chaos-1797952095",
            "deploy-2026-12-22T15:04:05",
            "0042",
            "1.2.3",
            "t1",
            "march",
        ),
        *("vor dem Löschen", "release 2026-12"),
        # These are no documented forms of a time, and a guess could restore to another time than was meant.
        *("yesterday", "15:04 CET", "03/04/2026 15:04", "22.12.2026", "25:00"),
        # The weekday is wrong: this date is a Tuesday.
        "Mon Dec 22 15:04:05 UTC 2026",
    ],
)
def test_any_other_text_is_a_restore_point(name: str) -> None:
    assert parse_point(name, NOW) == RecoveryPoint(name=name)


def test_latest_and_an_empty_target() -> None:
    assert parse_point("latest") == parse_point("Latest") == RecoveryPoint()
    with pytest.raises(ValueError, match="the recovery target is empty"):
        parse_point("  ")
    with pytest.raises(ValueError, match="more than 63 bytes"):
        parse_point("ö" * 32)
