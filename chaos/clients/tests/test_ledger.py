import asyncio
from collections.abc import Callable
from contextlib import AbstractContextManager, closing

import psycopg2
import pytest

from chaos.clients.tests.driving import attempt, drive, eventually
from chaos.clients.tests.proxy import COMMITTED, ROLLED_BACK, rewriting_proxy
from chaos.conftest import Postgres
from ha.tests.local_postgres import free_port
from kube_flask.chaos.clients import ledger as stored
from kube_flask.chaos.clients.generator import DEADLINE
from kube_flask.chaos.clients.ledger import Ledger, LedgerReads, Probe, forget, prepare, rows
from kube_flask.chaos.clients.postgres import Endpoint, alive, parameters
from kube_flask.chaos.events import Attempt

Make = Callable[..., Ledger]


def fresh(postgres: Postgres, user: str = "todo", timeout_s: float = 5.0) -> Ledger:
    return Ledger("fresh", 10, [postgres.endpoint], postgres.as_user(user), timeout_s)


def opened(postgres: Postgres, user: str = "todo", timeout_s: float = 5.0) -> Ledger:
    """Return a ledger workload with two open sessions."""
    ledger = Ledger("opened", 10, [postgres.endpoint], postgres.as_user(user), timeout_s, sessions=2)
    drive(ledger.prepare())
    return ledger


BOTH = pytest.mark.parametrize("make", [fresh, opened])


def backends(postgres: Postgres, user: str) -> int:
    [(number,)] = postgres.query("SELECT count(*) FROM pg_stat_activity WHERE usename = %s", user)
    return int(str(number))


def terminate(postgres: Postgres, user: str) -> None:
    postgres.query("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = %s", user)
    eventually(lambda: backends(postgres, user) == 0)


@BOTH
def test_an_acknowledged_value_is_stored_and_names_its_server(postgres: Postgres, make: Make) -> None:
    ledger = make(postgres)
    run = f"stored{ledger.name}"
    assert attempt(ledger, run=run) == Attempt("ok", server="here")
    ledger.close()
    assert postgres.stored(run) == [f"{run}-{ledger.name}-0"]


def without_cancels(postgres: Postgres) -> AbstractContextManager[Endpoint]:
    """Proxy one connection, so that a cancel request gets no answer."""
    return rewriting_proxy(postgres.endpoint, b"", b"")


def test_a_waiting_commit_that_the_cancel_does_not_end_is_unknown_and_may_be_stored(
    postgres: Postgres,
) -> None:
    with without_cancels(postgres) as proxy:
        ledger = Ledger("waits", 10, [proxy], postgres.as_user("waits"), timeout_s=0.3)
        assert attempt(ledger, run="waits") == Attempt("unknown", DEADLINE)
    assert postgres.stored("waits") == []
    # Terminating the backend stops its wait, but the transaction is already committed locally.
    terminate(postgres, "waits")
    assert len(postgres.stored("waits")) == 1


@BOTH
def test_a_commit_is_cancelled_at_the_timeout_and_acknowledged_despite_the_warning(
    postgres: Postgres, make: Make
) -> None:
    ledger = make(postgres, "waits", timeout_s=0.3)
    before = backends(postgres, "waits")
    try:
        ended = attempt(ledger, run="cancelled")
        assert ended.outcome == "ok"
        assert "might not have been replicated" in ended.error
        # The session is not used again, because a cancel request can arrive late.
        eventually(lambda: backends(postgres, "waits") == max(before - 1, 0))
    finally:
        # A commit that still waits would block the tests that lock the table.
        ledger.close()
        terminate(postgres, "waits")


@BOTH
def test_an_insert_that_times_out_before_commit_is_a_failure(postgres: Postgres, make: Make) -> None:
    ledger = make(postgres, timeout_s=0.3)
    holder = psycopg2.connect(host="127.0.0.1", port=postgres.endpoint.port, user="todo", dbname="postgres")
    with holder, holder.cursor() as cursor:
        cursor.execute("LOCK TABLE chaos_ledger")
        assert attempt(ledger, run="held") == Attempt("fail", DEADLINE)
        # Without the cancel request, the backend would not notice that its client has left.
        eventually(lambda: not postgres.query("SELECT 1 FROM pg_locks WHERE NOT granted"), within=5)
    holder.close()
    ledger.close()
    assert postgres.stored("held") == []


@BOTH
def test_a_write_to_a_read_only_server_fails_with_its_sqlstate(postgres: Postgres, make: Make) -> None:
    ledger = make(postgres, "reader")
    refused = [attempt(ledger, number) for number in range(4)]
    ledger.close()
    assert {(one.outcome, one.error[:5]) for one in refused} == {("fail", "25006")}


def test_a_commit_that_is_answered_with_a_rollback_is_no_acknowledgement(postgres: Postgres) -> None:
    with rewriting_proxy(postgres.endpoint, COMMITTED, ROLLED_BACK) as pooler:
        ended = attempt(Ledger("pooled", 1, [pooler], postgres.login, timeout_s=5))
    assert ended == Attempt("fail", "COMMIT answered ROLLBACK")


