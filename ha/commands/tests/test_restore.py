"""`ha restore`: what it refuses before anything is stopped, and in which order it tells the members."""

from __future__ import annotations

import time
from dataclasses import replace
from datetime import UTC, datetime
from typing import Any

import pytest

from ha.backup.catalog import Backup, Span, Stanza
from ha.backup.recovery_target import RecoveryPoint
from ha.base.settings import Secrets, Settings
from ha.base.tests.test_settings import backup_settings
from ha.commands import restore as tested
from ha.commands.restore import done, restore, too_small
from ha.commands.status import Report
from ha.net.http import Response

LINEAGE = "20261218-210405-3f9c"
MADE = Backup("F", True, 1000, size=500 << 20)
ROOM = 900 << 20


class Archive:
    """What a Tool tells."""

    def stanzas(self) -> list[Stanza]:
        return [self.stanza(LINEAGE), Stanza("20250101-000000-0000", self.former)]

    def stanza(self, lineage: str) -> Stanza:
        return Stanza(lineage, (MADE,)) if lineage == LINEAGE else Stanza(lineage)

    until = 5000
    former: tuple[Backup, ...] = ()
    points: tuple[str, ...] = ()

    def spans(self, stanza: Stanza, wanted: RecoveryPoint) -> list[Span]:
        return [Span((MADE,), (), datetime.fromtimestamp(self.until, UTC))] if stanza.backups else []

    def has_point(self, stanza: Stanza, of: list[Span], name: str, say: Any) -> bool:
        return name in self.points


class Members:
    """Three agents: what they say of themselves, and what they were told."""

    def __init__(self) -> None:
        self.nodes: list[dict[str, Any]] = [{"name": f"postgres-{i}", "free_bytes": ROOM} for i in range(3)]
        self.told: list[tuple[str, str]] = []
        self.refusing = ""
        self.archive = Archive()
        self.catches_up = 0
        """How often they were asked to."""
        self.why_late = ""

    def lead(self) -> None:
        """One of them does, and archives."""
        self.nodes[1] |= {"leads": 4, "backup": {"lineage": LINEAGE}}

    def catch_up(self, settings: Settings, primary: str | None, say: Any) -> str:
        assert primary == "postgres-1"
        self.catches_up += 1
        if not self.why_late:
            self.archive.until, self.archive.points = int(time.time()) + 1, ("given-just-now",)
        return self.why_late

    def call(
        self, method: str, settings: Settings, host: str, path: str, timeout_s: float, order: Any
    ) -> Any:
        name = host.partition(".")[0]
        self.told.append((order["step"], name))
        return Response(409 if self.refusing == f"{order['step']} {name}" else 200, "no")


@pytest.fixture
def members(monkeypatch: pytest.MonkeyPatch) -> Members:
    found = Members()
    monkeypatch.setattr(tested, "collect", lambda _: Report(tuple(found.nodes), (), ()))
    monkeypatch.setattr(tested, "reader", lambda _: found.archive)
    monkeypatch.setattr(tested, "catch_up", found.catch_up)
    monkeypatch.setattr(tested, "call", found.call)
    return found


@pytest.fixture
def cluster(settings: Settings) -> Settings:
    return replace(
        settings, backup=backup_settings("volume"), secrets=Secrets(read_token="r", peer_token="p")
    )


def test_all_stop_before_any_begins_and_the_first_one_begins_last(
    members: Members, cluster: Settings
) -> None:
    assert restore(cluster, "latest", "", ask=lambda _: "kube-flask") == 0
    steps = [step for step, _ in members.told]
    assert steps == ["stop"] * 3 + ["begin"] * 3
    assert members.told[-1] == ("begin", "postgres-0")


def test_nothing_is_done_without_the_clusters_name(members: Members, cluster: Settings) -> None:
    assert restore(cluster, "latest", "", ask=lambda _: "yes") == 1
    assert members.told == []


@pytest.mark.parametrize(
    ("at", "lineage", "says"),
    [
        ("2026-12-20T14:03:00Z", "", "of which can be restored: any moment from 1970-01-01 00:16:40 UTC"),
        ("latest", "20200101-000000-0000", "has no backup that is complete"),
        ("9026-12-20T14:03:00Z", "", "9026-12-20 14:03:00 UTC is still to come"),
        ("2026-12-32 14:03", "", "is no time that can be understood; write it as 2026-"),
        ("5 minutes ago", "", "is no time that can be understood; write it as 2026-"),
        ("", "", "an empty text says no moment"),
        ("before-the-dorp", "", "has no restore point 'before-the-dorp'; a time is written as 2026-"),
    ],
)
def test_what_cannot_be_reached_stops_nobody(
    members: Members, cluster: Settings, capsys: pytest.CaptureFixture[str], at: str, lineage: str, says: str
) -> None:
    assert restore(cluster, at, lineage, ask=lambda _: "kube-flask") == 1
    assert says in capsys.readouterr().err
    assert members.told == []


def a_moment_ago() -> str:
    return str(RecoveryPoint(datetime.fromtimestamp(time.time() - 1, UTC)))


@pytest.mark.parametrize("name", ["", "given-just-now"])
def test_the_last_minute_is_archived_first(members: Members, cluster: Settings, name: str) -> None:
    members.lead()
    at = name or a_moment_ago()
    assert restore(cluster, at, "", ask=lambda _: "no") == 1
    assert members.catches_up == 1
    assert restore(cluster, at, "", ask=lambda _: "kube-flask") == 0


def test_what_is_archived_already_waits_for_nothing(members: Members, cluster: Settings) -> None:
    """An import may have written more than can be archived in minutes."""
    members.lead()
    assert restore(cluster, "1970-01-01 01:00:00 UTC", "", ask=lambda _: "no") == 1
    assert members.catches_up == 0


