"""What a round decides from: every server asked directly, pgpool's view of them, and what has changed since.

SQL through pgpool is asked every other second, in a thread of its own.
"""

from __future__ import annotations

import logging
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import FIRST_COMPLETED, Future, ThreadPoolExecutor, wait
from dataclasses import dataclass, field, replace
from typing import Any

from ha import tls, twins
from ha.dns import Hosts, Names
from ha.every import Every
from ha.pgpool.children import StuckSessions, is_full, read_children
from ha.pgpool.pcp import Pcp, PcpError
from ha.pgpool.status import UNKNOWN_EPOCH, Backend, Node, PoolFacts, view_primary
from ha.postgres.own_sessions import HOME, LET_IN, TURNED_AWAY, UNMOVED, options
from ha.postgres.sql import LISTED, Silence, Talk, ask
from ha.settings import MOST_MEMBERS, Member, Settings

__all__ = ["Memory", "Observer", "Probe", "Servers", "as_pool_agent", "read_node", "recall"]

log = logging.getLogger("ha.pool")
View = tuple[Backend, ...] | None

NODE_S = 1.0
"""As pgpool's own connect_timeout: a server that needs longer is not usable through pgpool either."""
ROUND_S = 1.2
MUTE_WAIT_S = 0.6
"""What a round grants to servers that did not answer in the last one. A healthy server answers within 50 ms; a full
ROUND_S for each dead one would keep both pools from agreeing within 2 s of a promotion."""
SLICE_S = 0.05
"""How soon a look that has become pointless ends."""
PROBE_S = 3.0
"""More than pgpool's connect_timeout for one backend that does not answer, plus the query."""
PERIOD_S = 2.0
"""Sessions to the database `postgres` are never cached by pgpool: each probe opens one on every server."""
FRESH_S = PROBE_S + 2 * PERIOD_S
"""A readiness older than a probe's deadline plus two periods is no readiness."""
QUIET_S = 6.0
"""A probe that gets no answer takes 5 s from the last one's: before that there is no need to ask whether pgpool is
full."""
SEARCH_EXTRA_S = 2.0
"""A search ends up to one step late, and its last step may wait a second for a silent server."""

# Each CASE keeps pg_current_wal_lsn() from being called in recovery, where it is an error; a standby's
# timeline is what it receives, and the control file's when it receives nothing. Who answers is asked too: an
# address that was another pod's a moment ago must not speak for that pod.
QUESTION = f"""
SELECT current_setting('cluster_name'), coalesce(current_setting('kube_flask.epoch', true), ''),
       pg_is_in_recovery(),
       CASE WHEN pg_is_in_recovery()
            THEN greatest((SELECT received_tli FROM pg_stat_wal_receiver),
                          (SELECT timeline_id FROM pg_control_checkpoint()))
            ELSE ('x' || substr(pg_walfile_name(pg_current_wal_lsn()), 1, 8))::bit(32)::int END,
       coalesce((SELECT status = 'streaming' FROM pg_stat_wal_receiver), false),
       ARRAY(SELECT application_name FROM pg_stat_replication
             WHERE state = 'streaming'
             AND CASE WHEN pg_is_in_recovery() THEN true
                      ELSE pg_wal_lsn_diff(pg_current_wal_lsn(), replay_lsn) < %d END
             ORDER BY 1),
       (SELECT count(*) FROM pg_stat_get_backend_idset())
           >= current_setting('max_connections')::int - current_setting('superuser_reserved_connections')::int,
       {LISTED}, coalesce((SELECT split_part(sender_host, '.', 1) FROM pg_stat_wal_receiver), ''),
       current_setting('kube_flask.open', true) IS DISTINCT FROM 'off'
"""
OPTIONS = options(UNMOVED)
LAG_BYTES = 16 * 1024 * 1024
"""One WAL segment: a standby that is further behind does not count as streaming (bulk loads aside, replay of
that much takes well under a second)."""


def as_pool_agent(settings: Settings) -> dict[str, Any]:
    """Return how this agent logs in to a server. A primary finds the pools by this name (failover/pool_hold.py)."""
    return {
        "port": settings.port,
        "dbname": HOME,
        **twins.login(settings.secrets, "monitor"),
        "application_name": "pool-agent",
        "options": OPTIONS,
        **tls.keywords(settings),
    }


def read_node(member: str, row: Sequence[Any]) -> Node:
    """Turn the row of QUESTION into what this member says about itself."""
    who, epoch, in_recovery, timeline, streaming, replicas, *more = row
    if who != member:
        return Node(member, error=f"its address answers as {who or 'somebody without a name'}")
    known = int(epoch) if epoch.isascii() and epoch.isdigit() else UNKNOWN_EPOCH
    return Node(
        member,
        in_recovery,
        known,
        timeline or 0,
        streaming,
        tuple(replicas),
        **dict(zip(("full", "members", "upstream", "is_open"), more, strict=False)),
    )


