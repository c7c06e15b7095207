"""Parsing pgBackRest's output, and choosing the backup for a recovery target."""

from __future__ import annotations

import json
from dataclasses import replace
from datetime import UTC, datetime

import pytest

from ha.backup.base_backups.schedule import due
from ha.backup.catalog import (
    LOOK_BACK,
    Backup,
    Span,
    Stanza,
    choose,
    committed,
    first_needed,
    reachable,
    search_distances,
    sound,
    spans,
    stanzas,
    target_timeline,
)
from ha.backup.recovery_target import RecoveryPoint
from ha.backup.wal_runs import Stretch, stretches
from ha.base.tests.test_settings import backup_settings
from ha.postgres.wal.wal_names import Ancestor, Segment

LINEAGE = "20261218-210405-3f9c"
INFO = [
    {
        "name": LINEAGE,
        "status": {"code": 0, "message": "ok"},
        "archive": [{"id": "17-1", "min": "000000010000000000000001", "max": "000000020000000000000006"}],
        "backup": [
            {
                "label": "20261220-131808F",
                "archive": {"start": "000000010000000000000003", "stop": "000000010000000000000004"},
                "lsn": {"start": "0/3000028", "stop": "0/4000050"},
                "type": "full",
                "error": False,
                "timestamp": {"start": 1000, "stop": 1100},
                "info": {"size": 23058119, "repository": {"delta": 2832528}},
            },
            {
                "label": "20261220-131808F_20261220-131822I",
                "archive": {"start": None, "stop": None},
                "lsn": None,
                "type": "incr",
                "error": True,
                "timestamp": {"start": 5000, "stop": 5100},
                "info": {"size": 23058120, "repository": {"delta": 46416}},
            },
        ],
    },
    {
        "name": "20250101-000000-0000",
        "status": {"code": 2, "message": "no valid backups"},
        "archive": [],
        "backup": [],
    },
]
"""The output of pgBackRest 2.45, without the fields that are not read."""
FULL, INCREMENTAL = Backup("F", True, 1100), Backup("F_I", False, 5100)
STANZA = Stanza(LINEAGE, (FULL, INCREMENTAL), "17-1")
END = datetime.fromtimestamp(9000, UTC)
WHOLE = [Span(STANZA.backups, (), END)]


def at(second: int) -> RecoveryPoint:
    return RecoveryPoint(datetime.fromtimestamp(second, UTC))


def test_info_output_is_parsed() -> None:
    older, newer = stanzas(json.dumps(INFO))
    assert (older.lineage, older.backups, older.why) == ("20250101-000000-0000", (), "")
    assert (newer.archive, newer.last) == ("17-1", Segment(6, 2))
    assert [(backup.full, backup.ended, backup.damaged) for backup in newer.backups] == [
        (True, 1101, False),
        (False, 5101, True),
    ]
    assert (newer.backups[0].first, newer.backups[0].last) == (3, 4)
    assert (newer.backups[0].timeline, newer.backups[0].stop) == (1, 0x4000050)
    assert newer.newest_full == newer.backups[0]
    assert newer.newest == newer.backups[1]


def test_the_repositorys_error_is_reported() -> None:
    refused = {
        "code": 99,
        "message": "[ProtocolError] HTTP request failed with 403 (Forbidden):\n*** Path ***",
    }
    raw = {**INFO[1], "status": {"code": 99, "message": "other"}, "repo": [{"status": refused}]}
    [stanza] = stanzas(json.dumps([raw]))
    assert stanza.why.startswith("the backup repository refuses the keys")


@pytest.mark.parametrize("text", ["[{}]", '[{"name": 1}]'])
def test_malformed_info_output_is_refused(text: str) -> None:
    with pytest.raises(ValueError, match="cannot be parsed"):
        stanzas(text)


