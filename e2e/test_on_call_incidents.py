"""`kube-flask psql`, `sessions` and `report` with full connection limits, hanging commits, and no primary."""

import re
import shlex
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from pathlib import Path

import psycopg2
import psycopg2.extensions
import pytest

from e2e.conftest import MULTI_NODE, Measured
from e2e.support.kubectl import Kubectl
from e2e.support.on_call import OnCall, unpacked
from e2e.support.platform import (
    log_in,
    pgbouncer_endpoints,
    pgpool_endpoints,
    primaries,
    primary,
    psql,
    query,
    wait_healthy,
)
from e2e.support.waiting import eventually
from ha.tests.local_postgres import rows
from kube_flask.base.settings import Settings
from kube_flask.chaos.clients.postgres import Endpoint
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.chaos.targets.kind import KindTarget

pytestmark = [pytest.mark.full, pytest.mark.commands]

MOST = 6000
LOGIN_S = 30
LEAKED = "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'leak'"
WAITING = "SELECT count(*) FROM pg_locks WHERE NOT granted"
SIGNAL_WALRECEIVER = (
    'for one in /proc/[0-9]*; do if grep -qas "^postgres: .*walreceiver" $one/cmdline; '
    "then kill -$0 ${one#/proc/}; fi; done"
)


@pytest.fixture
def on_call(settings: Settings, tmp_path: Path) -> OnCall:
    return OnCall(settings, tmp_path)


@pytest.fixture
def held(target: KindTarget, kubectl: Kubectl) -> Iterator[ExitStack]:
    with ExitStack() as stack:
        yield stack
    # Backends exit a moment after their clients have left. They must not count in the next test.
    wait_healthy(target)
    eventually(lambda: psql(kubectl, primary(target).name, LEAKED), ["0"].__eq__, within=DEADLINES.served)


def fill(
    held: ExitStack, target: KindTarget, endpoint: Endpoint, refusal: str, **login: str
) -> list[psycopg2.extensions.connection]:
    """Open sessions until one is refused with this message."""
    sessions = []

    def open_all() -> None:
        for _ in range(MOST):
            session = log_in(target, endpoint, "leak", connect_timeout=LOGIN_S, **login)
            sessions.append(held.enter_context(closing(session)))

    with pytest.raises(psycopg2.OperationalError, match=refusal):
        open_all()
    return sessions


def lock_queue(held: ExitStack, target: KindTarget, kubectl: Kubectl) -> int:
    """Make two sessions wait for an open transaction at the PgBouncer port, and return its PID."""
    name, endpoint = primary(target).name, pgpool_endpoints(target)[0]
    query(target, endpoint, "setup", "CREATE TABLE invoices AS SELECT 7 AS id, false AS paid")
    held.callback(psql, kubectl, name, "DROP TABLE invoices", database="todo")
    waiters = [held.enter_context(closing(log_in(target, endpoint, one))) for one in ("migrate", "web")]
    threads = held.enter_context(ThreadPoolExecutor(len(waiters)))
    pgbouncer = next(iter(pgbouncer_endpoints(target).values()))
    cursor = held.enter_context(closing(log_in(target, pgbouncer, "billing"))).cursor()
    cursor.execute("BEGIN; SELECT pg_backend_pid()")
    [(pid,)] = cursor.fetchall()
    cursor.execute("UPDATE invoices SET paid = true")
    for count, statement in enumerate(("ALTER TABLE invoices ADD due date", "SELECT * FROM invoices"), 1):
        threads.submit(waiters[count - 1].cursor().execute, statement)
        eventually(lambda: psql(kubectl, name, WAITING), [str(count)].__eq__, within=DEADLINES.served)
    return pid


def end(on_call: OnCall, session: psycopg2.extensions.connection) -> None:
    cursor = session.cursor()
    cursor.execute("SELECT pg_backend_pid()")
    assert "is gone" in on_call.run("sessions", "--end", str(cursor.fetchone()[0]), "--yes").stdout
    with pytest.raises(psycopg2.OperationalError):
        cursor.execute("SELECT 1")


def test_the_commands_work_when_the_poolers_and_max_connections_are_full(
    target: KindTarget, kubectl: Kubectl, on_call: OnCall, held: ExitStack, measured: Measured
) -> None:
    before = primary(target)
    poolers = pgpool_endpoints(target)
    holder = lock_queue(held, target, kubectl)
    pooled = [fill(held, target, endpoint, "too many clients") for endpoint in poolers]
    direct = fill(held, target, target.access.clients.of(before.name), "slots are reserved")

    shown = on_call.run("sessions").stdout
    measured("sessions", shown)
    assert len(re.findall(r"pgpool +(\d+) of \1 \(FULL\)", shown)) == len(poolers)
    assert re.search(rf"{sum(map(len, pooled))} +todo +todo +leak +idle .* pgpool ", shown)
    assert re.search(rf"{len(direct)} +todo +todo +leak +idle .* direct ", shown)
    assert re.search(
        rf"blocks 2 +{holder} +todo +todo +billing +idle in transaction +\S+ via PgBouncer", shown
    )
    assert len(shown.splitlines()) < 60
    assert on_call.run("psql", "--", "-Atc", "SHOW cluster_name").stdout == f"{before.name}\n"
    on_call.run("report", "--out=full.tar.gz")
    assert f"{before.name} (primary)" in unpacked(on_call.folder / "full.tar.gz")["versions/postgresql.txt"]

    ended = on_call.run("sessions", "--end", str(holder), "--yes")
    measured("end", ended.stderr + ended.stdout)
    end(on_call, direct[0])
    end(on_call, pooled[0][0])
    eventually(lambda: log_in(target, poolers[0], "next").close(), lambda _: True, within=DEADLINES.served)
    held.close()
    assert (primary(target).name, primary(target).timeline) == (before.name, before.timeline)


