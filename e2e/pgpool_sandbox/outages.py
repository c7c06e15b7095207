"""Check what readers and held statements see in an outage or a switchover. Each check continues from the last one."""

import select
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

from e2e.pgpool_sandbox.drains import (
    SETTLE_S,
    WITHIN_S,
    Raw,
    elect,
    is_quiet,
    paused,
    query,
    refusal,
    run_checks,
    value,
    waiting,
)
from e2e.pgpool_sandbox.servers import READ_PORT, SETTINGS, connect
from ha.pgpool.pcp import Pcp
from ha.pgpool.session_gate import SessionGate
from ha.pgpool.upstream import Upstream

SPLIT = "read-write-split"
SEARCH_S = 3
"""How long pgpool searches for a primary."""


def pg_ctl(action: str, data: Path) -> None:
    subprocess.run(["pg_ctl", "-s", action, "-D", data, "-l", data / "log"], check=True)


def check_a_held_statement_can_be_cancelled(gate: SessionGate, _: Path) -> None:
    with closing(Raw()) as raw, closing(Raw()) as idle, closing(connect()) as other:
        value(other, "CREATE TABLE cancelled (n int)")
        with paused(gate):
            assert is_quiet(gate)
            assert raw.replies(query("INSERT INTO cancelled VALUES (1)")) == b""
            idle.cancel()
            raw.cancel()
            assert b"C57P01\0" in raw.replies(b"", WITHIN_S)
            assert idle.replies(query("SELECT 'held'")) == b"", "an earlier cancel request has no effect"
        assert b"held" in idle.replies(b"", WITHIN_S)
        assert value(other, "SELECT count(*) FROM cancelled") == 0


def check_a_reader_displaces_a_waiting_login(gate: SessionGate, _: Path) -> None:
    slots = SETTINGS.pgpool.num_init_children
    with ThreadPoolExecutor(slots) as threads, paused(gate):
        logins = [threads.submit(refusal) for _ in range(slots)]
        waiting(slots)
        assert "too many clients" in refusal(), "a writer displaces no login"
        with closing(connect(port=READ_PORT)) as reader:
            assert value(reader, "SELECT pg_is_in_recovery()")
            waiting(slots - 1)
            assert "too many clients" in refusal(), "the limit still holds"
    [error] = filter(None, (login.result() for login in logins))
    assert "the primary cannot be reached" in error
    sessions = [connect() for _ in range(slots)]
    assert "too many clients" in refusal(port=READ_PORT), "a reader displaces no session"
    for session in sessions:
        session.close()


def check_a_session_on_a_promoted_standby_is_paused(gate: SessionGate, folder: Path) -> None:
    new = Upstream("postgres-1", "", 2)
    with closing(connect(port=READ_PORT)) as reader:
        pid = value(reader, "BEGIN; SELECT pg_backend_pid()")
        pg_ctl("stop", folder / "postgres-0")
        pg_ctl("promote", folder / "postgres-1")
        Pcp(SETTINGS).detach(0)
        elect(gate, 1, new.epoch)
        connect().close()
        with paused(gate, new):
            assert not is_quiet(gate, SETTLE_S)
            assert gate.backend_pids() == [pid]
            value(reader, "COMMIT")
            assert is_quiet(gate)
        assert value(reader, "SELECT 2") == 2


def check_the_loss_of_a_primary_that_is_not_the_first_backend(gate: SessionGate, folder: Path) -> None:
    (folder / "postgres-0/standby.signal").touch()
    pg_ctl("restart", folder / "postgres-0")
    Pcp(SETTINGS).attach(0)
    deadline = time.monotonic() + WITHIN_S
    while not is_served_by_a_standby():
        assert time.monotonic() < deadline
    with closing(connect(application_name=SPLIT)) as split, closing(connect(port=READ_PORT)) as reader:
        assert value(split, "SELECT pg_is_in_recovery()")
        # The primary keeps running, so only pgpool can close the session.
        elect(gate, None, 2)
        Pcp(SETTINGS).detach(1)
        assert select.select([split], [], [], WITHIN_S)[0], "the session still reaches the former primary"
        assert value(reader, "SELECT pg_is_in_recovery()")


def is_served_by_a_standby() -> bool:
    with closing(connect(application_name=SPLIT)) as split:
        return bool(value(split, "SELECT pg_is_in_recovery()"))


def check_a_split_login_reaches_the_standbys(_: SessionGate, __: Path) -> None:
    for _attempt in ("during or after pgpool's search", "after it"):
        began = time.monotonic()
        assert is_served_by_a_standby()
        assert time.monotonic() - began < SEARCH_S + WITHIN_S


CHECKS = (
    check_a_held_statement_can_be_cancelled,
    check_a_reader_displaces_a_waiting_login,
    check_a_session_on_a_promoted_standby_is_paused,
    check_the_loss_of_a_primary_that_is_not_the_first_backend,
    check_a_split_login_reaches_the_standbys,
)


if __name__ == "__main__":
    run_checks(CHECKS, search_primary_node_timeout=str(SEARCH_S))
