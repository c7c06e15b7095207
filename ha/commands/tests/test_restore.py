"""`ha restore`: what it refuses before anything is stopped, and the order of its requests to the instances."""

from __future__ import annotations

import time
from dataclasses import replace
from datetime import UTC, datetime
from typing import Any

import pytest

from ha.backup.catalog import Backup, Span, Stanza
from ha.backup.recovery_target import RecoveryPoint
from ha.backup.succession import History
from ha.base.settings import Member, Secrets, Settings
from ha.base.tests.test_settings import backup_settings
from ha.commands import restore as tested
from ha.commands.restore import _send_step, done, restore, too_small
from ha.commands.status import Report
from ha.net.http import Response

LINEAGE = "20261218-210405-3f9c"
MADE = Backup("F", True, 1000, size=500 << 20)
FREE = 900 << 20


class Archive:
    """A fake pgBackRest repository."""

    def stanzas(self) -> list[Stanza]:
        return [self.stanza(LINEAGE), Stanza("20250101-000000-0000", self.former)]

    def stanza(self, lineage: str) -> Stanza:
        return Stanza(lineage, (MADE,)) if lineage == LINEAGE else Stanza(lineage)

    def histories(self) -> list[History]:
        # The former lineage is an ancestor of LINEAGE.
        return [History(replace(one, continues=("20250101-000000-0000",)), 0) for one in self.stanzas()]

    until = 5000
    former: tuple[Backup, ...] = ()
    points: tuple[str, ...] = ()

    def spans(self, stanza: Stanza, wanted: RecoveryPoint) -> list[Span]:
        return [Span((MADE,), (), datetime.fromtimestamp(self.until, UTC))] if stanza.backups else []

    def has_point(self, stanza: Stanza, of: list[Span], name: str, say: Any) -> bool:
        return name in self.points

    def has_early_point(self, stanza: Stanza, first: Backup, name: str, say: Any) -> bool:
        return name == "early"


class Agents:
    """Three fake agents: their statuses, and the requests that they received."""

    def __init__(self) -> None:
        self.nodes: list[dict[str, Any]] = [{"name": f"postgres-{i}", "free_bytes": FREE} for i in range(3)]
        self.requests_sent: list[tuple[str, str]] = []
        self.refusing = ""
        self.archive = Archive()
        self.catches_up = 0
        """How often the primary was asked to archive its WAL."""
        self.why_late = ""

    def lead(self) -> None:
        """Make postgres-1 a primary that archives WAL."""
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
        self.requests_sent.append((order["step"], name))
        return Response(409 if self.refusing == f"{order['step']} {name}" else 200, "no")


@pytest.fixture
def agents(monkeypatch: pytest.MonkeyPatch) -> Agents:
    found = Agents()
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


def test_all_instances_stop_before_any_begins_and_the_first_begins_last(
    agents: Agents, cluster: Settings
) -> None:
    assert restore(cluster, "latest", "", prompt=lambda _: "kube-flask") == 0
    steps = [step for step, _ in agents.requests_sent]
    assert steps == ["stop"] * 3 + ["begin"] * 3
    assert agents.requests_sent[-1] == ("begin", "postgres-0")


def test_nothing_is_done_unless_the_cluster_name_is_typed(agents: Agents, cluster: Settings) -> None:
    assert restore(cluster, "latest", "", prompt=lambda _: "yes") == 1
    assert agents.requests_sent == []


@pytest.mark.parametrize(
    ("at", "lineage", "says"),
    [
        ("2026-12-20T14:03:00Z", "", "you can restore: any time from 1970-01-01 00:16:40 UTC"),
        ("latest", "20200101-000000-0000", "has no backup that is complete"),
        ("9026-12-20T14:03:00Z", "", "9026-12-20 14:03:00 UTC is in the future"),
        ("2026-12-32 14:03", "", "is not a valid time; write it as 2026-"),
        ("5 minutes ago", "", "is not a valid time; write it as 2026-"),
        ("early", "", f"'early' is older than the first backup of {LINEAGE}, which was completed at 1970-"),
        ("", "", "the recovery target is empty"),
        ("before-the-dorp", "", "has no restore point 'before-the-dorp'; a time is written as 2026-"),
    ],
)
def test_an_unreachable_recovery_target_stops_no_instance(
    agents: Agents, cluster: Settings, capsys: pytest.CaptureFixture[str], at: str, lineage: str, says: str
) -> None:
    assert restore(cluster, at, lineage, prompt=lambda _: "kube-flask") == 1
    assert says in capsys.readouterr().err
    assert agents.requests_sent == []


def a_moment_ago() -> str:
    return str(RecoveryPoint(datetime.fromtimestamp(time.time() - 1, UTC)))


