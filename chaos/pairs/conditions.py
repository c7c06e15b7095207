"""The harmless conditions: a sick standby, and sessions that stay in a transaction.

Each is a fault with a check that it really holds. To heal a fault is to undo it.
"""

from __future__ import annotations

import math
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass
from functools import partial

import psycopg2
import psycopg2.errors
from psycopg2.extensions import connection

from kube_flask.chaos.clients.ledger import CONNECT_S, run_statement
from kube_flask.chaos.clients.postgres import Endpoint, open_connection
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.chaos.faults.disks import DiskFull, DiskSlow
from kube_flask.chaos.faults.kinds import KINDS
from kube_flask.chaos.faults.network import SERVER_PORT, NodeRules, PacketsDropped, Rule
from kube_flask.chaos.faults.pods import processes_of
from kube_flask.chaos.pairs.cluster import Cluster
from kube_flask.chaos.pairs.plan import OF_SESSION, Round
from kube_flask.chaos.target import Fault, retry_call

VOLUME = "/var/lib/postgresql"
NEED_LOOP_DEVICE = ("slow", "full")


@dataclass(frozen=True)
class Condition:
    """How to set up a condition and how to check it. Both functions raise TargetError and psycopg2.Error."""

    fault: Callable[[], Fault]
    holds: Callable[[], bool]
    renew_s: float = math.inf
    """At this age it is set up again before the next event."""


def condition_of(cluster: Cluster, one: Round) -> Condition:
    """Return the condition of a round."""
    if one.condition in OF_SESSION:
        sessions = HeldSessions(cluster, one.condition)
        return Condition(lambda: sessions, sessions.hold)
    control, sick = cluster.target.control, cluster.sick
    match one.condition:
        case "paused":
            kind = KINDS["postmaster-paused" if one.pauses_only_postmaster else "postgres-paused"]
            return Condition(partial(kind.build, control, sick), partial(_is_paused, cluster), RENEW_S)
        case "slow":
            slow = partial(DiskSlow, control, "disk-slow", sick, SLOW_BYTES_PER_S, SLOW_WRITES_PER_S)
            return Condition(slow, partial(_is_slow, cluster))
        case "full":
            return Condition(partial(DiskFull, control, "disk-full", sick), partial(_is_full, cluster))
    return Condition(partial(Recloning, cluster), partial(_is_cloning, cluster))


# -- a sick standby --------------------------------------------------------------------------------

RENEW_S = 15.0
"""The agent restarts a paused postmaster after 60 s, which must not happen in the middle of an event."""
SLOW_BYTES_PER_S, SLOW_WRITES_PER_S = 8 * 2**20, 20
TIMED_WRITES = 8
FULL_MB = 64
"""With less free space, the agent takes a volume for full. It releases a smaller reserve file."""
CLONING = "SELECT pid FROM pg_stat_progress_basebackup WHERE phase = 'streaming database files'"
DAMAGE = f"rm -rf {VOLUME}/pgdata/base/4"
"""Deletes the files of template0, which no client uses. The agent then clones the instance again."""
CLONE_PACKETS_PER_S = 5


def _is_paused(cluster: Cluster) -> bool:
    control, sick = cluster.target.control, cluster.sick
    return any(one.is_stopped for one in processes_of(control, control.node_of(sick), sick))


def _is_slow(cluster: Cluster) -> bool:
    """Return whether synchronous writes in the standby's container take at least half as long as its limit implies."""
    write = f"dd if=/dev/zero of={VOLUME}/chaos-timed bs=4k count={TIMED_WRITES} oflag=dsync status=none"
    script = f"date +%s.%N && {write} && date +%s.%N && rm {VOLUME}/chaos-timed"
    began, ended = map(float, cluster.target.run_in(cluster.sick, script, DEADLINES.api_call).split())
    return ended - began >= TIMED_WRITES / SLOW_WRITES_PER_S / 2


def _is_full(cluster: Cluster) -> bool:
    return int(cluster.target.run_in(cluster.sick, f"df --output=avail -m {VOLUME} | tail -1")) < FULL_MB


def _is_cloning(cluster: Cluster) -> bool:
    return bool(cluster.query(cluster.primary, CLONING))


