"""The way with one pause, between two real servers: what arrives, and that each failure leaves the source serving."""

import threading
import time
from contextlib import closing
from dataclasses import replace

import pytest

from ha.commands.move import report
from ha.move import pause, source_restart, write_lock
from ha.move.scope import MoveError
from ha.move.tests.servers import refusal, server, until
from ha.move.tests.test_move_with_servers import APPLICATION, LEDGER, LEFTOVERS, Killed, at_step, ids, writer
from ha.tests.local_postgres import rows

pytestmark = pytest.mark.full

NOT_REPLICATED = """
SET ROLE shop; CREATE TABLE keyless_json (doc json); INSERT INTO keyless_json VALUES ('[1]'), ('[1]');
CREATE UNLOGGED TABLE cache (a int); INSERT INTO cache VALUES (7);
SELECT lo_from_bytea(4000000000, repeat('x', 9000)::bytea), lo_create(11), lo_create(12);
COMMENT ON LARGE OBJECT 11 IS '50%s'; GRANT SELECT ON LARGE OBJECT 12 TO report
"""
BEFORE_14 = (
    APPLICATION.replace("RETURN 'not the built-in function'", "LANGUAGE sql AS 'SELECT $1'")
    .replace("GENERATED ALWAYS AS (id * 2) STORED", "")
    .replace("gen_random_uuid()", "md5('')::uuid")
)
BEFORE_COMMIT = (
    "clients held",
    "writes locked out",
    "source closed",
    "sessions terminated",
    "sequences copied",
)
WAITING = "SELECT pid FROM pg_locks WHERE NOT granted"
UNLOCK = "SELECT pg_terminate_backend(pid) FROM pg_locks WHERE mode = 'ShareLock' AND relation > 0"
FAILS_ON_LOAD = """
CREATE FUNCTION ratio(int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT 1'; CREATE INDEX ON ledger (ratio(id));
CREATE OR REPLACE FUNCTION ratio(int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT 1 / ($1 - 1)'
"""


@pytest.fixture
def pausing(move):
    """A move with `pause`, from a source that could not replicate."""
    move.config["pause"] = True
    move.source.sql("ALTER SYSTEM SET wal_level = replica", "postgres")
    move.source.sql("CHECKPOINT")
    move.source.stop()
    move.source.start()
    return move


@pytest.fixture
def ready(pausing):
    pausing.source.sql(LEDGER)
    pausing.until_ready()
    return pausing


def attempt(move):
    """Request the pause, and run steps until it has succeeded, or has failed and could be repeated."""
    move.mover.command("switch", disconnect=True)
    return move.run_until(lambda status: status["finished"] or status["ready"])


def assert_source_serves(move):
    assert (move.source.is_open, move.target.is_open, move.mover.route()["hold"]) == (True, False, False)
    with closing(move.source.log_in()) as session:
        rows(session, "SET lock_timeout = '5s'; INSERT INTO ledger DEFAULT VALUES")


class Background(threading.Thread):
    """Runs a statement that has to wait for a lock, in a session that it closes. `error` is empty after a commit."""

    def __init__(self, session, statement):
        super().__init__()
        self._session, self._statement, self.error = session, statement, None
        self.start()

    def run(self):
        with closing(self._session):
            self.error = refusal(lambda: rows(self._session, self._statement))


def test_an_application_arrives_complete_without_replication(pausing):
    move = pausing
    move.source.sql(APPLICATION if move.source.major >= 14 else BEFORE_14)
    move.source.sql(NOT_REPLICATED)
    started = move.source.sql("SELECT pg_postmaster_start_time()")
    with writer(move.source) as acknowledged:
        before = move.until_ready()
        assert before["pause_s"] > 0
        assert "the applications will wait for about" in "\n".join(report(before))
        assert move.source.sql(LEFTOVERS) == move.target.sql(LEFTOVERS) == []
        status = move.switch()
    assert (status["equal"], status["failed_pause"], status["blockers"]) == (True, "", [])
    assert (move.source.is_open, move.target.is_open) == (False, True)
    assert acknowledged
    assert set(acknowledged) <= ids(move.target) == ids(move.source)
    with closing(move.target.log_in()) as shop, closing(move.target.log_in("report")) as other:
        assert rows(shop, "INSERT INTO ledger DEFAULT VALUES RETURNING id")[0][0] > max(acknowledged)
        assert rows(shop, "SELECT a, count(*) FROM cache, keyless_json GROUP BY a") == [(7, 2)]
        large = "SELECT length(lo_get(4000000000)), obj_description(11, 'pg_largeobject'), lo_unlink(11)"
        assert rows(shop, large) == [(9000, "50%s", 1)]
        assert rows(other, "SELECT length(lo_get(12))") == [(0,)]
        assert "permission denied" in refusal(lambda: rows(other, "SELECT lo_get(4000000000)"))
        assert rows(shop, "SELECT count(*) FROM tenants") == [(1,)]
    assert move.source.sql(LEFTOVERS) == move.target.sql(LEFTOVERS) == []
    assert move.source.sql("SELECT pg_postmaster_start_time()") == started