def test_why_the_last_minute_is_not_there_is_said(
    members: Members, cluster: Settings, capsys: pytest.CaptureFixture[str]
) -> None:
    members.lead()
    members.why_late = "the store is full"
    assert restore(cluster, a_moment_ago(), "", ask=lambda _: "kube-flask") == 1
    assert "what was written last is not archived: the store is full" in capsys.readouterr().err
    assert restore(cluster, "latest", "", ask=lambda _: "kube-flask") == 1
    assert "lacks what was written last: the store is full" in capsys.readouterr().err
    assert members.told == []


@pytest.mark.parametrize(
    ("at", "says"),
    [
        (
            "1970-01-01T01:00:00Z",
            "All databases of kube-flask will be as they were at 1970-01-01 01:00:00 UTC, by",
        ),
        (
            "1970-01-01 01:00:00.5",
            "No zone was given, so UTC is taken.\nAll databases of kube-flask will be as they",
        ),
        (
            "Thu Jan  1 01:00:00 UTC 1970",
            "is read as 1970-01-01 01:00:00 UTC.\nAll databases of kube-flask will be ",
        ),
        ("latest", "All databases of kube-flask will be as they were at latest, by"),
    ],
)
def test_how_a_moment_was_understood_is_said(
    members: Members, cluster: Settings, capsys: pytest.CaptureFixture[str], at: str, says: str
) -> None:
    assert restore(cluster, at, "", ask=lambda _: "no") == 1
    assert says in capsys.readouterr().out


def test_what_only_a_former_life_has_is_not_called_lost(
    members: Members, cluster: Settings, capsys: pytest.CaptureFixture[str]
) -> None:
    for former, says in (((), False), ((MADE,), True)):
        members.archive.former = former
        assert restore(cluster, "1970-01-01 00:00 UTC", "", ask=lambda _: "kube-flask") == 1
        assert ("shows other lives, for --lineage" in capsys.readouterr().err) is says


def test_whoever_gives_up_changes_nothing(
    members: Members, cluster: Settings, capsys: pytest.CaptureFixture[str]
) -> None:
    def interrupt(_: str) -> str:
        raise KeyboardInterrupt

    assert restore(cluster, "latest", "", ask=interrupt) == 1
    assert capsys.readouterr().err == "ha restore: nothing was done\n"
    assert members.told == []


def test_a_silent_member_stops_nobody(
    members: Members, cluster: Settings, capsys: pytest.CaptureFixture[str]
) -> None:
    members.nodes[1] = {"name": "postgres-1", "error": "no answer in 2 s"}
    assert restore(cluster, "latest", "", ask=lambda _: "kube-flask") == 1
    assert "postgres-1 cannot be asked" in capsys.readouterr().err
    assert members.told == []


def test_when_one_cannot_be_stopped_all_go_on(members: Members, cluster: Settings) -> None:
    members.refusing = "stop postgres-2"
    assert restore(cluster, "latest", "", ask=lambda _: "kube-flask") == 1
    assert sorted({step for step, _ in members.told}) == ["release", "stop"]


def test_the_first_one_waits_where_another_kept_its_data(
    members: Members, cluster: Settings, capsys: pytest.CaptureFixture[str]
) -> None:
    members.refusing = "begin postgres-1"
    assert restore(cluster, "latest", "", ask=lambda _: "kube-flask") == 1
    assert ("begin", "postgres-0") not in members.told
    assert "run the same command again" in capsys.readouterr().err


PRIMARY = {"role": "primary", "leads": 0}
STANDBY = {"role": "standby", "streaming": True, "receiving_from": "postgres-0"}
EMPTY = {"role": "empty", "leads": None}
SILENT = {"error": "no answer in 2 s"}


@pytest.mark.parametrize(
    ("states", "says"),
    [
        ((EMPTY, EMPTY, EMPTY), "no primary leads"),
        ((SILENT, STANDBY, STANDBY), "no primary leads"),
        ((PRIMARY | {"leads": None}, STANDBY, EMPTY), "no primary leads"),
        ((PRIMARY, EMPTY, SILENT), "no standby streams from postgres-0"),
        ((PRIMARY, STANDBY | {"streaming": False}, EMPTY), "no standby streams from postgres-0"),
        ((PRIMARY, STANDBY | {"receiving_from": "postgres-2"}, EMPTY), "no standby streams from postgres-0"),
    ],
)
def test_the_former_data_stays_until_a_primary_and_a_standby_have_the_restored_data(
    members: Members,
    cluster: Settings,
    capsys: pytest.CaptureFixture[str],
    states: tuple[dict[str, Any], ...],
    says: str,
) -> None:
    members.nodes = [node | state for node, state in zip(members.nodes, states, strict=True)]
    assert done(cluster) == 1
    assert members.told == []
    [sentence] = capsys.readouterr().err.splitlines()
    assert says in sentence
    assert "`ha status`" in sentence


@pytest.mark.parametrize("third", [STANDBY, EMPTY], ids=["healthy", "one still clones"])
def test_the_former_data_goes_on_every_member_once_the_restore_succeeded(
    members: Members, cluster: Settings, third: dict[str, Any]
) -> None:
    members.nodes = [n | state for n, state in zip(members.nodes, (PRIMARY, STANDBY, third), strict=True)]
    assert done(cluster) == 0
    assert sorted(members.told) == [("done", f"postgres-{i}") for i in range(3)]


def test_each_member_needs_room_for_both() -> None:
    assert too_small(MADE, [{"name": "a", "free_bytes": ROOM}]) is None
    said = too_small(MADE, [{"name": "a", "free_bytes": ROOM}, {"name": "b", "free_bytes": 99 << 20}])
    assert said == "the restored data needs 500 MB, and b has 99 MB left"
