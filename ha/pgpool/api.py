"""The pooler agent's HTTP routes: kubelet probes, status, metrics, and PgBouncer's pause and RECONNECT.

A round is one pass of the agent's loop, which queries the PostgreSQL instances and corrects pgpool's routing.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from dataclasses import asdict
from itertools import chain
from typing import Any

from prometheus_client import Metric
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily

from ha.base.process import CommandFailed
from ha.base.terminations import termination_families
from ha.net.certificate_reload import expiry
from ha.net.http import PREFIX, Answer, Route, metrics_text, registry
from ha.net.services import ready_poolers
from ha.pgpool.children import Usage
from ha.pgpool.pgbouncer_control import PooledPort
from ha.pgpool.pooler_state import Pool
from ha.pgpool.recycling import Recycler
from ha.pgpool.serving import PoolerChecks
from ha.pgpool.status import PoolFacts, view_primary
from ha.postgres.monitoring.serving import ANSWER_S, SCRAPE_S, serving_family
from ha.postgres.sessions.sql import QueryFailed

__all__ = ["families", "reconnect_route", "routes"]

STUCK_S = 30.0
"""The liveness probe fails if the loop has been stuck for this long.

The slowest normal round is shorter: 2 s for pgpool's control port, 1.2 s for the instances, 4 s for a restart and 2 s
for an action.
"""
POOL = f"{PREFIX}pool_"


def routes(pool: Pool, token: str | Callable[[str], bool], recycler: Recycler | None = None) -> list[Route]:
    """Return the agent's routes. token: the read-only API token, which is the only token that pooler pods have."""
    probe, checks = pool.observer.probe, PoolerChecks(pool)
    shown = registry(
        lambda: chain(
            families(pool.facts, pool.agreed_s, probe.ready, pool.taken, pool.usage),
            _pooled_families(pool.pooled) if pool.pooled else (),
            _serving_families(pool, checks),
            expiry(pool.settings.run),
            termination_families(),
        )
    )

    def live(_: Any) -> Answer:
        """Report whether the agent's loop is running, regardless of PostgreSQL and pgpool."""
        age = pool.heart.age_s
        return Answer(200 if age < STUCK_S else 503, f"the agent's loop last ran {age:.1f} s ago")

    def ready(_: Any) -> Answer:
        """Report whether SQL through pgpool worked recently, or PgBouncer's clients are in a long hold."""
        if pool.pooled and pool.pooled.is_in_long_hold and not probe.is_stopped:
            return Answer(200, "PgBouncer holds its clients during a major upgrade or a move's pause")
        return Answer(200 if probe.ready else 503, f"SELECT 1 through pgpool: {probe.last}")

    def serving(_: Any) -> Answer:
        """Log in at both ports, as a new client would."""
        return Answer(200, {name: asdict(one) for name, one in checks.verdicts(ANSWER_S).items() if one})

    return [
        Route("GET", "/livez", live),
        Route("GET", "/readyz", ready),
        Route("GET", "/status", lambda _: Answer(200, pool.status()), token),
        Route("GET", "/serving", serving, token),
        Route("GET", "/metrics", lambda _: metrics_text(shown), token),
        *(_pooled_routes(pool.pooled, token) if pool.pooled else ()),
        *([reconnect_route(recycler, token)] if recycler else ()),
    ]


def reconnect_route(recycler: Recycler, token: str | Callable[[str], bool]) -> Route:
    """Return the route that `ha reconnect` calls. The read token suffices, because no transaction is aborted."""

    def reconnect(body: Any) -> Answer:
        if not isinstance(body, dict) or not isinstance(body.get("database"), str | None):
            return Answer(400, 'the body must be {"database": NAME}, or {} for all databases')
        try:
            return Answer(200, {"recycled": recycler.request(body.get("database"))})
        except QueryFailed as error:
            return Answer(503, str(error))

    return Route("POST", "/reconnect", reconnect, token)


def _pooled_routes(pooled: PooledPort, token: str | Callable[[str], bool]) -> list[Route]:
    """Return the routes that the primary calls before a switchover (ha/failover/pause_pgbouncer.py)."""

    def busy(_: Any) -> Answer:
        """List the PostgreSQL backend pids whose transactions a switchover waits for."""
        try:
            return Answer(200, {"busy": pooled.busy_pids()})
        except QueryFailed as error:
            return Answer(503, str(error))

    def hold(_: Any) -> Answer:
        """Pause or resume PgBouncer and pgpool's sessions, as the primary's agent requests."""
        try:
            return Answer(200, {"drained": pooled.hold()})
        except (OSError, ValueError, CommandFailed) as error:
            return Answer(503, str(error))

    return [Route("GET", "/pooled", busy, token), Route("POST", "/hold", hold, token)]