@pytest.mark.parametrize(
    "statement", ["INSERT INTO ledger DEFAULT VALUES", "SELECT lo_put(11, 0, 'late')", "SELECT lo_create(0)"]
)
def test_a_writer_behind_the_locks_never_commits_while_probes_pass(ready, monkeypatch, statement):
    ready.source.sql("SET ROLE shop; SELECT lo_create(11)")
    writers = []

    def write():
        writers.extend(Background(one, statement) for one in (ready.source.log_in(), ready.source.connect()))
        until(lambda: len(ready.source.sql(WAITING)) == 2)
        with closing(ready.source.log_in()) as probe:
            assert rows(probe, "SELECT count(*), nextval('ledger_id_seq') FROM ledger") == [(1, 2)]
        assert "have waited for" in "\n".join(report(ready.mover.status()))
        assert ready.mover.route()["hold_s"] > 120

    at_step(ready, monkeypatch, "writes locked out", write)
    assert attempt(ready)["equal"]
    for one in writers:
        one.join()
    assert [bool(one.error) for one in writers] == [True, True]
    assert ready.target.sql("SELECT nextval('ledger_id_seq')") == [(3,)]


def test_a_waiting_migration_is_cancelled_instead_of_blocking_the_copy(ready, monkeypatch):
    migrations = []

    def migrate():
        migrations.append(Background(ready.source.log_in(), "ALTER TABLE ledger ADD later int"))
        until(lambda: ready.source.sql(WAITING))

    at_step(ready, monkeypatch, "writes locked out", migrate)
    assert attempt(ready)["equal"]
    migrations[0].join()
    assert "canceling statement" in migrations[0].error


def lose_locks(move):
    move.source.sql(UNLOCK)
    move.source.sql("INSERT INTO ledger DEFAULT VALUES")


@pytest.mark.parametrize(
    ("step", "event", "why"),
    [
        ("loaded", lambda move: move.source.sql("SET ROLE shop; CREATE TABLE late AS SELECT 1"), "late"),
        (
            "source closed",
            lambda move: move.source.sql("BEGIN READ WRITE; SELECT lo_create(0); END"),
            "large objects",
        ),
        ("loaded", lambda move: move.target.sql("DELETE FROM ledger"), "the rows of public.ledger differ"),
        ("writes locked out", lambda move: move.target.sql("CREATE TABLE ledger ()"), "already exists"),
        ("loaded", lose_locks, "the locks on the source were lost"),
        ("source closed", lambda move: move.source.sql(UNLOCK), "the locks on the source were lost"),
    ],
)
def test_after_a_failure_the_source_serves_and_only_an_operator_repeats_the_pause(
    ready, monkeypatch, step, event, why
):
    at_step(ready, monkeypatch, step, lambda: event(ready))
    ready.declared = replace(ready.declared, switches=True)
    status = ready.run_until(
        lambda status: status["finished"] or (status["failed_pause"] and status["ready"])
    )
    assert why in status["failed_pause"]
    assert_source_serves(ready)
    assert ready.source.sql(LEFTOVERS) == ready.target.sql(LEFTOVERS) == []
    at_step(ready, monkeypatch, "", None)
    holds, ready.context.memory.switch_at = ready.context.memory.hold_count, 0.0
    assert ready.tick()["ready"]
    assert ready.context.memory.hold_count == holds
    assert attempt(ready)["equal"]
    assert ids(ready.target) == ids(ready.source)


@pytest.mark.parametrize("step", [*BEFORE_COMMIT, "target opened"])
def test_exactly_one_side_is_open_after_a_kill_in_the_pause(ready, monkeypatch, step):
    def die():
        raise Killed

    at_step(ready, monkeypatch, step, die)
    with writer(ready.source) as acknowledged:
        ready.mover.command("switch")
        with pytest.raises(Killed):
            ready.tick()
        assert not (ready.source.is_open and ready.target.is_open)
        ready.epoch += 1
        status = ready.run_until(lambda status: status["ready"] or status["finished"])
    if step in BEFORE_COMMIT:
        assert_source_serves(ready)
        assert set(acknowledged) <= ids(ready.source)
        assert bool(status["failed_pause"]) == (step != "clients held")
    else:
        assert (ready.source.is_open, ready.target.is_open, status["equal"]) == (False, True, True)
        assert set(acknowledged) <= ids(ready.target)


