"""Collect the facts of a round: each instance's state, over a session that stays open, and pgpool's view of them.

A round is one pass of the pooler agent's loop. pgpool's view is its list of backends with their status and role.
"""

from __future__ import annotations

import logging
import re
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import FIRST_COMPLETED, Future, ThreadPoolExecutor, wait
from dataclasses import dataclass, field, replace
from typing import Any

from ha.base import twin_logins
from ha.base.settings import MAX_VOTERS, Member, Settings
from ha.net import tls
from ha.net.hosts_file import Hosts, Names
from ha.pgpool.children import StuckSessions, connected_to, is_full, read_children
from ha.pgpool.login_times import LoginTimes
from ha.pgpool.pcp import Pcp, PcpError
from ha.pgpool.probe import Probe
from ha.pgpool.status import UNKNOWN_EPOCH, Backend, Node, PoolFacts, view_primary
from ha.postgres.sessions.platform_sessions import HOME, PINNED_PARAMETERS, REFUSED_FOR_ROLE, options
from ha.postgres.sessions.sql import FULL, LISTED, WALSENDERS, QueryFailed, SqlSession

__all__ = ["Observer", "Servers", "ViewHistory", "as_pool_agent", "read_node", "record_view"]

log = logging.getLogger("ha.pool")
View = tuple[Backend, ...] | None

NODE_S = 1.0
"""How long one query is awaited. A later answer is too old to decide from, but counts as a sign of life."""
ROUND_S = 1.2
SILENT_WAIT_S = 0.6
"""How long a round waits for instances that did not answer in the last one. A healthy instance answers within 50 ms.
Waiting a full ROUND_S for a dead one would keep the poolers from following a promotion within 2 s."""
SLICE_S = 0.05
"""How often a round checks whether it can stop waiting for answers."""
QUIET_S = 6.0
"""Check whether pgpool is full only after the probe query through pgpool has had no answer for this long."""
VIEW_S = 10.0
"""How often pgpool's view is read while nothing happens.

Reading it rarely is safe, because only this agent changes the view. Each read makes pgpool fork a process.
"""
BUSY_S = 1.0
"""How often pgpool's sockets are read otherwise, and its view while there is no primary. That takes CPU time from the
failover: for each read of the sockets, the kernel scans those of the whole node."""

# This query must not wait for a slow disk. So it reads no table, and does not call pg_control_checkpoint(), whose lock
# is held during an fsync. A standby that receives no WAL therefore reports no timeline. Each CASE avoids
# pg_current_wal_lsn() in recovery, where it is an error. The instance's name is included because its address may belong
# to another pod by now.
STATUS_QUERY = f"""
WITH senders AS (SELECT application_name AS name, state, replay_lsn FROM {WALSENDERS})
SELECT current_setting('cluster_name'), coalesce(current_setting('kube_flask.epoch', true), ''),
       pg_is_in_recovery(),
       CASE WHEN pg_is_in_recovery() THEN received_tli
            ELSE ('x' || substr(pg_walfile_name(pg_current_wal_lsn()), 1, 8))::bit(32)::int END,
       coalesce(status = 'streaming', false),
       ARRAY(SELECT name FROM senders
             WHERE state = 'streaming'
             AND CASE WHEN pg_is_in_recovery() THEN true
                      ELSE pg_wal_lsn_diff(pg_current_wal_lsn(), replay_lsn) < %d END
             ORDER BY 1),
       {LISTED}, coalesce(split_part(sender_host, '.', 1), ''),
       current_setting('kube_flask.open', true) IS DISTINCT FROM 'off',
       coalesce(pg_last_wal_replay_lsn()::text, ''), ARRAY(SELECT name FROM senders ORDER BY 1),
       current_setting('kube_flask.loaded', true) IS NOT DISTINCT FROM 'on'
FROM pg_stat_get_wal_receiver()
"""
OPTIONS = options(PINNED_PARAMETERS)
LAG_BYTES = 16 * 1024 * 1024
"""One WAL segment: a standby that is further behind is lagging. Bulk loads aside, replay of that much takes well under
a second."""
KEEPALIVES = {"keepalives_idle": 1, "keepalives_interval": 1, "tcp_user_timeout": 3000}
"""Close a session 3 s after its peer has vanished. The kernel of a slow or busy server still acknowledges packets."""
DOWN = re.compile(r"Connection refused|No route to host|Network is unreachable|the database system is ")
"""Login errors from an instance that is not running, is starting or is shutting down."""