def test_a_failed_connection_is_a_failed_write(postgres: Postgres) -> None:
    nowhere = Ledger("nowhere", 1, [Endpoint("127.0.0.1", free_port())], postgres.login)
    assert attempt(nowhere).outcome == "fail"
    assert attempt(fresh(postgres, "absent")).outcome == "fail"


def test_of_several_endpoints_the_writable_one_is_found(postgres: Postgres) -> None:
    ends = [Endpoint("127.0.0.1", free_port()), postgres.endpoint]
    several = Ledger("several", 1, ends, postgres.login, timeout_s=5)
    assert {attempt(several, number, "several").outcome for number in range(5)} == {"ok"}


def test_a_reader_gets_past_a_silent_endpoint(postgres: Postgres, silent: int) -> None:
    attempt(writer := fresh(postgres), run="silent")
    ends = [Endpoint("127.0.0.1", silent), postgres.endpoint]
    reader = LedgerReads("reads", 1, ends, postgres.login, writer, timeout_s=0.1)
    assert attempt(reader).outcome == "fail"
    reader.timeout_s = 5
    assert attempt(reader).outcome == "ok"


def test_close_leaves_no_connection_open(postgres: Postgres) -> None:
    for make in (fresh, opened):
        for user in ("reader", "waits"):
            ledger = make(postgres, user, timeout_s=0.3)
            attempt(ledger, run="tidy")
            ledger.close()
    terminate(postgres, "waits")
    eventually(lambda: backends(postgres, "reader") == 0)


def test_sessions_are_used_in_turn_and_keep_their_names(postgres: Postgres) -> None:
    ledger = opened(postgres)
    names = []
    for number in range(4):
        task = ledger.task("turn", number)
        ledger.done(task, drive(task.start()))
        names.append(task.session)
    ledger.close()
    assert names == ["opened-0", "opened-1", "opened-0", "opened-1"]


def test_a_session_is_reused_after_a_rejected_write(postgres: Postgres) -> None:
    ledger = opened(postgres, "reader")
    before = postgres.query("SELECT pid FROM pg_stat_activity WHERE usename = 'reader' ORDER BY pid")
    for number in range(4):
        attempt(ledger, number)
    after = postgres.query("SELECT pid FROM pg_stat_activity WHERE usename = 'reader' ORDER BY pid")
    ledger.close()
    assert before == after


def test_sessions_that_the_server_closed_cause_no_failed_attempt(postgres: Postgres) -> None:
    postgres.query("CREATE ROLE leaves LOGIN SUPERUSER; ALTER ROLE leaves SET synchronous_commit = local")
    ledger = opened(postgres, "leaves")
    terminate(postgres, "leaves")
    eventually(lambda: not any(alive(idle.conn) for idle in ledger._sessions._idle if idle.conn))
    assert attempt(ledger, run="left") == Attempt("ok", server="here")
    # Expect two sessions: the one that the attempt opened, and the one that prepare() adds.
    drive(ledger.prepare())
    assert backends(postgres, "leaves") == 2
    ledger.close()


def test_sessions_are_opened_once_the_server_accepts_logins(postgres: Postgres) -> None:
    postgres.query("CREATE ROLE late SUPERUSER")
    ledger = Ledger("late", 10, [postgres.endpoint], postgres.as_user("late"), sessions=3)
    assert attempt(ledger).outcome == "fail"

    async def comes_back() -> None:
        opening = asyncio.create_task(ledger.prepare())
        await asyncio.sleep(0.05)
        await ledger.prepare()  # returns immediately, because the first call is still connecting
        assert not opening.done()
        postgres.query("ALTER ROLE late LOGIN; ALTER ROLE late SET synchronous_commit = local")
        await opening

    drive(comes_back())
    assert backends(postgres, "late") == 3
    ledger.close()


def test_by_default_the_sessions_suffice_for_three_blocked_seconds(postgres: Postgres) -> None:
    ledger = Ledger("enough", 10, [postgres.endpoint], postgres.as_user("reader"), timeout_s=9, sessions=None)
    drive(ledger.prepare())
    assert backends(postgres, "reader") in range(31, 40)
    ledger.close()


def test_a_probe_records_the_server_that_acknowledged_and_not_its_endpoint(postgres: Postgres) -> None:
    probe = Probe("postgres-1", postgres.endpoint, postgres.login)
    assert (probe.name, attempt(probe, run="probed").server) == ("probe@postgres-1", "here")
    probe.close()


def ledger(postgres: Postgres, user: str = "todo") -> Ledger:
    return Ledger("ledger", 10, [postgres.endpoint], postgres.as_user(user), timeout_s=0.5)


def reads(postgres: Postgres, of: Ledger, fresh: bool = False) -> LedgerReads:
    return LedgerReads("reads", 10, [postgres.endpoint], postgres.login, of, fresh, timeout_s=5)


def test_there_is_nothing_to_read_before_the_first_write(postgres: Postgres) -> None:
    assert reads(postgres, ledger(postgres)).task("r", 0) is None


