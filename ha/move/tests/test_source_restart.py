"""When a source with repmgr may be restarted. e2e/bitnami restarts real ones."""

import time
from contextlib import closing
from dataclasses import replace

import pytest

from ha.move import repmgr, source_restart
from ha.move.repmgr import Cluster, Instance, Node, problems
from ha.move.scope import MoveError, Scope
from ha.move.source_restart import PENDING, settling_s
from ha.move.state import State, next_step
from ha.move.tests.servers import until

PRIMARY, STANDBY = Instance("pg-0", is_primary=True, is_streaming=False), Instance("pg-1")
NODES = [Node("pg-0", 1000, is_primary=True), Node("pg-1", 1001)]


@pytest.mark.parametrize(
    ("instances", "nodes", "expected"),
    [
        ([PRIMARY, STANDBY], NODES, ""),
        ([PRIMARY], NODES[:1], ""),
        ([PRIMARY], NODES, "WHERE node_id = 1001"),
        ([PRIMARY, replace(STANDBY, pid=None)], NODES, "pg-1 or its repmgrd does not answer"),
        ([PRIMARY, replace(STANDBY, pid=-1)], NODES, "pg-1 or its repmgrd does not answer"),
        ([PRIMARY, replace(STANDBY, is_streaming=False)], NODES, "pg-1 does not replicate"),
        ([PRIMARY, replace(STANDBY, is_primary=True)], NODES, "runs pg-0 and pg-1 as primary"),
        ([PRIMARY], [Node("pg-0", 1000)], "its repmgr lists no instance"),
        ([], [], "runs no instance as primary"),
    ],
)
def test_only_a_whole_cluster_with_one_primary_is_healthy(instances, nodes, expected):
    found = list(problems(Cluster(instances, nodes)))
    assert [expected in one for one in found] == [True] * bool(expected)


@pytest.mark.parametrize(
    ("instances", "expected"),
    [
        ([PRIMARY, STANDBY], True),
        ([replace(PRIMARY, pid=812), STANDBY], False),
        ([STANDBY], False),
        ([], False),
    ],
)
def test_a_server_that_a_service_manager_watches_is_not_restarted(instances, expected):
    assert Cluster(instances, NODES).outlives_postgres == expected


@pytest.mark.parametrize(("down_s", "expected"), [(0, 0), (3, 0), (10, 90), (240, 90)])
def test_failover_stays_off_until_dns_has_recovered_from_a_slow_restart(down_s, expected):
    assert settling_s(down_s) == expected


@pytest.mark.parametrize("phase", ["checking", "stopping"])
def test_any_primary_turns_failover_on_again_before_it_does_anything_else(phase):
    state = State("move", {"shop": "shop"}, phase, failover_off_until=1.0)
    assert next_step(state, state.databases, "", has_copy=False) == "resume"


@pytest.mark.full
def test_another_changed_parameter_forbids_the_restart_until_it_is_undone(move):
    source = move.source
    source.sql("ALTER SYSTEM SET wal_level = replica")
    source.sql("ALTER SYSTEM SET work_mem = '5MB'")
    source.sql("ALTER SYSTEM SET port = 1")
    assert source.sql(PENDING) == []
    source.sql("ALTER SYSTEM SET huge_pages = on")
    [(before_a_reload,)] = source.sql(PENDING)
    assert "huge_pages in " in before_a_reload
    source.sql("SELECT pg_reload_conf()")
    until(lambda: source.sql("SHOW work_mem") == [("5MB",)])
    assert source.sql(PENDING) == [(before_a_reload,)]
    source.sql("ALTER SYSTEM RESET huge_pages")
    assert source.sql(PENDING) == []


@pytest.mark.full
@pytest.mark.parametrize("has_slot", [False, True])
def test_the_source_keeps_wal_level_only_for_another_logical_slot(move, has_slot):
    source = move.source
    source.sql("ALTER SYSTEM SET wal_level = logical")
    if has_slot:
        source.sql("SELECT pg_create_logical_replication_slot('other', 'pgoutput')")
    move.tick()
    move.context.save(replace(move.context.state, altered=["wal_level"]))
    move.mover.command("stop")
    move.run_until(lambda status: status["finished"])
    assert ("wal_level" in (source.folder / "data" / "postgresql.auto.conf").read_text()) == has_slot


@pytest.mark.full
def test_an_application_that_still_logs_in_as_postgres_forbids_the_restart(move, monkeypatch):
    def assess(context, _scope, _state, seen):
        context.memory.needs_restart = True
        return replace(seen, wal_level="logical"), []

    monkeypatch.setattr(source_restart, "assess", assess)
    move.config["create_owner"] = True
    move.source.sql("ALTER SYSTEM SET wal_level = replica")
    move.source.sql("CHECKPOINT")
    move.source.stop()
    move.source.start()
    move.run_until(lambda status: status["tried"])
    with closing(move.source.connect()), pytest.raises(MoveError, match="fail their logins: postgres from"):
        move.mover.command("restart")
    move.run_until(lambda status: not status["direct_clients"])


@pytest.mark.full
def test_a_failover_that_is_off_is_forgotten_for_an_unreachable_source_only_after_stop(move):
    move.tick()
    move.context.save(replace(move.context.state, failover_off_until=1.0))
    move.source.stop()
    assert "failover is off" in move.tick()["step"]
    move.mover.command("stop")
    status = move.run_until(lambda status: status["finished"])
    assert status["step"] == ""
    assert "automatic failover may still be off" in "".join(status["notes"])


@pytest.mark.full
def test_stop_finishes_only_when_the_failover_is_on_again(move, monkeypatch):
    resumed = []
    monkeypatch.setattr(repmgr, "read", lambda *_: Cluster([PRIMARY, STANDBY], NODES))
    monkeypatch.setattr(repmgr, "resume", resumed.append)
    move.tick()
    move.context.save(replace(move.context.state, failover_off_until=time.time() + 3600))
    move.mover.command("stop")
    assert [move.tick()["finished"] for _ in range(3)] + resumed == [False] * 3
    move.context.save(replace(move.context.state, failover_off_until=time.time()))
    assert (move.run_until(lambda status: status["finished"])["notes"], len(resumed)) == ([], 1)


@pytest.mark.full
@pytest.mark.parametrize(("query", "more"), [("SELECT pg_sleep(9)", ""), ("SELECT WHERE false", "sleep 9")])
def test_a_shutdown_that_overtakes_its_command_neither_fails_nor_delays_the_restart(
    move, monkeypatch, query, more
):
    def run_slowly(session, script):
        session.rows(f"COPY ({query}) TO PROGRAM %s", (script + more,))

    monkeypatch.setattr(repmgr, "run_shell", run_slowly)
    move.tick()
    state, [(started,)] = move.context.state, move.source.sql(source_restart.STARTED)
    with Scope() as scope:
        source, _ = move.context.locate(scope, state)
        began = time.monotonic()
        try:
            source_restart._begin_restart(source, "shop")
            assert time.monotonic() - began < 30
        finally:
            source_restart._await_primary(scope, source, state, started)
            move.source.run("pg_ctl", "stop", "--mode=immediate", f"--pgdata={move.source.folder}/data")