def as_pool_agent(settings: Settings) -> dict[str, Any]:
    """Return the libpq parameters of this agent's logins. The primary finds the poolers by this application_name."""
    return {
        "port": settings.port,
        "dbname": HOME,
        **twin_logins.login(settings.secrets, "monitor"),
        "application_name": "pool-agent",
        "options": OPTIONS,
        **KEEPALIVES,
        **tls.keywords(settings),
    }


def read_node(member: str, row: Sequence[Any]) -> Node:
    """Convert an instance's answer to STATUS_QUERY into a Node."""
    (
        cluster_name,
        epoch,
        in_recovery,
        timeline,
        streaming,
        replicas,
        members,
        upstream,
        is_open,
        replayed,
        connected,
        has_module,
    ) = row
    if cluster_name != member:
        return Node(
            member, error=f"its address answers as {cluster_name or 'an instance without a cluster_name'}"
        )
    known = int(epoch) if epoch.isascii() and epoch.isdigit() else UNKNOWN_EPOCH
    return Node(
        member,
        in_recovery,
        known,
        timeline or 0,
        streaming,
        tuple(replicas),
        members=members,
        upstream=upstream,
        is_open=is_open,
        replayed=replayed,
        connected=tuple(connected),
        has_module=has_module,
    )


class InstanceSession(SqlSession):
    """A session that stays open with one instance, and distinguishes a slow instance from one that is down."""

    def __init__(self, settings: Settings, member: Member) -> None:
        super().__init__()
        self._settings, self._member = settings, member
        self._address = ""
        self._waiting_since: float | None = None
        self.is_down = False

    @property
    def descriptor(self) -> int | None:
        """The socket, if the instance's kernel has accepted a connection."""
        return None if self._session is None else self._session.fileno()

    @property
    def silent_s(self) -> float:
        """For how long the instance has left queries or logins unanswered. Any thread may read it."""
        since = self._waiting_since
        return 0.0 if since is None else time.monotonic() - since

    def query(self, address: str) -> Node:
        """Return the instance's state, or a Node with the error."""
        name, within_s = self._member.name, NODE_S
        if self._waiting_since is None:
            self._waiting_since = time.monotonic()
        elif address == self._address and self.descriptor is not None:
            if self.has_input_within(NODE_S):
                self._waiting_since = time.monotonic()
            else:
                within_s = 0.0
        self._address = address
        try:
            row = self.ask(
                STATUS_QUERY % LAG_BYTES,
                within_s=within_s,
                host=self._member.host,
                hostaddr=address,
                **as_pool_agent(self._settings),
            )
        except QueryFailed as error:
            return self._failed(error)
        node = replace(read_node(name, row), address=address)
        # If a different instance answers at this address, the expected instance has left the address and counts as
        # down.
        self._waiting_since, self.is_down = None, bool(node.error)
        return replace(node, gone=self.is_down)

    def _failed(self, error: QueryFailed) -> Node:
        text = str(error)
        refuses, full = bool(REFUSED_FOR_ROLE.search(text)), bool(FULL.search(text))
        if refuses or full:
            self._waiting_since = None
        # A connect timeout alone may only mean that the server's listen queue is full. It marks the instance as
        # unreachable only if the previous session was lost too.
        is_unreachable = not error.ended and self.descriptor is None and (error.lost or self.is_down)
        self.is_down = is_unreachable or bool(DOWN.search(text))
        return Node(self._member.name, error=text[:200], gone=self.is_down, refuses=refuses, full=full)


