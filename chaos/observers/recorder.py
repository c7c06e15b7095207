"""Samples one PostgreSQL server and tries to write to it from inside its container, even while its node is cut off.

This file is sent into the postgres container on its own, so it may import only the standard library and psycopg2. It
also holds the error classification that all clients share.

The output is JSON lines: first a `clock`, then events in the format of chaos.events. Times come from the monotonic
clock, which all containers on one kernel share. A write is also printed when it starts, because it may never finish.
The recorder exits after --seconds, when stdin closes, or when stdout is no longer read.

The runner is the process that runs the experiment. The epoch is a counter that the cluster raises for each new primary.
"""

from __future__ import annotations

import argparse
import contextlib
import ctypes
import json
import math
import os
import select
import sys
import threading
import time
from pathlib import Path
from typing import Any, Literal

import psycopg2
import psycopg2._psycopg
from psycopg2.extensions import POLL_OK, POLL_READ, connection, cursor

SECRETS = Path("/etc/kube-flask/secrets")
BOOT = Path("/proc/sys/kernel/random/boot_id")
"""Identifies one boot of one machine. Linux only."""
TIMEOUT_S = 1.0
"""The default timeout for one write attempt or one sample."""
CANCEL_S = 0.5
"""How long a client waits for the result of a statement that it has cancelled at its timeout."""
DEADLINE = "deadline"
"""The error text of an attempt that timed out."""
# The role, timeline, LSN, number of streaming connections and epoch of a server.
# - A standby must not call pg_current_wal_lsn(), not even in an untaken branch of an expression. A query whose WHERE
#   clause refers to no column is skipped as a whole, hence the UNION.
# - pg_is_in_recovery() is evaluated once. Otherwise a server promoted in between would return both rows.
# - The timeline is the first 8 hex digits of a WAL file's name.
# - An epoch of -1 becomes NULL: the server is neither the primary nor following one.
STATE = """
WITH it AS MATERIALIZED (SELECT pg_is_in_recovery() AS follows)
SELECT 'standby', coalesce((SELECT received_tli FROM pg_stat_wal_receiver), 0),
       coalesce(pg_wal_lsn_diff(pg_last_wal_replay_lsn(), '0/0'), 0)::bigint,
       (SELECT count(*) FROM pg_stat_wal_receiver WHERE status = 'streaming'),
       nullif(nullif(current_setting('kube_flask.epoch', true), ''), '-1')::bigint
 WHERE (SELECT follows FROM it)
 UNION ALL
SELECT 'primary', ('x' || substr(pg_walfile_name(pg_current_wal_lsn()), 1, 8))::bit(32)::int,
       pg_wal_lsn_diff(pg_current_wal_lsn(), '0/0')::bigint,
       (SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming'),
       nullif(nullif(current_setting('kube_flask.epoch', true), ''), '-1')::bigint
 WHERE NOT (SELECT follows FROM it)
"""
STATE_FIELDS = ("role", "timeline", "lsn", "streaming", "epoch")
"""The Sample fields that the columns of STATE map to."""
INSERT = "INSERT INTO chaos_ledger (value) VALUES (%s) RETURNING current_setting('cluster_name')"
LIBPQ = ctypes.CDLL(psycopg2._psycopg.__file__)
"""The libpq that psycopg2 has loaded. psycopg2's own `cancel()` blocks for as long as the server does not answer."""


class Line:
    """A connection that is reused while it works, and reopened after it is closed."""

    def __init__(self, keywords: dict[str, Any], timeout_s: float = TIMEOUT_S) -> None:
        self._keywords, self.timeout_s = keywords, timeout_s
        self._conn: connection | None = None

    def open(self, deadline: float) -> cursor:
        """Return a cursor. Raises psycopg2.Error and TimeoutError."""
        if self._conn is None:
            conn = psycopg2.connect(**self._keywords, async_=1)
            try:
                settle(conn, deadline)
            except BaseException:
                conn.close()
                raise
            self._conn = conn
        return self._conn.cursor()

    def close(self) -> None:
        """Close the socket. A running statement is not cancelled, and its response is not read."""
        if self._conn is not None:
            self._conn.close()
            self._conn = None


