"""The dsn target: parsing the DSN, running the user's commands, and adapting experiments."""

from __future__ import annotations

import threading
import time
from pathlib import Path

import pytest

from chaos.conftest import Postgres
from kube_flask.chaos.clients.postgres import Endpoint
from kube_flask.chaos.events import Sample
from kube_flask.chaos.experiment import KIND_ONLY, Experiment, ExperimentError, load, names
from kube_flask.chaos.history import History, read
from kube_flask.chaos.observers.sql import node_samples
from kube_flask.chaos.target import TargetError
from kube_flask.chaos.targets.dsn import DsnTarget, ShellFault, for_endpoint, hosts_in, parse, sync_standbys

SECRET = "hunter2"
ADDRESSES = {"db.example": "192.0.2.7", "other.example": "192.0.2.8"}


@pytest.fixture(autouse=True)
def _names(monkeypatch: pytest.MonkeyPatch) -> None:
    """Replace DNS lookups with a fixed table."""

    def resolve(host: str, port: int, **flags: object) -> list[tuple[object, ...]]:
        if not (address := ADDRESSES.get(host) or (host if host[0].isdigit() else "")):
            raise OSError(-2, "Name or service not known")
        return [(0, 0, 0, "", (address, port))]

    monkeypatch.setattr("socket.getaddrinfo", resolve)


def test_a_name_is_resolved_once_and_kept_for_the_certificate() -> None:
    members, _ = parse(f"postgresql://app:{SECRET}@db.example:6432/shop")
    assert members == {"db.example:6432": Endpoint("192.0.2.7", 6432, "db.example")}


def test_several_hosts_share_a_port_or_have_their_own() -> None:
    shared, _ = parse("host=192.0.2.1,192.0.2.2 port=6432 user=app")
    own, _ = parse("postgresql://app@192.0.2.1:5433,db.example/shop")
    assert list(shared) == ["192.0.2.1:6432", "192.0.2.2:6432"]
    assert list(own) == ["192.0.2.1:5433", "db.example:5432"]


def test_password_comes_from_the_dsn_or_the_fallback_and_is_hidden() -> None:
    _, login = parse(f"postgresql://app:{SECRET}@192.0.2.1/shop", "other")
    assert login.password == SECRET
    assert SECRET not in repr(login)
    assert parse("postgresql://app@192.0.2.1/shop", "other")[1].password == "other"


def test_encryption_is_passed_on_and_the_database_defaults_to_the_user() -> None:
    _, login = parse("postgresql://app@192.0.2.1?sslmode=verify-full&connect_timeout=9")
    assert login.options == {"sslmode": "verify-full"}
    assert login.database == "app"


@pytest.mark.parametrize(
    ("dsn", "message"),
    [
        (
            f"postgresql:/{SECRET}",
            "The DSN cannot be read; it must look like postgresql://USER:PASSWORD@HOST",
        ),
        (f"postgresql://app:{SECRET}@[::1/x", "The DSN cannot be read"),
        ("postgresql://192.0.2.1/shop", "The DSN must name a user and a host, not a socket"),
        ("postgresql:///shop?user=app", "The DSN must name a user and a host, not a socket"),
        ("host=/run/postgresql user=app", "The DSN must name a user and a host, not a socket"),
        (
            "host=192.0.2.1 user=app port=0",
            "The DSN has the port '0' of 192.0.2.1; it must be a number from 1",
        ),
        ("host=192.0.2.1 user=app port=1,2", "The DSN has 1 hosts and 2 ports; give one port, or one each."),
        (
            "host=192.0.2.1 user=app service=x",
            "The DSN has service, which cannot be used here; leave it out.",
        ),
        (
            "postgresql://app@nowhere.example/x",
            "The DSN's host nowhere.example has no address (Name or servic",
        ),
    ],
)
def test_bad_dsn_error_does_not_contain_the_password(dsn: str, message: str) -> None:
    with pytest.raises(TargetError) as raised:
        parse(dsn)
    assert str(raised.value).startswith(message)
    assert SECRET not in str(raised.value)


def command(
    inject: str, heal: str | None = None, output: list[str] | None = None, timeout_s: float = 10
) -> ShellFault:
    return ShellFault(inject, heal, (output if output is not None else []).append, timeout_s)


def test_command_output_is_shown_on_success_and_failure() -> None:
    output: list[str] = []
    command("echo out; echo err >&2", output=output).inject()
    with pytest.raises(TargetError, match=r"The --inject command exited with 3 instead of 0: echo no"):
        command("echo no; exit 3", output=output).inject()
    assert output == ["out\nerr", "no"]


def test_a_command_that_hangs_is_killed_with_its_children(tmp_path: Path) -> None:
    with pytest.raises(TargetError, match=r"did not finish within 0\.1 s and was killed: sleep 60"):
        command(f"sleep 60 && touch {tmp_path}/survived", timeout_s=0.1).inject()
    assert not list(tmp_path.iterdir())


def test_background_process_does_not_block_the_command() -> None:
    command("sleep 2 &", timeout_s=1).inject()


def test_heal_runs_once_even_after_a_failed_injection(tmp_path: Path) -> None:
    fault = command("exit 1", f"echo healed >>{tmp_path}/healed")
    fault.heal()
    assert not list(tmp_path.iterdir())
    with pytest.raises(TargetError):
        fault.inject()
    fault.heal()
    fault.heal()
    assert (tmp_path / "healed").read_text() == "healed\n"


def test_platform_workloads_map_to_plain_sql_workloads() -> None:
    fitted, notes = for_endpoint(load("pod-lost"), command=True)
    assert fitted.workloads == {"ledger": 20, "ledger-session": 2, "ledger-read": 5}
    assert notes[0].startswith("workloads skipped with --dsn: todos")