class Servers:
    """Queries all instances in parallel; one that hangs blocks only its own thread."""

    def __init__(self, settings: Settings, names: Names) -> None:
        self._names = names
        self.instances = settings.instances
        self._threads = ThreadPoolExecutor(len(settings.possible), thread_name_prefix="servers")
        self._pending: dict[str, Future[Node]] = {}
        self._silent: set[str] = set()
        self._newest = UNKNOWN_EPOCH
        self._outdated = threading.Event()
        self._sessions = {member.name: InstanceSession(settings, member) for member in settings.possible}

    @property
    def outdated(self) -> bool:
        """Whether an instance was promoted since the last round began."""
        return self._outdated.is_set()

    @property
    def descriptors(self) -> list[int]:
        """The sockets of idle sessions, which become readable when a server closes them. Valid between two rounds."""
        idle = (self._sessions[one.name].descriptor for one in self.instances if self._is_answered(one.name))
        return [descriptor for descriptor in idle if descriptor is not None]

    def notify_promotion(self) -> None:
        """Cut the current round short: an instance was promoted, so the pending answers are out of date."""
        self._outdated.set()

    def await_promotion(self, timeout_s: float) -> None:
        """Wait up to `timeout_s`, unless an instance was promoted since the last round began."""
        self._outdated.wait(timeout_s)

    def query_all(self) -> tuple[Node, ...]:
        """Query all instances, for at most ROUND_S seconds. Late answers to an earlier round's query are ignored."""
        if self.outdated:
            # An instance that is still answering the round that was cut short could not be queried in this one.
            wait(self._pending.values(), timeout=SLICE_S)
        self._outdated.clear()
        queries = {}
        for member in self.instances:
            old = self._pending.get(member.name)
            if old is None or old.done():
                # An instance that answered late gets the full timeout again.
                if old is not None and not old.result().error:
                    self._silent.discard(member.name)
                queries[member.name] = self._threads.submit(self._query, member)
        self._pending.update(queries)
        began = time.monotonic()
        while not self._is_over(queries, time.monotonic() - began):
            waiting = [future for future in queries.values() if not future.done()]
            wait(waiting, timeout=SLICE_S, return_when=FIRST_COMPLETED)
        nodes = tuple(self._answer(queries.get(member.name), member.name) for member in self.instances)
        self._silent = {node.name for node in nodes if node.error}
        self._newest = max(self._newest, *(node.epoch for node in nodes))
        return nodes

    def _is_over(self, queries: Mapping[str, Future[Node]], elapsed_s: float) -> bool:
        """Return whether the round can stop waiting for answers.

        The round does not wait for a deleted pod, because sessions that read from that pod would hang until the round
        ends. It also stops as soon as a primary with a new epoch has answered. Waiting for the dead predecessor would
        cost clients a second, and if an even newer primary exists, the next round finds it.
        """
        silent = {n for n, future in queries.items() if not future.done() and not self._names.of(n).gone}
        known = [future.result() for future in queries.values() if future.done()]
        has_new_primary = any(node.is_primary and node.epoch > self._newest > UNKNOWN_EPOCH for node in known)
        limit_s = SILENT_WAIT_S if silent <= self._silent else ROUND_S
        return not silent or has_new_primary or self.outdated or elapsed_s >= limit_s

    def close(self) -> None:
        """Shut down the threads without waiting for them."""
        self._threads.shutdown(wait=False, cancel_futures=True)

    def _is_answered(self, name: str) -> bool:
        return name in self._pending and self._pending[name].done()

    def _answer(self, future: Future[Node] | None, name: str) -> Node:
        session = self._sessions[name]
        if future and future.done():
            return replace(future.result(), silent_s=session.silent_s)
        known = self._names.of(name)
        error = known.error if known.gone else "no answer in time"
        return Node(name, error=error, gone=known.gone or session.is_down, silent_s=session.silent_s)

    def _query(self, member: Member) -> Node:
        known = self._names.of(member.name)
        if not known.address:
            # Close the session. Its socket would stay readable and wake the loop until the pod is back.
            self._sessions[member.name].close()
            return Node(member.name, error=known.error or "its DNS lookup has not finished", gone=known.gone)
        return self._sessions[member.name].query(known.address)


@dataclass(frozen=True)
class ViewHistory:
    """What the agent remembers from pgpool's earlier views.

    addresses: each attached backend's address at the time it was attached.
    believed: the backend that pgpool takes for the primary.
    """

    addresses: Mapping[str, str] = field(default_factory=dict)
    believed: str = ""


def record_view(memory: ViewHistory, view: View, now_at: Mapping[str, str]) -> ViewHistory:
    """Return `memory` updated with this view, if there is one. now_at: the instances' current addresses, if known."""
    if view is None:
        return memory
    known = {b.name: memory.addresses.get(b.name) or now_at.get(b.name, "") for b in view if b.attached}
    addresses, believed = {name: address for name, address in known.items() if address}, view_primary(view)
    return ViewHistory(addresses, believed.name if believed else "")


