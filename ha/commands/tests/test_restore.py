"""`ha restore`: what it refuses before anything is stopped, and the order of its requests to the instances."""

from __future__ import annotations

import io
import json
import signal
import sys
import time
from dataclasses import replace
from datetime import UTC, datetime
from typing import Any

import pytest

from ha.backup.catalog import Backup, Commit, Span, Stanza
from ha.backup.recovery_target import RecoveryPoint
from ha.backup.succession import History
from ha.base.settings import Member, Secrets, Settings
from ha.base.tests.test_settings import backup_settings
from ha.commands import restore as tested
from ha.commands import restore_steps
from ha.commands.restore import done, restore, too_small
from ha.commands.restore_steps import send_step
from ha.commands.restore_undo import last_primary
from ha.commands.status import Report
from ha.net.http import Response
from ha.quorum.record import Lost, Record, memory_to_json

pytestmark = pytest.mark.usefixtures("default_signals")

LINEAGE = "20261218-210405-3f9c"
MADE = Backup("F", True, 1000, size=500 << 20)
FREE = 900 << 20
EARLIER = "1970-01-01 01:00:00 UTC"
BEFORE = {"name": "pgdata.before", "bytes": 1234 << 20, "age_s": 3 * 86400, "pid": None}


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

    def spans(self, stanza: Stanza, wanted: RecoveryPoint | None = None) -> list[Span]:
        return [Span((MADE,), (), datetime.fromtimestamp(self.until, UTC))] if stanza.backups else []

    def last_commit(self, stanza: Stanza) -> Commit:
        return Commit(datetime.fromtimestamp(self.until, UTC), 1, 1)

    def find_point(self, stanza: Stanza, of: list[Span], name: str, say: Any) -> int | None:
        return 1 if name in self.points else None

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
        self.batches = [Response(200, '{"left": 0}')]
        """The answers to the step `archive`."""
        self.set_aside: dict[str, Any] = {f"postgres-{i}": [BEFORE] for i in range(3)}
        self.orders: list[Any] = []
        self.during = lambda step, name: None

    @property
    def steps(self) -> list[str]:
        return [step for step, _ in self.requests_sent]

    def elect(self, ordinal: int, epoch: int) -> None:
        for number, node in enumerate(self.nodes):
            record = Record(epoch, epoch, leading=epoch if number == ordinal else -1, lineage=LINEAGE)
            node |= {"memory": memory_to_json(record), "whole": True}

    def lead(self) -> None:
        """Make postgres-1 a primary that archives WAL."""
        self.nodes[1] |= {"leads": 4, "backup": {"lineage": LINEAGE}}
        self.elect(1, 4)

    def catch_up(self, settings: Settings, primary: str | None, say: Any) -> str:
        assert primary == "postgres-1"
        self.catches_up += 1
        if not self.why_late:
            self.archive.until, self.archive.points = int(time.time()) + 1, ("given-just-now",)
        return self.why_late

    def call(
        self, method: str, settings: Settings, host: str, path: str, timeout_s: float, order: Any = None
    ) -> Any:
        name = host.partition(".")[0]
        if method == "GET":
            found = self.set_aside.get(name, [])
            return Response(200, json.dumps({"set_aside": found}))
        self.requests_sent.append((order["step"], name))
        self.orders.append(order)
        self.during(order["step"], name)
        if order["step"] == "archive":
            return self.batches.pop(0)
        return Response(409 if self.refusing == f"{order['step']} {name}" else 200, "no")


@pytest.fixture
def agents(monkeypatch: pytest.MonkeyPatch) -> Agents:
    found = Agents()
    monkeypatch.setattr(restore_steps, "collect", lambda _: Report(tuple(found.nodes), (), ()))
    monkeypatch.setattr(tested, "reader", lambda _: found.archive)
    monkeypatch.setattr(tested, "catch_up", found.catch_up)
    monkeypatch.setattr(restore_steps, "call", found.call)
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