class Servers:
    """Asks all members in parallel; one that hangs holds its own thread only.

    A silent server's session is never asked again, and no session is asked for long.
    """

    def __init__(self, settings: Settings, names: Names) -> None:
        self._settings = settings
        self._names = names
        self.instances = settings.instances
        self._threads = ThreadPoolExecutor(len(settings.possible), thread_name_prefix="servers")
        self._pending: dict[str, Future[Node]] = {}
        self._mute: set[str] = set()
        self._newest = UNKNOWN_EPOCH
        self._outdated = threading.Event()
        self._talks = {member.name: Talk() for member in settings.possible}

    @property
    def outdated(self) -> bool:
        """Whether somebody was promoted since the last look began."""
        return self._outdated.is_set()

    @property
    def parted(self) -> bool:
        """Whether a server has ended the session it was asked over; between two looks only."""
        return any(self._talks[one.name].stirs for one in self.instances if self._is_answered(one.name))

    def hurry(self) -> None:
        """Somebody was promoted: what is being answered now is older than that, so the look under way ends."""
        self._outdated.set()

    def look(self) -> tuple[Node, ...]:
        """One round, at most ROUND_S seconds long; an answer to an earlier round's question is none."""
        self._outdated.clear()
        asked = {}
        for member in self.instances:
            old = self._pending.get(member.name)
            if old is None or old.done():
                # One that did answer, only late, is waited for again.
                if old is not None and not old.result().error:
                    self._mute.discard(member.name)
                asked[member.name] = self._threads.submit(self._ask, member)
        self._pending.update(asked)
        began = time.monotonic()
        while not self._is_over(asked, time.monotonic() - began):
            waiting = [future for future in asked.values() if not future.done()]
            wait(waiting, timeout=SLICE_S, return_when=FIRST_COMPLETED)
        nodes = tuple(self._answer(asked.get(member.name), member.name) for member in self.instances)
        self._mute = {node.name for node in nodes if node.error}
        self._newest = max(self._newest, *(node.epoch for node in nodes))
        return nodes

    def _is_over(self, asked: Mapping[str, Future[Node]], elapsed_s: float) -> bool:
        """Whether all have answered that are worth waiting for.

        A pod that has vanished is not: its readers would wait until the end of the round. No server is, once a primary
        has answered whose epoch is new here: to wait for the dead one that it succeeds would cost clients a second,
        and a still newer one is seen by the next look.
        """
        silent = {n for n, future in asked.items() if not future.done() and not self._names.of(n).gone}
        known = [future.result() for future in asked.values() if future.done()]
        news = any(node.is_primary and node.epoch > self._newest > UNKNOWN_EPOCH for node in known)
        granted_s = MUTE_WAIT_S if silent <= self._mute else ROUND_S
        return not silent or news or self.outdated or elapsed_s >= granted_s

    def close(self) -> None:
        """Let go of the threads without waiting for them."""
        self._threads.shutdown(wait=False, cancel_futures=True)

    def _is_answered(self, name: str) -> bool:
        return name in self._pending and self._pending[name].done()

    def _answer(self, future: Future[Node] | None, name: str) -> Node:
        if future and future.done():
            return future.result()
        known = self._names.of(name)
        return Node(name, error=known.error if known.gone else "no answer in time", gone=known.gone)

    def _ask(self, member: Member) -> Node:
        known = self._names.of(member.name)
        if not known.address:
            # Its end has been seen: left open, it would call for one look after the other until the pod is back.
            self._talks[member.name].close()
            return Node(
                member.name, error=known.error or "its name is still being looked up", gone=known.gone
            )
        try:
            row = self._talks[member.name].ask(
                QUESTION % LAG_BYTES,
                within_s=NODE_S,
                host=member.host,
                hostaddr=known.address,
                **as_pool_agent(self._settings),
            )
        except Silence as error:
            refuses = TURNED_AWAY.search(str(error)) is not None
            return Node(member.name, error=str(error)[:200], gone=error.lost and not refuses, refuses=refuses)
        return replace(read_node(member.name, row), address=known.address)


class Probe:
    """`SELECT 1` through pgpool, again and again; readers only look at the last outcome."""

    def __init__(self, settings: Settings, period_s: float = PERIOD_S) -> None:
        self._settings = settings
        self._ok_at = float("-inf")
        self._answered_at = time.monotonic()
        self._last = "not asked yet"
        self._asking = Every("probe", period_s, self._ask)

    @property
    def silent_s(self) -> float:
        """Seconds since the last reply; a refusal for lack of children is one, a hang is none."""
        return time.monotonic() - self._answered_at

    @property
    def ready(self) -> bool:
        """Whether SQL through pgpool succeeded within FRESH_S seconds."""
        return time.monotonic() - self._ok_at < FRESH_S

    @property
    def last(self) -> str:
        """Outcome of the last question, for people."""
        return self._last

    def start(self) -> None:
        """Begin to ask, once per period."""
        self._asking.start()

    def stop(self) -> None:
        """Ask no more, and be not ready from now on."""
        self._asking.stop()
        self._ok_at = float("-inf")

    def _ask(self) -> None:
        try:
            ask(
                "SELECT 1",
                within_s=PROBE_S,
                host="127.0.0.1",
                port=self._settings.port,
                dbname="postgres",
                **twins.login(self._settings.secrets, "monitor"),
                application_name="pool-probe",
                sslmode="disable",
            )
        except Silence as error:
            if error.answered:
                self._answered_at = time.monotonic()
            # A server that knows the role and closes this database to it serves others all the same.
            if not LET_IN.search(str(error)):
                self._last = str(error)[:200]
                return
        self._ok_at = self._answered_at = time.monotonic()
        self._last = "ok"