def test_the_source_releases_the_locks_of_a_frozen_agent(ready, monkeypatch):
    monkeypatch.setattr(write_lock, "SILENT_S", 2)
    at_step(
        ready, monkeypatch, "writes locked out", lambda: ready.source.sql("INSERT INTO ledger DEFAULT VALUES")
    )
    assert "the locks on the source were lost" in attempt(ready)["failed_pause"]
    assert_source_serves(ready)


def test_a_standby_that_is_promoted_during_the_pause_fails_it(ready, monkeypatch):
    with server("SOURCE", standby_of=ready.source) as standby:

        def fail_over():
            standby.run("pg_ctl", "promote", f"--pgdata={standby.folder}/data")
            standby.sql("INSERT INTO ledger DEFAULT VALUES")
            ready.config["port"] = standby.port

        at_step(ready, monkeypatch, "loaded", fail_over)
        assert attempt(ready)["failed_pause"] == "the source has failed over"
        ready.source = standby
        assert_source_serves(ready)


def test_a_copy_that_hangs_is_given_up_in_time_or_by_stop(ready, monkeypatch):
    at_step(ready, monkeypatch, "loaded", lambda: until(lambda: not ready.mover.route()["hold"]))
    with monkeypatch.context() as patch:
        patch.setattr(pause, "limit_s", lambda _: 1)
        assert "far longer than the trial" in attempt(ready)["failed_pause"]
    assert_source_serves(ready)
    ready.mover.command("switch")
    mover = threading.Thread(target=ready.tick)
    mover.start()
    until(lambda: ready.mover.status()["step"])
    assert ready.mover.command("switch") == "the pause is in progress"
    ready.mover.command("stop")
    mover.join()
    assert ready.source.is_open
    assert ready.run_until(lambda status: status["finished"])["phase"] == "stopped"


def test_an_open_transaction_postpones_a_declared_pause(ready, monkeypatch):
    monkeypatch.setattr(write_lock, "WAIT", "100ms")
    with closing(ready.source.log_in()) as session:
        rows(session, "BEGIN; INSERT INTO ledger DEFAULT VALUES")
        ready.declared = replace(ready.declared, switches=True)
        status = ready.run_until(lambda status: status["blockers"] and status["ready"])
        assert "stays open on the source" in status["blockers"][0]
        assert ready.context.memory.switch_at > time.monotonic()
        rows(session, "COMMIT")
    ready.context.memory.switch_at = 0.0
    assert ready.run_until(lambda status: status["finished"])["equal"]
    assert ids(ready.target) == {1, 2}


def test_another_roles_session_refuses_the_pause_before_any_client_waits(ready):
    with closing(ready.source.connect()), pytest.raises(MoveError, match="could still write"):
        ready.mover.command("switch")
    assert ready.context.memory.hold_count == 0


def test_a_failed_trial_is_an_obstacle(pausing):
    pausing.source.sql(f"{LEDGER}; {FAILS_ON_LOAD}")
    status = pausing.run_until(lambda status: "trial" in str(status["blockers"]) or status["ready"])
    assert "division by zero" in status["blockers"][0]
    with pytest.raises(MoveError, match="the trial copy failed"):
        pausing.mover.command("switch")
    assert pausing.context.state.copies == 1


def test_a_source_that_needs_a_restart_gets_one_trial_without_rows(move, monkeypatch):
    def assess(context, _scope, _state, seen):
        context.memory.needs_restart = True
        return seen, []

    if move.source.major < 13:
        assert "Set move.pause" in move.blockers()
        return
    monkeypatch.setattr(source_restart, "assess", assess)
    move.source.sql(LEDGER)
    status = move.run_until(lambda status: status["tried"])
    assert (status["ready"], status["pause_s"], move.tick()["tried"]) == (False, None, True)
    assert move.context.state.copies == 1
    assert "CREATE ROLE kube_flask" not in move.source.log
    assert "COPY " not in move.source.log


def test_a_failed_pause_does_not_count_once_the_move_replicates(move, monkeypatch):
    move.config["pause"] = True
    move.source.sql(LEDGER)
    move.until_ready()
    at_step(move, monkeypatch, "loaded", lambda: lose_locks(move))
    assert attempt(move)["failed_pause"]
    move.config["pause"] = False
    move.epoch += 1
    assert move.until_ready()["failed_pause"] == ""
    assert (move.switch()["equal"], move.context.state.failed_pause) == (True, "")


@pytest.mark.parametrize("call", ["lo_unlink(11)", "lo_create(13)"])
def test_a_large_object_that_changes_past_the_locks_fails_the_pause(ready, monkeypatch, call):
    ready.source.sql("SET ROLE shop; SELECT lo_create(11), lo_create(12)")
    with closing(ready.source.log_in()) as session:
        rows(session, f"BEGIN; SELECT {call}")
        at_step(ready, monkeypatch, "loaded", lambda: rows(session, "COMMIT"))
        assert "created or deleted a large object" in attempt(ready)["failed_pause"]
    assert_source_serves(ready)