@pytest.mark.parametrize(
    ("wanted", "chosen"),
    [
        pytest.param(RecoveryPoint(), [INCREMENTAL, FULL], id="latest"),
        pytest.param(at(6000), [INCREMENTAL, FULL], id="after the last backup"),
        pytest.param(at(5100), [INCREMENTAL, FULL], id="exactly at the end of the last backup"),
        pytest.param(at(5099), [FULL], id="before the last backup was complete"),
        pytest.param(
            RecoveryPoint(name="here"), [INCREMENTAL, FULL], id="a restore point, whose time is unknown"
        ),
    ],
)
def test_the_newest_backup_before_the_target_is_tried_first(
    wanted: RecoveryPoint, chosen: list[Backup]
) -> None:
    assert choose(STANZA, wanted, WHOLE) == chosen


@pytest.mark.parametrize(
    ("stanza", "wanted", "of", "says"),
    [
        (STANZA, at(1099), WHOLE, "any time from 1970-01-01 00:18:20 UTC to 1970-01-01 02:30:00 UTC"),
        (STANZA, at(9000), WHOLE, "1970-01-01 02:30:00 UTC is not in 20261218-210405-3f9c"),
        (STANZA, at(2000), [Span((FULL,), ())], "1970-01-01 00:18:20 UTC, as `latest`"),
        (Stanza(LINEAGE), RecoveryPoint(), [], "has no backup that is complete"),
        (Stanza(LINEAGE, why="other"), RecoveryPoint(), [], "cannot be read: other"),
        (
            Stanza(LINEAGE, why="missing stanza data"),
            RecoveryPoint(),
            [],
            "backup.info and its copy are missing",
        ),
    ],
)
def test_an_unreachable_target_is_refused_with_the_reachable_range(
    stanza: Stanza, wanted: RecoveryPoint, of: list[Span], says: str
) -> None:
    refused = choose(stanza, wanted, of)
    assert isinstance(refused, str)
    assert says in refused


def wal(*numbers: int) -> list[Stretch]:
    return stretches(Segment(number, 1) for number in numbers)


def backup(ended: int, first: int) -> Backup:
    return Backup(f"at {ended}", True, ended, first=first, last=first + 1)


def test_a_backup_counts_once_its_wal_is_archived() -> None:
    stanza = Stanza(LINEAGE, (backup(1000, 3), backup(6000, 7)))
    assert [span.backups for span in spans(stanza, wal(3, 4, 5, 6, 7))] == [stanza.backups[:1]]
    assert [span.backups for span in spans(stanza, wal(3, 4, 5, 6, 7, 8))] == [stanza.backups]


def test_a_wal_gap_splits_the_spans_and_excludes_a_backup_without_its_wal() -> None:
    stanza = Stanza(LINEAGE, (backup(1000, 3), backup(4000, 8), backup(6000, 12)))
    before, after = spans(stanza, wal(3, 4, 5, 12, 13, 14))
    assert (before.backups, after.backups) == (stanza.backups[:1], stanza.backups[2:])
    of = [replace(before, ends=datetime.fromtimestamp(2000, UTC)), replace(after, ends=END)]
    assert reachable(of) == (
        "any time from 1970-01-01 00:16:40 UTC to 1970-01-01 00:33:20 UTC, "
        "and from 1970-01-01 01:40:00 UTC to 1970-01-01 02:30:00 UTC"
    )
    assert choose(stanza, at(1500), of) == [stanza.backups[0]]
    assert isinstance(choose(stanza, at(4500), of), str)
    assert choose(stanza, RecoveryPoint(name="here"), of) == [stanza.backups[2], stanza.backups[0]]


def test_a_timeline_switch_within_a_segment_is_no_gap() -> None:
    [span] = spans(Stanza(LINEAGE, (backup(1000, 3),)), [*wal(3, 4), Stretch(2, range(4, 6))])
    assert tuple(span.wal) == (Segment(3, 1), Segment(4, 2), Segment(5, 2))


BEFORE = (Ancestor(1, 0x5000000), Ancestor(3, 0x9000000))
"""The ancestors of timeline 4."""