@dataclass(frozen=True)
class Memory:
    """What earlier views told: since when pgpool has no primary, where each backend was when attached, the primary."""

    leaderless_since: float | None = None
    addresses: Mapping[str, str] = field(default_factory=dict)
    believed: str = ""


def recall(memory: Memory, view: View, now_at: Mapping[str, str], now: float) -> Memory:
    """The memory after this view; no view changes nothing. now_at: the addresses as they are, where known."""
    if view is None:
        return memory
    used, believed = [b.name for b in view if b.attached], view_primary(view)
    known = {name: memory.addresses.get(name) or now_at.get(name, "") for name in used}
    kept = {name: address for name, address in known.items() if address}
    if believed:
        return Memory(None, kept, believed.name)
    return Memory(now if memory.leaderless_since is None else memory.leaderless_since, kept)


class Observer:
    """Everything that is asked in a round. `facts` is called by one thread."""

    def __init__(self, settings: Settings, changed: Callable[[], None]) -> None:
        self._settings = settings
        self._places = settings.pgpool.num_init_children
        self._search_s = settings.pgpool.search_primary_timeout_s + SEARCH_EXTRA_S
        self.pcp = Pcp(settings)
        self.probe = Probe(settings)
        self._names = Names(
            settings.resized(MOST_MEMBERS).instances,
            changed,
            Hosts(settings.hosts_file),
            is_expected=lambda one: one in self._settings.instances,
            settings=settings,
        )
        self._servers = Servers(settings, self._names)
        self._stuck = StuckSessions(settings.port)
        self._memory = Memory()
        self._last: View = None

    def start(self) -> PoolFacts:
        """Look names up and ask the servers, before pgpool runs."""
        self._names.start()
        return PoolFacts(None, self._servers.look(), members=len(self._settings.members))

    def resize(self, settings: Settings) -> None:
        """Ask the instances of these settings from now on."""
        self._settings, self._servers.instances = settings, settings.instances
        self.pcp.backends = len(settings.instances)

    def stop(self) -> None:
        """Be not ready and ask nobody any more."""
        self.probe.stop()
        self._names.stop()
        self._servers.close()

    @property
    def parted(self) -> bool:
        """Whether a server has ended its session since the last look."""
        return self._servers.parted

    def hurry(self) -> None:
        """Somebody was promoted: end the look under way, for the next one, which asks the servers only."""
        self._servers.hurry()

    def forget(self) -> None:
        """A new pgpool begins: it knows neither the old addresses nor how long it has been searching."""
        self._memory, self._last = Memory(), None

    def facts(self, held: tuple[str, ...], children: list[int], renewing: bool = False) -> PoolFacts:
        """One round of questions.

        held: servers that the health check may not detach now. children: pgpool's. renewing: its password is changing.
        """
        # The view first: the servers' answers may be newer than the view, never older, or a promotion between the two
        # would make the new primary look like the stale one. So when a promotion was told of, the last view does:
        # pgpool may need a second for a new one in a failover.
        recalled = self._last is not None and self._servers.outdated
        if not recalled:
            self._last = self._view()
        view = self._last
        now, now_at = (
            time.monotonic(),
            {m.name: self._names.of(m.name).address for m in self._settings.instances},
        )
        self._memory = recall(self._memory, view, now_at, now)
        since, addresses = self._memory.leaderless_since, self._memory.addresses
        silent_s = self.probe.silent_s
        return PoolFacts(
            view,
            self._servers.look(),
            silent_s,
            searching=since is None or now - since < self._search_s,
            doubt=self._names.doubt,
            held=held,
            moved=tuple(n for n, old in addresses.items() if now_at[n] and now_at[n] != old),
            stuck=self._stuck.look(children, now, ipv4=any("." in one for one in now_at.values())),
            recalled=recalled,
            full=silent_s > QUIET_S and is_full(read_children(children), self._places),
            believed=self._memory.believed,
            renewing=renewing,
            members=len(self._settings.members),
        )

    def _view(self) -> View:
        try:
            return self.pcp.view()
        except PcpError as error:
            if self._last is not None:
                log.warning("no view: %s", error)
            return None