def test_sessions_shows_who_fills_pgbouncer(target: KindTarget, on_call: OnCall, held: ExitStack) -> None:
    pod, endpoint = next(iter(pgbouncer_endpoints(target).items()))
    clients = fill(held, target, endpoint, "max_client_conn")
    assert re.search(
        rf"{pod} +PgBouncer +(\d+) of \1 \(FULL\) +\d+ +\S+ \({len(clients)}\)",
        on_call.run("sessions").stdout,
    )


def test_the_commands_work_when_superusers_have_taken_the_reserved_slots_too(
    target: KindTarget, on_call: OnCall, held: ExitStack, measured: Measured
) -> None:
    before = primary(target)
    superuser = target.superuser_login()
    login = {"user": superuser.user, "password": superuser.password}
    sessions = fill(held, target, target.access.clients.of(before.name), "too many clients", **login)

    assert re.match(
        rf"{before.name} \(primary\): \d+ of \d+ connections \(FULL\)", on_call.run("sessions").stdout
    )
    done = on_call.run("psql", "--", "-Atc", "SHOW cluster_name")
    assert (done.stdout, done.stderr[:9]) == (f"{before.name}\n", "warning: ")
    measured("psql", done.stderr)
    end(on_call, sessions[0])
    held.close()
    assert (primary(target).name, primary(target).timeline) == (before.name, before.timeline)


def test_a_terminated_session_stays_until_a_standby_acknowledges_its_commit(
    target: KindTarget, kubectl: Kubectl, on_call: OnCall, held: ExitStack
) -> None:
    name = primary(target).name
    session = held.enter_context(closing(log_in(target, target.access.clients.of(name), "waits")))
    pid, thread = str(session.get_backend_pid()), held.enter_context(ThreadPoolExecutor(1))
    # Standbys that stay paused elect another primary, so the checks meanwhile use a session that is already open.
    observer = held.enter_context(closing(log_in(target, target.access.clients.of(name), "observes")))
    state = (
        f"SELECT (SELECT wait_event FROM pg_stat_activity WHERE pid = {pid}), "
        f"EXISTS (SELECT FROM pg_largeobject_metadata WHERE oid = {pid})"
    )
    with ExitStack() as paused:
        for standby in set(target.facts().members) - {name}:
            signal = "exec", standby, "--container=postgres", "--", "sh", "-c", SIGNAL_WALRECEIVER
            paused.callback(kubectl, *signal, "CONT")
            kubectl(*signal, "STOP")
        commit = thread.submit(session.cursor().execute, f"SELECT lo_create({pid})")
        eventually(lambda: rows(observer, state), [("SyncRep", False)].__eq__, within=DEADLINES.served)
        message = on_call.run("sessions", "--end", pid, "--yes", code=1).stderr
        assert "its commit waits for a standby" in message
        assert rows(observer, state) == [("SyncRep", False)]
    commit.exception(DEADLINES.served)
    eventually(lambda: rows(observer, state), [(None, True)].__eq__, within=DEADLINES.served)
    rows(observer, f"SELECT lo_unlink({pid})")


@MULTI_NODE
def test_the_commands_work_without_a_primary(
    target: KindTarget, on_call: OnCall, held: ExitStack, measured: Measured
) -> None:
    for fault in [target.fault("members-cut", on) for on in ("primary<>standbys", "standby<>other-standby")]:
        held.callback(fault.heal)
        fault.inject()
    eventually(lambda: primaries(target), lambda seen: not seen, within=DEADLINES.cut_off)

    refusal = on_call.run("psql", code=1).stderr
    measured("psql", refusal)
    assert re.match(r"there is no primary\n|no primary has answered\n", refusal)
    advised = [*shlex.split(refusal.rpartition("try: ")[2]), "--", "-Atc", "SELECT pg_is_in_recovery()"]
    assert subprocess.check_output(advised, stdin=subprocess.DEVNULL, cwd=on_call.folder, text=True) == "t\n"
    assert re.match(
        r"(?s)(There is no primary|No primary has answered)\..*\(standby\): \d+ of",
        on_call.run("sessions").stdout,
    )
    on_call.run("report", "--out=down.tar.gz")
    assert "no instance is primary" in unpacked(on_call.folder / "down.tar.gz")["status/ha-status.txt"]