def test_nothing_is_done_unless_the_namespace_is_typed(agents: Agents, cluster: Settings) -> None:
    assert restore(cluster, "latest", "", prompt=lambda _: "yes") == 1
    assert agents.requests_sent == []


@pytest.mark.parametrize(
    ("at", "lineage", "says"),
    [
        ("2026-12-20T14:03:00Z", "", "you can restore: any time from 1970-01-01 00:16:40 UTC"),
        ("latest", "20200101-000000-0000", "has no backup that is complete"),
        ("9026-12-20T14:03:00Z", "", "9026-12-20 14:03:00 UTC is in the future"),
        ("2026-12-32 14:03", "", "is not a valid time; write it as 2026-"),
        ("5 minutes ago", "", "restore point '5 minutes ago'; a time is written as 2026-"),
        ("early", "", f"'early' is older than the first backup of {LINEAGE}, which was completed at 1970-"),
        ("", "", "the recovery target is empty"),
        (
            "before-the-dorp",
            "",
            "has no backup or restore point 'before-the-dorp'; a time is written as 2026-",
        ),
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
            "All databases in the namespace kube-flask will be as they were at 1970-01-01 01:00:00 UTC, from",
        ),
        (
            "1970-01-01 01:00:00.5",
            "No zone was given, so UTC is taken.\nAll databases in the namespace kube-flask will be as they",
        ),
        (
            "Thu Jan  1 01:00:00 UTC 1970",
            "is read as 1970-01-01 01:00:00 UTC.\nAll databases in the namespace kube-flask will be ",
        ),
        ("latest", "All databases in the namespace kube-flask will be as they were at latest, from"),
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
    message = capsys.readouterr().err
    assert "postgres-1 cannot be reached" in message
    assert "delete pvc data-postgres-1" in message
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
    assert done(cluster, yes=True) == 1
    assert agents.requests_sent == []
    [message] = capsys.readouterr().err.splitlines()
    assert says in message
    assert "`kube-flask status`" in message


@pytest.mark.parametrize("third", [STANDBY, EMPTY], ids=["healthy", "one still clones"])
def test_the_old_data_is_deleted_on_every_instance_once_the_restore_succeeded(
    agents: Agents, cluster: Settings, third: dict[str, Any]
) -> None:
    agents.nodes = [n | state for n, state in zip(agents.nodes, (PRIMARY, STANDBY, third), strict=True)]
    assert done(cluster, yes=True) == 0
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
    assert send_step(settings, [], {"step": "begin"}) == []


def test_set_aside_data_that_blocks_the_only_clone_can_be_deleted(agents: Agents, cluster: Settings) -> None:
    agents.nodes[2] |= {"awaits_deletion": True}
    assert (done(cluster, yes=True), agents.requests_sent) == (1, []), "there is no primary"
    agents.lead()
    assert (done(cluster, yes=True), agents.requests_sent) == (1, [("done", "postgres-2")])


def confirmed(cluster: Settings, at: str = EARLIER) -> int:
    return restore(cluster, at, "", prompt=lambda _: "kube-flask")


def test_the_primary_stops_last_and_archives_all_wal_before_any_data_is_set_aside(agents, cluster, capsys):
    agents.lead()
    agents.batches.insert(0, Response(200, '{"left": 7}'))
    assert confirmed(cluster) == 0
    assert agents.steps == ["stop"] * 3 + (["archive"] + ["stop"] * 3) * 2 + ["begin"] * 3
    assert agents.requests_sent[2:4] == [("stop", "postgres-1"), ("archive", "postgres-1")]
    out = capsys.readouterr().out
    assert f"To undo it: kube-flask restore --in-place --at latest --lineage {LINEAGE}" in out
    assert "WARNING" not in out


def test_a_primary_that_was_elected_meanwhile_archives_too(agents, cluster):
    agents.lead()
    agents.batches *= 2
    agents.during = lambda step, name: agents.elect(2, 5) if step == "archive" else None
    assert confirmed(cluster) == 0
    assert [name for step, name in agents.requests_sent if step == "archive"] == ["postgres-1", "postgres-2"]


@pytest.mark.parametrize(
    ("records", "expected"),
    [
        ([Record(0, 0, leading=0), Record(0, 0)], ("0", 0)),
        ([Record(4, 4, leading=3), Record(4, 4, leading=4)], ("1", 4)),
        ([Record(3, 3, leading=3), Record(5, 5), Lost("empty", blank=True)], None),
        ([Lost("empty", blank=True), Record()], None),
    ],
)
def test_only_the_primary_of_the_last_epoch_has_every_write(records, expected):
    nodes = [{"name": str(n), "memory": memory_to_json(one), "whole": True} for n, one in enumerate(records)]
    assert last_primary(nodes) == expected
    assert last_primary([node | {"whole": False} for node in nodes]) is None


@pytest.mark.parametrize(
    ("primary", "why"),
    [
        ({"leads": None, "backup": None}, "no instance is primary"),
        ({"backup": {"lineage": LINEAGE, "error": "it is full"}}, "the backups fail (it is full)"),
        ({"backup": {"lineage": LINEAGE, "broken": True}}, "WAL was lost before it was archived"),
    ],
)
def test_what_an_undo_may_lack_is_said_before_the_prompt(agents, cluster, capsys, primary, why):
    agents.lead()
    agents.nodes[1] |= primary
    assert restore(cluster, EARLIER, "", prompt=lambda _: "no") == 1
    out = capsys.readouterr().out
    assert f"an undo of this restore may lack the writes after 1970-01-01 01:23:20 UTC, because {why}" in out
    assert "undoes the restore" not in out


def test_no_undo_is_offered_for_a_lineage_without_a_backup(agents, cluster, capsys):
    agents.lead()
    agents.nodes[1]["backup"] = {"lineage": "20261224-000000-c0c0"}
    assert restore(cluster, "latest", LINEAGE, prompt=lambda _: "kube-flask") == 0
    out = capsys.readouterr().out
    assert "this restore cannot be undone" in out
    assert "kube-flask restore --in-place --at" not in out
    assert "archive" not in agents.steps


def test_what_an_undo_lacks_is_said_before_any_data_is_set_aside(agents, cluster, capsys):
    agents.lead()
    agents.batches, said, why = [Response(500, "it is full")], [], "postgres-1 cannot archive: it is full"
    agents.during = lambda step, name: said.append(capsys.readouterr().out) if step == "begin" else None
    assert confirmed(cluster) == 0
    assert any("will lack the writes after" in line and why in line for line in "".join(said).splitlines())


def test_a_restore_of_latest_is_aborted_if_it_would_lack_writes(agents, cluster, capsys):
    agents.lead()
    agents.batches = [Response(500, "it is full")]
    assert confirmed(cluster, "latest") == 1
    assert agents.steps[-3:] == ["release"] * 3
    assert "begin" not in agents.steps
    assert "it is full; no data was changed" in capsys.readouterr().err


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM, signal.SIGHUP])
@pytest.mark.parametrize("request_number", range(14))
def test_a_signal_releases_all_instances_or_lets_all_begin(agents, cluster, capfd, number, request_number):
    agents.lead()
    agents.batches.insert(0, Response(200, '{"left": 7}'))
    agents.during = lambda *_: len(agents.steps) > request_number and signal.raise_signal(number)
    # The eighth request archives the incomplete segment, which ends the lineage.
    is_late = request_number >= 7
    assert confirmed(cluster) == (0 if is_late else 130)
    assert (agents.steps.count("begin"), agents.steps.count("release")) == ((3, 0) if is_late else (0, 3))
    assert ("too late to cancel" if is_late else "the instances start again") in capfd.readouterr().err