class Observer:
    """Collects everything that a round needs to know. Only one thread calls `facts`."""

    def __init__(
        self, settings: Settings, changed: Callable[[], None], promoted: Callable[[], None] = lambda: None
    ) -> None:
        self._settings = settings
        self._slots = settings.pgpool.num_init_children
        self.pcp = Pcp(settings)
        self.probe = Probe(settings)
        self.login_times = LoginTimes(settings)
        self._names = Names(
            settings.resized(MAX_VOTERS).instances,
            changed,
            Hosts(settings.hosts_file),
            is_expected=lambda one: one in self._settings.instances,
            settings=settings,
            promoted=promoted,
        )
        self._servers = Servers(settings, self._names)
        self._stuck = StuckSessions(settings.port)
        self._memory = ViewHistory()
        self._left_behind: set[int] = set()
        self._last: View = None
        self._viewed_at = self._checked_at = float("-inf")
        self._has_primary = True

    def start(self) -> PoolFacts:
        """Start the DNS lookups and query the instances once, before pgpool runs."""
        self._names.start()
        return PoolFacts(None, self._servers.query_all(), members=len(self._settings.members))

    def resize(self, settings: Settings) -> None:
        """Query the instances of these settings from now on."""
        self._settings, self._servers.instances = settings, settings.instances
        self.pcp.backends = len(settings.instances)

    def stop(self) -> None:
        """Stop all queries, and report the pod as not ready."""
        self.probe.stop()
        self._names.stop()
        self._servers.close()

    @property
    def descriptors(self) -> list[int]:
        """The sockets that become readable when an instance closes its session."""
        return self._servers.descriptors

    def notify_promotion(self) -> None:
        """Cut the current round short after a promotion. The next round queries the instances but not pgpool."""
        self._servers.notify_promotion()

    def await_promotion(self, timeout_s: float) -> None:
        """Sleep for `timeout_s`, or until `notify_promotion` is called."""
        self._servers.await_promotion(timeout_s)

    def reset(self) -> None:
        """Discard what is known about pgpool, because a new pgpool process starts."""
        self._memory, self._last = ViewHistory(), None

    def facts(self, avoided: tuple[str, ...], children: Callable[[], list[int]], *, calm: bool) -> PoolFacts:
        """Collect the facts of one round.

        avoided: standbys that get no new sessions.
        children: returns the pids of pgpool's child processes.
        calm: nothing has happened lately, so pgpool's view and sockets are read only every VIEW_S.
        """
        every_s = VIEW_S if calm else BUSY_S
        is_changing = self._last is None or (self._has_primary and not calm)
        is_due = is_changing or time.monotonic() - self._viewed_at >= every_s
        # Read the view before querying the instances. If the view were the newer of the two, a promotion in between
        # would make the new primary look stale. After a promotion was announced, reuse the last view, because pgpool
        # may need a second to answer during a failover.
        recalled = self._last is not None and self._servers.outdated
        if is_due and not recalled:
            self._last, self._viewed_at = self._view(), time.monotonic()
        view = self._last
        now, now_at = (
            time.monotonic(),
            {m.name: self._names.of(m.name).address for m in self._settings.instances},
        )
        self._memory = record_view(self._memory, view, now_at)
        left_behind = self._find_left_behind(now_at, children)
        addresses = self._memory.addresses
        silent_s, stuck = self.probe.silent_s, tuple[int, ...]()
        if now - self._checked_at >= every_s or self._stuck.has_suspects:
            self._checked_at = now
            stuck = self._stuck.check(children(), now, ipv4=any("." in one for one in now_at.values()))
        nodes = tuple(map(self.login_times.added_to, self._servers.query_all()))
        self._has_primary = any(node.is_primary for node in nodes)
        return PoolFacts(
            view,
            nodes,
            silent_s,
            view_age_s=time.monotonic() - self._viewed_at if view else 0.0,
            doubt=self._names.dns_is_failing,
            avoided=avoided,
            moved=tuple(n for n, old in addresses.items() if now_at[n] and now_at[n] != old),
            stuck=tuple(sorted({*stuck, *left_behind})),
            full=silent_s > QUIET_S and is_full(read_children(children()), self._slots),
            believed=self._memory.believed,
            members=len(self._settings.members),
        )

    def _find_left_behind(self, now_at: Mapping[str, str], children: Callable[[], list[int]]) -> set[int]:
        """Return the living children that were connected to pgpool's primary when its address changed."""
        name, known = self._memory.believed, self._memory.addresses
        old, new = known.get(name), now_at.get(name)
        if old and new and old != new:
            # Search only once: the old address may belong to a standby by now, whose new sessions must stay.
            self._left_behind |= connected_to(old, self._settings.port, children())
            self._memory = replace(self._memory, addresses={**known, name: new})
        if self._left_behind:
            self._left_behind &= set(children())
        return self._left_behind

    def _view(self) -> View:
        try:
            return self.pcp.view()
        except PcpError as error:
            if self._last is not None:
                log.warning("cannot read pgpool's view of the backends: %s", error)
            return None
