"""Read the source's repmgr cluster, and turn its automatic failover off and on.

This is for containers whose main process is repmgrd, as in Bitnami's chart. A paused repmgrd promotes no standby, but
it still exits when the primary stays down for seconds. Its container then restarts, and may choose the primary's role.
So the pause also raises repmgrd's number of attempts to reconnect.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field, replace

import psycopg2

from ha.move.scope import MoveError, Scope, Session
from ha.move.source import Source

__all__ = ["Cluster", "Instance", "Node", "pause", "problems", "read", "resume", "run_shell"]

PATIENCE_S = 900
"""How long a repmgrd that has lost the primary during the pause waits for it, also if the pause ends meanwhile."""
PRIMARY_PATIENCE_S = 600
"""The primary's repmgrd gives up earlier, so that its container restarts while the standbys still wait."""
RELOAD_S = 30.0
MARK = "# kube-flask"
DATABASE = """
SELECT datname FROM pg_stat_activity JOIN pg_roles r ON r.oid = usesysid
WHERE application_name = 'repmgr' AND rolsuper AND datname IS NOT NULL LIMIT 1
"""
"""Only a superuser's session counts, because any role can choose that name for a database with its own functions."""
INSTANCE = """
SELECT node_name, config_file, NOT pg_is_in_recovery(), repmgr.get_repmgrd_pid(), repmgr.repmgrd_is_paused(),
    EXISTS (SELECT FROM pg_stat_wal_receiver WHERE status = 'streaming')
FROM repmgr.nodes WHERE node_id = repmgr.get_local_node_id()
"""
NODES = "SELECT node_name, node_id, active AND type = 'primary' FROM repmgr.nodes WHERE type <> 'witness' ORDER BY 1"
LOCAL_SESSIONS = """
SELECT pid FROM pg_stat_activity WHERE application_name = 'repmgr' AND datname = current_database()
AND coalesce(client_addr IN (inet_server_addr(), '127.0.0.1', '::1'), true)
"""


@dataclass(frozen=True)
class Instance:
    """A server of the source that has answered. `pid` is that of its repmgrd."""

    name: str
    config_file: str = ""
    is_primary: bool = False
    pid: int | None = 1
    is_paused: bool = False
    is_streaming: bool = True
    session: Session = field(default=None, compare=False)  # type: ignore[assignment]

    @property
    def has_repmgrd(self) -> bool:
        """Whether repmgrd runs. repmgr otherwise reports the pid -1, with which `kill` signals every process."""
        return self.pid is not None and self.pid > 0


@dataclass(frozen=True)
class Node:
    """A row of repmgr's list of instances."""

    name: str
    number: int
    is_primary: bool = False


@dataclass(frozen=True)
class Cluster:
    """The instances that have answered, and all that repmgr knows."""

    instances: Sequence[Instance] = ()
    nodes: Sequence[Node] = ()

    @property
    def outlives_postgres(self) -> bool:
        """Whether the primary's container keeps running while its PostgreSQL restarts."""
        return any(one.is_primary and one.pid == 1 for one in self.instances)

    @property
    def missing(self) -> list[Node]:
        """The instances that have not answered, or whose repmgrd has not connected."""
        running = {one.name for one in self.instances if one.has_repmgrd}
        return [node for node in self.nodes if node.name not in running]


def problems(cluster: Cluster) -> Iterator[str]:
    """Yield what makes a restart unsafe, or shows that the source has not recovered from it."""
    primaries = [one.name for one in cluster.instances if one.is_primary]
    registered = [node.name for node in cluster.nodes if node.is_primary]
    if len(primaries) != 1 or primaries != registered:
        running, listed = (" and ".join(names) or "no instance" for names in (primaries, registered))
        yield f"the source runs {running} as primary, and its repmgr lists {listed}; wait until both agree"
    for node in cluster.missing:
        yield (
            f"the source's instance {node.name} or its repmgrd does not answer. Wait until it is ready. Only if you"
            f" have removed it for good, run in repmgr's database on the source:"
            f" DELETE FROM repmgr.nodes WHERE node_id = {node.number}"
        )
    for one in cluster.instances:
        if not (one.is_primary or one.is_streaming):
            yield f"the source's standby {one.name} does not replicate; wait, or repair it"


def read(scope: Scope, servers: Sequence[Source], database: str) -> Cluster:
    """Return the cluster as these servers show it. It is empty without repmgr, or without a superuser."""

    def ask(server: Source) -> Instance | None:
        try:
            admin = server.admin(scope, database)
            if not admin.column("SELECT current_setting('is_superuser')::boolean")[0]:
                return None
            sessions = [server.admin(scope, name) for name in admin.column(DATABASE)]
            found = (replace(Instance(*row), session=one) for one in sessions for row in one.rows(INSTANCE))
            return next(found, None)
        except psycopg2.Error:
            return None

    with ThreadPoolExecutor(max(1, len(servers))) as threads:
        instances = sorted(
            filter(None, threads.map(ask, servers)), key=lambda one: (not one.is_primary, one.name)
        )
    return Cluster(instances, [Node(*row) for one in instances[:1] for row in one.session.rows(NODES)])


def run_shell(session: Session, script: str) -> None:
    """Run a shell script beside the server, as its operating system's user. Raises psycopg2.Error if it fails."""
    session.rows("COPY (SELECT WHERE false) TO PROGRAM %s", (script,))


def pause(scope: Scope, cluster: Cluster) -> None:
    """Return when no repmgrd can promote a standby, or exit for lack of a primary. Raises MoveError."""
    before = {one: set(one.session.column(LOCAL_SESSIONS)) for one in cluster.instances}
    for one in cluster.instances:
        attempts = PRIMARY_PATIENCE_S if one.is_primary else PATIENCE_S
        lines = f"\\nreconnect_attempts={attempts} {MARK}\\nreconnect_interval=1 {MARK}\\n"
        run_shell(one.session, f"printf '{lines}' >> {shlex.quote(one.config_file)} && kill -HUP {one.pid}")

    def has_reloaded(one: Instance) -> bool:
        # repmgrd replaces its session exactly when it has accepted a changed file.
        now = set(one.session.column(LOCAL_SESSIONS))
        return bool(now and not now & before[one])

    for one in cluster.instances:
        if not scope.wait(lambda one=one: has_reloaded(one), RELOAD_S):  # type: ignore[misc]
            raise MoveError(f"repmgrd on {one.name} has not read {one.config_file} again; see its log")
    # Only now, so that a primary that fails meanwhile finds no repmgrd that neither waits nor fails over.
    for one in cluster.instances:
        one.session.rows("SELECT repmgr.repmgrd_pause(true)")
        if one.session.column("SELECT repmgr.repmgrd_is_paused()") != [True]:
            raise MoveError(f"repmgrd on {one.name} did not pause")


def resume(cluster: Cluster) -> None:
    """Undo `pause` on the instances that have answered, however far it came."""
    for one in cluster.instances:
        if one.has_repmgrd:
            file = shlex.quote(one.config_file)
            run_shell(one.session, f"! grep -q '{MARK}$' {file} || sed -i '/{MARK}$/d' {file}")
            run_shell(one.session, f"kill -HUP {one.pid}")
            one.session.rows("SELECT repmgr.repmgrd_pause(false)")