def test_a_restore_goes_on_when_its_terminal_is_gone(agents, cluster, monkeypatch):
    agents.lead()
    with open("/dev/full", "w") as gone:
        agents.during = lambda *_: monkeypatch.setattr(sys, "stdout", gone)
        assert confirmed(cluster) == 0
    assert agents.steps.count("begin") == 3


@pytest.fixture
def restored(agents: Agents) -> Agents:
    agents.nodes = [n | state for n, state in zip(agents.nodes, (PRIMARY, STANDBY, STANDBY), strict=True)]
    return agents


def test_done_lists_the_directories_first_and_deletes_only_those(restored, cluster, capsys):
    restored.set_aside = {"postgres-1": [BEFORE]}
    said = []
    restored.during = lambda *_: said.append(capsys.readouterr().out)
    assert done(cluster, prompt=pytest.fail, yes=True) == 0
    assert "postgres-1  pgdata.before  1,234 MB  set aside 3 d ago" in said[0]
    assert restored.orders == [{"step": "done", "names": ["pgdata.before"]}]


@pytest.mark.parametrize("given", ["", "\n", "yes\n"])
def test_done_deletes_nothing_without_a_terminal(restored, cluster, monkeypatch, given):
    monkeypatch.setattr(sys, "stdin", io.StringIO(given))
    assert (done(cluster), restored.steps) == (1, [])