@pytest.mark.parametrize("name", ["", "given-just-now"])
def test_recent_wal_is_archived_first(agents: Agents, cluster: Settings, name: str) -> None:
    agents.lead()
    at = name or a_moment_ago()
    assert restore(cluster, at, "", prompt=lambda _: "no") == 1
    assert agents.catches_up == 1
    assert restore(cluster, at, "", prompt=lambda _: "kube-flask") == 0


def test_a_target_that_is_already_archived_does_not_wait_for_archiving(
    agents: Agents, cluster: Settings
) -> None:
    """Waiting could take long: a bulk import may have written more WAL than can be archived in minutes."""
    agents.lead()
    assert restore(cluster, "1970-01-01 01:00:00 UTC", "", prompt=lambda _: "no") == 1
    assert agents.catches_up == 0


def test_an_archiving_error_is_part_of_the_message(
    agents: Agents, cluster: Settings, capsys: pytest.CaptureFixture[str]
) -> None:
    agents.lead()
    agents.why_late = "the repository is full"
    assert restore(cluster, a_moment_ago(), "", prompt=lambda _: "kube-flask") == 1
    assert "the latest WAL is not archived: the repository is full" in capsys.readouterr().err
    assert restore(cluster, "latest", "", prompt=lambda _: "kube-flask") == 1
    assert "the latest WAL is not archived: the repository is full" in capsys.readouterr().err
    assert agents.requests_sent == []


@pytest.mark.parametrize(
    ("at", "says"),
    [
        (
            "1970-01-01T01:00:00Z",
            "All databases of kube-flask will be as they were at 1970-01-01 01:00:00 UTC, from",
        ),
        (
            "1970-01-01 01:00:00.5",
            "No zone was given, so UTC is taken.\nAll databases of kube-flask will be as they",
        ),
        (
            "Thu Jan  1 01:00:00 UTC 1970",
            "is read as 1970-01-01 01:00:00 UTC.\nAll databases of kube-flask will be ",
        ),
        ("latest", "All databases of kube-flask will be as they were at latest, from"),
    ],
)
def test_the_prompt_shows_how_the_recovery_target_was_parsed(
    agents: Agents, cluster: Settings, capsys: pytest.CaptureFixture[str], at: str, says: str
) -> None:
    assert restore(cluster, at, "", prompt=lambda _: "no") == 1
    assert says in capsys.readouterr().out


def test_the_error_mentions_other_lineages_that_have_backups(
    agents: Agents, cluster: Settings, capsys: pytest.CaptureFixture[str]
) -> None:
    for former, says in (((), False), ((MADE,), True)):
        agents.archive.former = former
        assert restore(cluster, "1970-01-01 00:00 UTC", "", prompt=lambda _: "kube-flask") == 1
        assert ("lists other lineages to try with --lineage" in capsys.readouterr().err) is says


def test_an_interrupt_at_the_prompt_changes_nothing(
    agents: Agents, cluster: Settings, capsys: pytest.CaptureFixture[str]
) -> None:
    def interrupt(_: str) -> str:
        raise KeyboardInterrupt

    assert restore(cluster, "latest", "", prompt=interrupt) == 1
    assert capsys.readouterr().err == "ha restore: nothing was done\n"
    assert agents.requests_sent == []


def test_nothing_is_stopped_while_an_instance_is_unreachable(
    agents: Agents, cluster: Settings, capsys: pytest.CaptureFixture[str]
) -> None:
    agents.nodes[1] = {"name": "postgres-1", "error": "no answer in 2 s"}
    assert restore(cluster, "latest", "", prompt=lambda _: "kube-flask") == 1
    assert "postgres-1 cannot be reached" in capsys.readouterr().err
    assert agents.requests_sent == []


def test_all_instances_are_released_if_one_cannot_be_stopped(agents: Agents, cluster: Settings) -> None:
    agents.refusing = "stop postgres-2"
    assert restore(cluster, "latest", "", prompt=lambda _: "kube-flask") == 1
    assert sorted({step for step, _ in agents.requests_sent}) == ["release", "stop"]


def test_the_first_instance_does_not_begin_if_another_failed_to(
    agents: Agents, cluster: Settings, capsys: pytest.CaptureFixture[str]
) -> None:
    agents.refusing = "begin postgres-1"
    assert restore(cluster, "latest", "", prompt=lambda _: "kube-flask") == 1
    assert ("begin", "postgres-0") not in agents.requests_sent
    assert "run the same command again" in capsys.readouterr().err


PRIMARY = {"role": "primary", "leads": 0}
STANDBY = {"role": "standby", "streaming": True, "receiving_from": "postgres-0"}
EMPTY = {"role": "empty", "leads": None}
SILENT = {"error": "no answer in 2 s"}