def settle(conn: connection, deadline: float) -> None:
    """Wait for the pending operation to finish. Raises psycopg2.Error, or TimeoutError at the deadline."""
    while (state := conn.poll()) != POLL_OK:
        poller = select.poll()
        poller.register(conn.fileno(), select.POLLIN if state == POLL_READ else select.POLLOUT)
        if not poller.poll(max(0.0, deadline - time.monotonic()) * 1000):
            raise TimeoutError("no answer in time")


def run(cur: cursor, deadline: float, statement: str, *values: object) -> None:
    """Run a statement. Raises psycopg2.Error and TimeoutError."""
    cur.execute(statement, values or None)
    settle(cur.connection, deadline)


def new_cancel_request(conn: connection) -> ctypes.c_void_p:
    """Return a PGcancelConn for a connection's statement, which needs libpq 17. Free it with PQcancelFinish."""
    LIBPQ.PQcancelCreate.restype = ctypes.c_void_p
    return ctypes.c_void_p(LIBPQ.PQcancelCreate(ctypes.c_void_p(conn.pgconn_ptr)))


def _send_cancel(request: ctypes.c_void_p) -> None:
    LIBPQ.PQcancelBlocking(request)
    LIBPQ.PQcancelFinish(request)


def commit(cur: cursor, deadline: float) -> None:
    """Run COMMIT, and cancel it at the deadline as a driver does. Raises psycopg2.Error and TimeoutError."""
    try:
        run(cur, deadline, "COMMIT")
    except TimeoutError:
        threading.Thread(target=_send_cancel, args=(new_cancel_request(cur.connection),), daemon=True).start()
        settle(cur.connection, deadline + CANCEL_S)


def explain(error: BaseException) -> str:
    """Describe an error in one line, starting with its SQLSTATE if it has one."""
    if isinstance(error, TimeoutError):
        return DEADLINE
    return f"{getattr(error, 'pgcode', None) or 'connection'}: {' '.join(str(error).split())}"[:300]


def outcome_of(sqlstate: str | None, *, commit_sent: bool) -> Literal["fail", "unknown"]:
    """Return whether a write that raised an error certainly failed, or has an unknown outcome.

    Before COMMIT is sent, nothing can have been applied. After that, only SQLSTATE classes 23 (constraint violation)
    and 40 (transaction rollback) prove a rollback, except 40003 (statement completion unknown). After a terminated wait
    for a standby (57P01) or a lost connection (no SQLSTATE), the write may have been applied.
    """
    if not commit_sent:
        return "fail"
    rolled_back = sqlstate is not None and sqlstate[:2] in ("23", "40") and sqlstate != "40003"
    return "fail" if rolled_back else "unknown"


def sample(line: Line, member: str) -> dict[str, Any]:
    """Query the server's state once and return it as a sample event."""
    at = time.monotonic()
    event: dict[str, Any] = {"kind": "sample", "member": member, "at": at, "role": "silent", "where": "node"}
    try:
        cur = line.open(at + line.timeout_s)
        run(cur, at + line.timeout_s, STATE)
        event |= zip(STATE_FIELDS, cur.fetchall()[0], strict=True)
    except (psycopg2.Error, TimeoutError) as error:
        line.close()
        event["error"] = explain(error)
    return event | {"took": time.monotonic() - at}


def write(line: Line, value: str) -> dict[str, Any]:
    """Try once to write a value."""
    deadline, commit_sent = time.monotonic() + line.timeout_s, False
    try:
        cur = line.open(deadline)
        run(cur, deadline, "BEGIN")
        run(cur, deadline, INSERT, value)
        [(server,)] = cur.fetchall()
        commit_sent = True
        commit(cur, deadline)
    except (psycopg2.Error, TimeoutError) as error:
        line.close()
        state = error.pgcode if isinstance(error, psycopg2.Error) else None
        return {"outcome": outcome_of(state, commit_sent=commit_sent), "error": explain(error)}
    if cur.statusmessage != "COMMIT":
        line.close()
        return {"outcome": "fail", "error": f"COMMIT answered {cur.statusmessage}"}
    warning = " ".join(cur.connection.notices.pop().split()) if cur.connection.notices else ""
    if time.monotonic() > deadline:
        # A cancel request may still be on its way, and would hit the next write.
        line.close()
    return {"outcome": "ok", "server": server} | ({"error": warning} if warning else {})