def test_only_downtime_bounds_and_targets_are_kept() -> None:
    fitted, _ = for_endpoint(load("pod-lost"), command=True)
    assert fitted.bounds == {"write_gap": 30, "read_gap": 30}
    assert sorted(fitted.targets) == ["read_gap.ledger-read", "write_gap.ledger"]


def test_all_faults_become_the_command_held_as_long_as_the_first() -> None:
    fitted, _ = for_endpoint(load("node-cut"), command=True)
    assert [(step.kind, step.hold_s) for step in fitted.faults] == [("command", 20)]


def test_experiment_with_faults_needs_an_inject_command() -> None:
    with pytest.raises(ExperimentError, match="command has a fault, but there is no command to inject it"):
        for_endpoint(load("command"), command=False)
    assert for_endpoint(load("quiet"), command=False)[0].faults == ()


def test_no_sessions_makes_a_separate_experiment() -> None:
    pooled, notes = for_endpoint(load("command"), command=True)
    fresh, _ = for_endpoint(load("command"), command=True, sessions=False)
    assert (pooled.name, fresh.name) == ("command", "command-no-sessions")
    assert set(pooled.workloads) - set(fresh.workloads) == {"ledger-session"}
    assert "Try --no-sessions" in notes[-1]


def test_rates_are_divided_by_the_number_of_hosts() -> None:
    address = "host=192.0.2.1,192.0.2.2 user=app"
    fitted, notes = for_endpoint(load("command"), command=True, hosts=hosts_in(address))
    assert (fitted.workloads["ledger"], fitted.share) == (10, 0.5)
    assert notes[-1].startswith("2 hosts: 1/2 of the clients")
    assert hosts_in("nonsense") == hosts_in("host=192.0.2.1 user=app") == 1


def test_pgbouncer_workloads_are_skipped() -> None:
    fitted, notes = for_endpoint(load("pooled-pod-lost"), command=True)
    assert list(fitted.workloads) == ["ledger"]
    assert notes == [
        "workloads skipped with --dsn: pooled, pooled-session, probe",
        "bounds not checked with --dsn: redundancy, deposed",
    ]


def test_experiment_with_only_http_workloads_is_rejected() -> None:
    experiment = Experiment(name="x", promise="p", workloads={"todos": 1})
    with pytest.raises(ExperimentError, match="none of its workloads runs on plain PostgreSQL"):
        for_endpoint(experiment, command=True)


@pytest.mark.parametrize("name", [n for n in names() if KIND_ONLY.isdisjoint(f.kind for f in load(n).faults)])
def test_every_experiment_can_be_run_on_any_postgresql(name: str) -> None:
    assert for_endpoint(load(name), command=True)[0].workloads


@pytest.mark.parametrize(
    ("names", "commit", "count"),
    [
        ("", "on", 0),
        ("ANY 1 (a, b)", "on", 1),
        ("FIRST 2 (a, b, c)", "remote_apply", 2),
        ("2 (a, b)", "on", 2),
        ("a, b", "on", 1),
        ("ANY 1 (a, b)", "local", 0),
    ],
)
def test_synchronous_standby_count_is_parsed_from_the_settings(names: str, commit: str, count: int) -> None:
    assert sync_standbys({"synchronous_standby_names": names, "synchronous_commit": commit}) == count


def test_facts_include_the_version_and_durability_settings(dsn: str) -> None:
    facts = DsnTarget(dsn, inject="true").facts()
    assert facts.version.startswith("pg-")
    assert facts.durability == "synchronous_commit=local, synchronous_standby_names=nobody, fsync=off"


@pytest.mark.parametrize(("user", "warned"), [("waits", True), ("todo", False)])
def test_warns_if_blocked_commits_can_exhaust_max_connections(dsn: str, user: str, warned: bool) -> None:
    output: list[str] = []
    experiment = Experiment(name="x", promise="p", workloads={"ledger": 20})
    DsnTarget(dsn.replace("todo@", f"{user}@"), say=output.append).load(experiment, "run")
    assert [line for line in output if "use up max_connections (200) within 10 s" in line] == output
    assert bool(output) == warned


def test_ready_command_decides_whether_the_target_is_healthy(dsn: str, tmp_path: Path) -> None:
    target = DsnTarget(dsn, ready=f"echo one standby is missing; test -e {tmp_path}/well")
    [why] = target.troubles()
    assert why.startswith("The --ready command exited with 1 instead of 0")
    assert why.endswith("one standby is missing")
    (tmp_path / "well").touch()
    assert target.troubles() == []


def test_a_heal_needs_a_command(dsn: str, tmp_path: Path) -> None:
    with pytest.raises(TargetError, match="give --heal CMD"):
        DsnTarget(dsn).heal()
    assert DsnTarget(dsn, heal="true").heal() == ["ran true"]


def test_the_observer_keeps_no_session_open(dsn: str, postgres: Postgres, tmp_path: Path) -> None:
    """An open session would block a smart shutdown of the server."""
    open_now = "SELECT count(*) FROM pg_stat_activity WHERE usename = 'reader'"
    seen, stop = [], threading.Event()
    members = {"here": postgres.endpoint}
    observer = node_samples(members, postgres.as_user("reader"), every_s=0.3, keeps_sessions=False)
    with History(tmp_path / "h.jsonl") as history:
        thread = threading.Thread(target=observer.observe, args=(history, stop))
        thread.start()
        for _ in range(40):
            seen.append(postgres.query(open_now))
            time.sleep(0.03)
        stop.set()
        thread.join()
    assert seen.count([(0,)]) > len(seen) / 2
    samples = [event for event in read(tmp_path / "h.jsonl") if isinstance(event, Sample)]
    assert {sample.role for sample in samples} == {"primary"}