def test_the_reader_reads_the_newest_acknowledged_value(postgres: Postgres) -> None:
    writes = ledger(postgres)
    for number in range(3):
        attempt(writes, number, "newest")
    task = reads(postgres, writes).task("newest", 0)
    assert task is not None
    assert (task.value, task.session, task.fresh) == ("newest-ledger-2", "", False)
    assert drive(task.start()) == Attempt("ok", server="here", found=True)


def test_a_deleted_value_is_not_found(postgres: Postgres) -> None:
    writes = ledger(postgres)
    attempt(writes, run="vanished")
    postgres.query("DELETE FROM chaos_ledger WHERE value = 'vanished-ledger-0'")
    assert attempt(reads(postgres, writes)) == Attempt("ok", server="here", found=False)


def test_a_fresh_read_is_attributed_to_the_writing_session(postgres: Postgres) -> None:
    writes = ledger(postgres)
    attempt(writes, run="mine")
    task = reads(postgres, writes, fresh=True).task("mine", 0)
    assert task is not None
    assert (task.session, task.fresh) == ("ledger", True)


def test_every_second_read_is_for_an_unacknowledged_write(postgres: Postgres) -> None:
    writes = ledger(postgres)
    attempt(writes, 0, "early")
    under_way = writes.task("early", 1)
    tasks = [reads(postgres, writes).task("early", number) for number in range(2)]
    assert [task and task.value for task in tasks] == ["early-ledger-0", under_way.value]


def test_a_write_with_an_unknown_outcome_is_read_later(postgres: Postgres) -> None:
    writes = ledger(postgres)
    writes.done(writes.task("maybe", 0), Attempt("unknown"))
    task = reads(postgres, writes).task("maybe", 1)
    assert task is not None
    assert task.value == "maybe-ledger-0"


def test_a_failed_read_records_the_error(postgres: Postgres) -> None:
    writes = ledger(postgres)
    attempt(writes, run="why")
    absent = LedgerReads("reads", 1, [postgres.endpoint], postgres.as_user("absent"), writes)
    assert "absent" in attempt(absent).error


def insert(postgres: Postgres, *values: str) -> None:
    postgres.query("INSERT INTO chaos_ledger SELECT unnest(%s)", list(values))


def test_a_value_written_twice_is_seen_twice(postgres: Postgres) -> None:
    insert(postgres, "twice-1", "twice-1")
    assert postgres.stored("twice") == ["twice-1", "twice-1"]


def test_a_run_does_not_match_runs_whose_names_start_with_its_name(postgres: Postgres) -> None:
    insert(postgres, "a-1", "ab-1", "a_1")
    assert postgres.stored("a") == ["a-1"]


def test_rows_are_returned_in_chunks(postgres: Postgres, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(stored, "CHUNK", 2)
    insert(postgres, *(f"many-{n}" for n in range(5)))
    assert [len(chunk) for chunk in rows([postgres.endpoint], postgres.login, "many")] == [2, 2, 1]


def test_deleting_a_runs_rows_keeps_other_runs(postgres: Postgres) -> None:
    insert(postgres, "gone-1", "gone2-1")
    forget([postgres.endpoint], postgres.login, "gone")
    assert (postgres.stored("gone"), postgres.stored("gone2")) == ([], ["gone2-1"])


def test_todos_are_read_and_deleted_by_title(postgres: Postgres) -> None:
    postgres.query("CREATE TABLE todos (title text); INSERT INTO todos VALUES ('t-1'), ('milk')")
    assert list(rows([postgres.endpoint], postgres.login, "t", "todos")) == [["t-1"]]
    forget([postgres.endpoint], postgres.login, "t", "todos")
    assert postgres.query("SELECT title FROM todos") == [("milk",)]


def test_deleting_all_todos_is_refused(postgres: Postgres) -> None:
    with pytest.raises(ValueError, match="name the run"):
        forget([postgres.endpoint], postgres.login, of="todos")


def test_creating_and_dropping_the_ledger_are_idempotent(postgres: Postgres) -> None:
    for step in (forget, forget, prepare, prepare):
        step([postgres.endpoint], postgres.login)
    assert postgres.stored("any") == []


def test_the_ledger_of_an_earlier_release_gets_its_key(postgres: Postgres) -> None:
    postgres.query("ALTER TABLE chaos_ledger DROP COLUMN key")
    prepare([postgres.endpoint], postgres.login)
    assert attempt(fresh(postgres), run="upgraded").outcome == "ok"


def test_preparing_an_existing_ledger_does_not_wait_for_open_inserts(postgres: Postgres) -> None:
    with closing(psycopg2.connect(**parameters([postgres.endpoint], postgres.login))) as writer:
        writer.cursor().execute("INSERT INTO chaos_ledger VALUES ('under-way')")
        prepare([postgres.endpoint], postgres.login)


def test_reading_one_value_uses_the_index(postgres: Postgres) -> None:
    insert(postgres, *(f"index-{n}" for n in range(2000)))
    postgres.query("ANALYZE chaos_ledger")
    plan = postgres.query("EXPLAIN SELECT FROM chaos_ledger WHERE value = 'index-7'")
    assert "chaos_ledger_value" in str(plan)