def watch(line: Line, member: str, schedule: list[float], stop: threading.Event) -> None:
    """Print a sample at each of the scheduled times. Once `stop` is set, print one more and exit.

    The runner stops the recorder as soon as it has unpaused the node. The checkers find that pause as a gap between two
    samples, so they need a sample that began after it.
    """
    for due in schedule:
        is_last = stop.wait(max(0.0, due - time.monotonic()))
        emit(sample(line, member))
        if is_last:
            os._exit(0)


def try_to_write(line: Line, name: str, run_name: str, schedule: list[float]) -> None:
    """Try a write at each of the scheduled times, on a connection that is opened in advance."""
    for due in schedule:
        with contextlib.suppress(psycopg2.Error, TimeoutError):
            line.open(time.monotonic() + line.timeout_s / 2)
        value = f"{run_name}-{name}-{due:.3f}"
        time.sleep(max(0.0, due - time.monotonic()))
        sent = time.monotonic()
        # Print this first: if the process or its node dies now, the row may exist and would be reported as unexpected.
        emit({"kind": "begun", "workload": name, "value": value, "sent": sent})
        ended = write(line, value)
        # These writes only show what was acknowledged and when; write downtime is not measured with them. The scheduled
        # start (`intended`) is therefore set to the actual one (`sent`). Otherwise they could count as late, because
        # this container has no real-time priority.
        times = {"intended": sent, "sent": sent, "completed": time.monotonic()}
        emit({"kind": "operation", "workload": name, "value": value, **times, **ended})


def password_of(user: str, secrets: Path) -> str:
    """Return a role's password from the mounted Secret."""
    return (secrets / f"{user}-password").read_text().rstrip("\r\n")


def emit(event: dict[str, Any]) -> None:
    """Print an event in a single write. Exit if stdout is closed."""
    try:
        os.write(1, json.dumps(event).encode() + b"\n")
    except OSError:
        os._exit(0)


def stop_on_stdin_close(stop: threading.Event) -> None:
    """Set `stop` when the runner closes stdin or dies."""
    while os.read(0, 4096):
        pass
    stop.set()


def main() -> None:
    """Parse the arguments, print the clock, then sample and write until the time is up."""
    parser = argparse.ArgumentParser()
    parser.add_argument("--member", required=True)
    parser.add_argument("--run", required=True)
    parser.add_argument("--seconds", type=float, required=True)
    parser.add_argument("--every", type=float, default=0.2)
    parser.add_argument("--timeout", type=float, default=TIMEOUT_S)
    parser.add_argument("--port", type=int, default=5432)
    parser.add_argument("--secrets", type=Path, default=SECRETS)
    parser.add_argument("--user", default="todo")
    parser.add_argument("--database", default="todo")
    parser.add_argument(
        "--password-follows", action="store_true", help="read the password of --user from stdin"
    )
    args = parser.parse_args()
    stdin_password = sys.stdin.readline().rstrip("\n") if args.password_follows else ""
    server = {"host": "127.0.0.1", "port": args.port, "application_name": "kube-flask-chaos"}
    monitor = {"user": "monitor", "dbname": "postgres", "password": password_of("monitor", args.secrets)}
    writer = {"user": args.user, "dbname": args.database}
    writer["password"] = stdin_password or password_of(args.user, args.secrets)
    emit({"kind": "clock", "monotonic": time.monotonic(), "boot": BOOT.read_text()})
    stop = threading.Event()
    threading.Thread(target=stop_on_stdin_close, args=(stop,), daemon=True).start()
    began = time.monotonic()
    schedule = [began + number * args.every for number in range(math.ceil(args.seconds / args.every))]
    sampler = Line(server | monitor, args.timeout)
    jobs = [threading.Thread(target=watch, args=(sampler, args.member, schedule, stop), daemon=True)]
    # At the default timeout, each writer has time for a blocked attempt and a reconnect before its next turn.
    writers = math.ceil(2 * TIMEOUT_S / args.every)
    for first in range(writers):
        line, name = Line(server | writer, args.timeout), f"node-probe@{args.member}"
        turns = (line, name, args.run, schedule[first::writers])
        jobs.append(threading.Thread(target=try_to_write, args=turns, daemon=True))
    for job in jobs:
        job.start()
    for job in jobs:
        job.join()


if __name__ == "__main__":
    main()