def test_a_copy_does_not_accept_the_answer_for_production(restored, cluster):
    copy = replace(cluster, pools="pgpool.rehearsal.svc.cluster.local")
    assert (done(copy, prompt=lambda _: "kube-flask"), restored.steps) == (1, [])
    assert done(copy, prompt=lambda _: "rehearsal") == 0


def test_done_asks_for_the_namespace(restored, cluster):
    assert done(cluster, prompt=lambda _: "no") == 1
    assert done(cluster, prompt=lambda _: signal.raise_signal(signal.SIGTERM)) == 130
    assert restored.steps == []
    assert done(cluster, prompt=lambda _: "kube-flask") == 0


def test_done_reports_no_deletion_if_nothing_was_set_aside(restored, cluster, capsys):
    restored.set_aside = {}
    assert (done(cluster, yes=True), restored.steps) == (0, [])
    assert "was deleted" not in capsys.readouterr().out


def test_done_deletes_nothing_while_a_server_runs_in_set_aside_data(restored, cluster, capsys):
    restored.set_aside["postgres-2"] = [BEFORE | {"pid": 77}]
    assert (done(cluster, yes=True), restored.steps) == (1, [])
    assert "(pid 77) runs in pgdata.before on postgres-2" in capsys.readouterr().err


def test_done_fails_while_an_unreachable_instance_may_keep_its_data(restored, cluster, capsys):
    restored.nodes[2] = {"name": "postgres-2", **SILENT}
    assert (done(cluster, yes=True), restored.steps) == (1, ["done"] * 2)
    assert "postgres-2 cannot be reached" in capsys.readouterr().err


def test_a_new_primary_chooses_its_lineage_first(agents, cluster, capsys, monkeypatch):
    agents.lead()
    agents.nodes[1]["backup"] = backup = {"lineage": ""}
    monkeypatch.setattr(tested, "catch_up", lambda *_, **__: backup.update(lineage="20261224-000000-0018"))
    assert restore(cluster, "latest", LINEAGE, prompt=lambda _: "no") == 1
    assert "this restore cannot be undone" in capsys.readouterr().out


def test_no_standby_is_stopped_during_a_major_upgrade(agents, cluster):
    agents.nodes[1]["upgrading"] = True
    assert (confirmed(cluster), agents.steps) == (1, [])


def test_the_agents_get_the_end_of_a_named_backup(agents, cluster, capsys):
    agents.archive.stanza = lambda lineage: Stanza(lineage, (replace(MADE, name="before"),))
    agents.lead()
    assert confirmed(cluster, "before") == 0
    assert agents.orders[-1]["at"] == "1970-01-01T00:16:40+00:00"
    assert "The backup before ended at 1970-01-01 00:16:40 UTC." in capsys.readouterr().out