@pytest.mark.parametrize(
    ("states", "says"),
    [
        ((EMPTY, EMPTY, EMPTY), "has no primary yet"),
        ((SILENT, STANDBY, STANDBY), "has no primary yet"),
        ((PRIMARY | {"leads": None}, STANDBY, EMPTY), "has no primary yet"),
        ((PRIMARY, EMPTY, SILENT), "no standby streams from postgres-0"),
        ((PRIMARY, STANDBY | {"streaming": False}, EMPTY), "no standby streams from postgres-0"),
        ((PRIMARY, STANDBY | {"receiving_from": "postgres-2"}, EMPTY), "no standby streams from postgres-0"),
    ],
)
def test_the_old_data_is_kept_until_a_primary_and_a_standby_have_the_restored_data(
    agents: Agents,
    cluster: Settings,
    capsys: pytest.CaptureFixture[str],
    states: tuple[dict[str, Any], ...],
    says: str,
) -> None:
    agents.nodes = [node | state for node, state in zip(agents.nodes, states, strict=True)]
    assert done(cluster) == 1
    assert agents.requests_sent == []
    [message] = capsys.readouterr().err.splitlines()
    assert says in message
    assert "`ha status`" in message


@pytest.mark.parametrize("third", [STANDBY, EMPTY], ids=["healthy", "one still clones"])
def test_the_old_data_is_deleted_on_every_instance_once_the_restore_succeeded(
    agents: Agents, cluster: Settings, third: dict[str, Any]
) -> None:
    agents.nodes = [n | state for n, state in zip(agents.nodes, (PRIMARY, STANDBY, third), strict=True)]
    assert done(cluster) == 0
    assert sorted(agents.requests_sent) == [("done", f"postgres-{i}") for i in range(3)]


def test_each_instance_needs_free_space_for_the_restored_data() -> None:
    assert too_small(MADE, [{"name": "a", "free_bytes": FREE}]) is None
    message = too_small(MADE, [{"name": "a", "free_bytes": FREE}, {"name": "b", "free_bytes": 99 << 20}])
    assert message == "the restored data needs 500 MB, and b has 99 MB free"


def test_without_a_primary_a_copys_newer_lineage_is_not_restored(
    agents: Agents, cluster: Settings, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    stanzas = [Stanza(LINEAGE, (MADE,)), Stanza("20261224-000000-c0c0", (MADE,))]
    monkeypatch.setattr(agents.archive, "stanzas", lambda: stanzas)
    agents.nodes[2]["memory"] = {"lineage": LINEAGE}
    assert restore(cluster, "latest", "", prompt=lambda _: "kube-flask") == 0
    assert f"from the backups of {LINEAGE}" in capsys.readouterr().out


def test_a_named_deployment_is_pointed_at_its_own_pod(
    agents: Agents, cluster: Settings, capsys: pytest.CaptureFixture[str]
) -> None:
    named = replace(cluster, members=tuple(Member(f"shop-{one.host}") for one in cluster.members))
    agents.nodes = [{**node, "name": f"shop-{node['name']}"} for node in agents.nodes]
    assert restore(named, "latest", "", prompt=lambda _: "kube-flask") == 0
    assert "the log of shop-postgres-0" in capsys.readouterr().out


@pytest.mark.parametrize(("named", "is_old"), [("", False), ("current", False), (LINEAGE, True)])
def test_the_default_is_the_current_lineage_and_an_older_one_gets_a_warning(
    agents: Agents, cluster: Settings, capsys: pytest.CaptureFixture[str], named: str, is_old: bool
) -> None:
    upgraded, copy = "20261220-000000-0018", "20261224-000000-c0c0"
    stanzas = {
        name: Stanza(name, (MADE,), installation=f"{namespace}/postgres", continues=before)
        for name, namespace, before in (
            (LINEAGE, "kube-flask", ()),
            (upgraded, "kube-flask", (LINEAGE,)),
            (copy, "again", (LINEAGE, upgraded)),
        )
    }
    agents.archive.stanza = stanzas.get
    agents.archive.histories = lambda: [History(one, 0) for one in stanzas.values()]
    shown = []
    assert (
        restore(cluster, "latest", named, prompt=lambda _: shown.append(capsys.readouterr().out) or "no") == 1
    )
    assert f"from the backups of {LINEAGE if is_old else upgraded}" in shown[0]
    assert ("is SUPERSEDED" in shown[0]) is is_old


def test_a_step_for_the_other_instances_of_a_single_one_succeeds(settings: Settings) -> None:
    assert _send_step(settings, [], {"step": "begin"}) == []


def test_set_aside_data_that_blocks_the_only_clone_can_be_deleted(agents: Agents, cluster: Settings) -> None:
    agents.nodes[2] |= {"awaits_deletion": True}
    assert (done(cluster), agents.requests_sent) == (1, []), "there is no primary"
    agents.lead()
    assert (done(cluster), agents.requests_sent) == (1, [("done", "postgres-2")])