def _serving_families(pool: Pool, checks: PoolerChecks) -> Iterator[Metric]:
    yield serving_family(checks.verdicts(SCRAPE_S))
    if (ready := ready_poolers(pool.settings)) is not None:
        yield GaugeMetricFamily(f"{POOL}endpoints", "Ready pods behind the read-write Service.", value=ready)


def _pooled_families(pooled: PooledPort) -> Iterator[Metric]:
    name = f"{POOL}pooled_"
    yield GaugeMetricFamily(f"{name}held", "Whether PgBouncer holds new transactions.", value=pooled.is_held)
    yield CounterMetricFamily(f"{name}held_seconds", "Time that PgBouncer was paused.", value=pooled.held_s)
    yield CounterMetricFamily(
        f"{name}cut_off", "Clients closed after a primary change.", value=pooled.cut_off
    )
    yield GaugeMetricFamily(f"{name}places", "PgBouncer's client limit.", value=pooled.pgbouncer.client_limit)
    try:
        clients, waiting = pooled.count()
    except QueryFailed:
        return
    yield GaugeMetricFamily(f"{name}clients", "Clients connected to PgBouncer.", value=clients)
    yield GaugeMetricFamily(
        f"{name}waiting", "PgBouncer clients waiting for a server connection.", value=waiting
    )


def families(
    facts: PoolFacts, agreed_s: float, ready: bool, actions: Mapping[tuple[int, str], int], usage: Usage
) -> Iterator[Metric]:
    """Yield the metrics of one scrape.

    agreed_s: seconds since pgpool last had the right primary. actions: how often each (rule, action) was taken.
    """
    believed, truth = view_primary(facts.view or ()), facts.truth
    yield GaugeMetricFamily(f"{POOL}agree", "Whether pgpool has the right primary.", value=facts.agrees)
    yield GaugeMetricFamily(
        f"{POOL}agreement_age_seconds", "Time since pgpool last had the right primary.", value=agreed_s
    )
    yield GaugeMetricFamily(f"{POOL}ready", "Whether SQL through pgpool worked recently.", value=ready)
    yield GaugeMetricFamily(f"{POOL}names_in_doubt", "Whether DNS lookups are failing.", value=facts.doubt)
    yield from _usage(usage)
    yield _marks(
        "view_primary",
        "1 for the instance to which pgpool sends writes.",
        facts,
        believed.name if believed else "",
    )
    yield _marks(
        "truth_primary", "1 for the primary of the newest epoch.", facts, truth.name if truth else ""
    )
    epoch = GaugeMetricFamily(f"{POOL}epoch", "The election epoch of each instance.", labels=["node"])
    for node in facts.nodes:
        if not node.error:
            epoch.add_metric([node.name], node.epoch)
    yield epoch
    attached = GaugeMetricFamily(f"{POOL}attached", "Whether pgpool uses this instance.", labels=["node"])
    for backend in facts.view or ():
        attached.add_metric([backend.name], backend.attached)
    yield attached
    taken = CounterMetricFamily(f"{POOL}actions", "Actions taken, by rule.", labels=["rule", "action"])
    for (rule, action), count in sorted(actions.items()):
        taken.add_metric([str(rule), action], count)
    yield taken


def _usage(usage: Usage) -> Iterator[Metric]:
    yield GaugeMetricFamily(f"{POOL}clients", "Clients that have logged in.", value=usage.clients)
    yield GaugeMetricFamily(f"{POOL}places", "Client connection slots of this pgpool.", value=usage.places)
    yield GaugeMetricFamily(
        f"{POOL}queued", "Connections that pgpool has not accepted yet.", value=usage.queued
    )
    yield GaugeMetricFamily(
        f"{POOL}server_sessions", "pgpool's connections to all instances.", value=usage.server_sessions
    )
    yield CounterMetricFamily(
        f"{POOL}refused", "Clients refused for lack of a connection slot.", value=usage.refused
    )


def _marks(name: str, metrics_text: str, facts: PoolFacts, marked: str) -> Metric:
    family = GaugeMetricFamily(f"{POOL}{name}", metrics_text, labels=["node"])
    for node in facts.nodes:
        family.add_metric([node.name], node.name == marked)
    return family