@pytest.mark.parametrize(
    ("timeline", "stop", "counts"),
    [
        pytest.param(1, 0x5000000, True, id="ends at the fork"),
        pytest.param(1, 0x5000050, False, id="ends after the fork"),
        pytest.param(2, 0x5000000, False, id="on a timeline that is no ancestor"),
        pytest.param(3, 0x6000000, True, id="on a later ancestor"),
        pytest.param(4, 0xB000000, True, id="on the current timeline"),
        pytest.param(5, 0xB000000, True, id="on a timeline without a history file yet"),
        pytest.param(0, 0, True, id="its end is unknown"),
    ],
)
def test_a_backup_that_ends_on_an_abandoned_branch_is_excluded(
    timeline: int, stop: int, counts: bool
) -> None:
    stanza = Stanza(LINEAGE, (FULL, replace(INCREMENTAL, timeline=timeline, stop=stop)))
    assert len(sound(stanza, BEFORE, 4).backups) == 1 + counts


def test_fewer_segments_are_searched_further_from_the_end() -> None:
    assert list(search_distances(LOOK_BACK)) == list(range(1, LOOK_BACK + 1))
    assert len(list(search_distances(20_000))) < 160
    assert max(search_distances(20_000)) > 18_000


@pytest.mark.parametrize(
    ("wanted", "first"),
    [
        pytest.param(RecoveryPoint(), 300, id="latest falls back by two full backups"),
        pytest.param(RecoveryPoint(datetime.fromtimestamp(4500, UTC)), 200, id="so does a time"),
        pytest.param(RecoveryPoint(datetime.fromtimestamp(2500, UTC)), 100, id="an early time"),
    ],
)
def test_from_which_segment_a_restore_lists_the_archive(wanted, first):
    made = tuple(Backup(f"{n}F", True, n * 1000, first=n * 100, last=n * 100) for n in range(1, 6))
    assert first_needed(Stanza(LINEAGE, made), wanted) == first


def test_a_restore_lists_the_wal_of_intact_backups_however_many_newer_ones_are_damaged():
    made = (Backup(f"{n}F", True, n * 1000, damaged=n > 4, first=n * 100, last=n * 100) for n in range(1, 9))
    assert first_needed(Stanza(LINEAGE, tuple(made)), RecoveryPoint()) == 200


def test_the_last_transaction_time_is_parsed_from_pg_waldump() -> None:
    dump = """
rmgr: Transaction len (rec/tot):     34/    34, tx:        741, lsn: 0/040000A0, prev 0/04000060, desc: COMMIT 2026-12-20 13:18:19.474940 UTC
rmgr: Transaction len (rec/tot):     46/    46, tx:        742, lsn: 0/040000D0, prev 0/040000A0, desc: ABORT 2026-12-20 13:18:20.100000 UTC; subxacts: 7
"""  # noqa: E501
    assert committed(dump) == datetime(2026, 12, 20, 13, 18, 20, 100000, UTC)
    assert committed("") is None


def test_a_missing_timeline_hides_no_later_one() -> None:
    assert target_timeline(["0000000100000000", "00000002.history", "0000000A.history"]) == "10"


def test_a_lineage_without_a_failover_ends_on_the_timeline_of_its_backup() -> None:
    """A restored cluster starts on a timeline above 1, and PostgreSQL refuses a target without a history file."""
    assert target_timeline(["0000001500000000"]) == "current"


DAILY = backup_settings(kind="volume", every_h=24, full_every_d=7)
HOUR = 3600


@pytest.mark.parametrize(
    ("stanza", "now", "broken", "kind"),
    [
        pytest.param(Stanza(LINEAGE), 0, False, "full", id="no backup yet"),
        pytest.param(STANZA, 5100 + 23 * HOUR, False, None, id="too early"),
        pytest.param(STANZA, 5100 + 24 * HOUR, False, "incr", id="a day later"),
        pytest.param(STANZA, 5100, True, "incr", id="WAL was lost"),
        pytest.param(STANZA, 1100 + 7 * 24 * HOUR, False, "incr", id="after a week without a backup"),
        pytest.param(
            replace(STANZA, backups=(*STANZA.backups, Backup("I", False, 1100 + 6 * 24 * HOUR))),
            1100 + 7 * 24 * HOUR,
            False,
            "full",
            id="a week later",
        ),
    ],
)
def test_which_backup_is_due(stanza: Stanza, now: int, broken: bool, kind: str | None) -> None:
    assert due(DAILY, stanza, now, broken=broken) == kind