class Recloning:
    """Has the standby cloned again, and drops most of the copy's packets, so that it lasts like that of a large one."""

    name = "recloning"
    isolates: tuple[str, ...] = ()

    def __init__(self, cluster: Cluster) -> None:
        self._target, self.on = cluster.target, cluster.sick
        pod = self._target.control.kube.pod(self.on)
        large = f"-d {pod.ip} -p tcp --sport {SERVER_PORT} -m length --length 1200:65535"
        rules = [Rule(True, f"{large} -m limit --limit {CLONE_PACKETS_PER_S}/s", "RETURN"), Rule(True, large)]
        places = [NodeRules(pod.node, rules)]
        self._limit = PacketsDropped(self._target.control, self.name, self.on, lambda *_: places)

    def inject(self) -> float:
        """Limit the bandwidth and damage the data. Raises TargetError."""
        at = self._limit.inject()
        self._target.run_in(self.on, DAMAGE)
        return at

    def heal(self) -> None:
        """Let the clone finish. Raises TargetError."""
        self._limit.heal()


# -- sessions that stay in a transaction -----------------------------------------------------------

TABLE = "chaos_held"
IN_STATE: Mapping[str, str] = {
    "idle": "state = 'idle in transaction'",
    "aborted": "state = 'idle in transaction (aborted)'",
    "copy": "pid IN (SELECT pid FROM pg_stat_progress_copy)",
    "lock": "pid IN (SELECT pid FROM pg_locks WHERE mode = 'AccessExclusiveLock' AND granted)",
}
"""What pg_stat_activity shows for a session in each condition."""
ROW, ROW_EVERY_S = b"x" * 9000 + b"\n", 0.2
"""A row is larger than the buffer of libpq, which therefore sends it at once."""


class _Rows:
    """The input of a COPY, which delivers rows slowly until `stop` is set."""

    def __init__(self, stop: threading.Event) -> None:
        self._stop = stop

    def read(self, _size: int = 0) -> bytes:
        return b"" if self._stop.wait(ROW_EVERY_S) else ROW

    readline = read


def hold(conn: connection, condition: str, table: str, stop: threading.Event) -> None:
    """Bring a session into a condition, and close it once `stop` is set. The server may close it before."""
    with closing(conn), suppress(psycopg2.Error):
        cursor = conn.cursor()
        if condition == "copy":
            # psycopg2 wraps the error of a session that is closed during a COPY in a SystemError.
            with suppress(SystemError):
                cursor.copy_expert(f"COPY {table} FROM STDIN", _Rows(stop))
        with suppress(psycopg2.errors.DivisionByZero):
            cursor.execute({"aborted": "SELECT 1/0", "lock": f"LOCK {table}"}.get(condition, "SELECT 1"))
        stop.wait()


class HeldSessions:
    """One session in the condition at each port of each pooler pod. Each has its own table, which no client uses."""

    on = "poolers"
    isolates: tuple[str, ...] = ()

    def __init__(self, cluster: Cluster, condition: str) -> None:
        self._cluster, self.name = cluster, condition
        self._stop = threading.Event()
        self._tables: list[str] = []
        self._pids: list[int] = []

    def inject(self) -> float:
        """Open the sessions. Raises psycopg2.Error."""
        at, self._stop, self._pids = time.monotonic(), threading.Event(), []
        ports = [port for ports in self._cluster.poolers().values() for port in ports]
        self._tables = [f"{TABLE}_{number}" for number in range(len(ports))]
        self._execute([f"CREATE TABLE IF NOT EXISTS {table} (line text)" for table in self._tables])
        for port, table in zip(ports, self._tables, strict=True):
            # The NodePort of a new pooler pod takes a moment to work.
            conn = retry_call(partial(self._begin, port), psycopg2.OperationalError, DEADLINES.service)
            threading.Thread(target=hold, args=(conn, self.name, table, self._stop), daemon=True).start()
        return at

    def _begin(self, port: Endpoint) -> connection:
        conn = open_connection([port], self._cluster.login, connect_timeout=CONNECT_S)
        with conn.cursor() as cursor:
            cursor.execute("SELECT pg_backend_pid()")
            self._pids += [pid for (pid,) in cursor.fetchall()]
        return conn

    def hold(self) -> bool:
        """Return whether the primary shows every session in the condition. Raises psycopg2.Error."""
        question = f"SELECT pid FROM pg_stat_activity WHERE {IN_STATE[self.name]}"
        return set(self._pids) <= {pid for (pid,) in self._cluster.query(self._cluster.primary, question)}

    def heal(self) -> None:
        """Close the sessions and drop their tables. Raises psycopg2.Error."""
        self._stop.set()
        if self._tables:
            self._execute([f"DROP TABLE IF EXISTS {table}" for table in self._tables])
            self._tables = []

    def _execute(self, statements: Sequence[str]) -> None:
        clients = self._cluster.target.access.clients
        run = partial(run_statement, clients.direct, clients.login(), "; ".join(statements))
        retry_call(run, psycopg2.OperationalError, DEADLINES.aimed)
