"""The lines that synth prints about PostgreSQL and the poolers: what it derived, and what will not work as written."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from kube_flask.synth.settings import (
    Resources,
    Settings,
    derive,
    derived_parameters,
    parameters,
    pg_hba,
    sizing,
)
from kube_flask.synth.settings.quantity import memory_mb
from kube_flask.synth.settings.sources import SourcedValue
from kube_flask.synth.settings.warnings.parameters import parameter_warnings

__all__ = ["sizing_notes"]

NO_FAILOVER = (
    "postgres.nodes is 1, so there is no failover: every restart is downtime, and only a backup survives the loss of "
    "the volume; use 3 in production"
)
DEFAULT_RESERVED = 20
"""The agents' default of reserved_connections."""


def sizing_notes(settings: Settings, given: Mapping[str, SourcedValue]) -> list[str]:
    """Return one-line messages about valid settings. The defaults and the presets have none."""
    return [
        *([NO_FAILOVER] if settings.postgres.nodes == 1 else []),
        *_derived(settings),
        *(
            note
            for part, resources in _instances(settings).items()
            for note in _memory(settings, part, resources)
        ),
        *_connections(settings, given),
        *_node_local(settings),
        *parameter_warnings(settings),
        *_rules(settings),
    ]


def _instances(settings: Settings) -> dict[str, Resources]:
    """Return the resources of the voting instances, and those of the read replicas if they differ."""
    voting, readers = settings.postgres.resources, settings.readers.resources
    return {"postgres": voting} | (
        {"readers": readers} if settings.postgres.readers and readers != voting else {}
    )


def _derived(settings: Settings) -> list[str]:
    groups = {
        f"{part}.resources (cpu {one.cpu}, memory {one.memory})": derived_parameters.of_pod(settings, one)
        for part, one in _instances(settings).items()
    }
    groups[f"storage.size ({settings.storage.size})"] = derived_parameters.of_volume(settings)
    explicit = parameters.normalized(settings.postgres.parameters)
    return [
        f"derived from {source}: {', '.join(shown)}"
        for source, values in groups.items()
        if (shown := [f"{name} = {value}" for name, value in values.items() if name not in explicit])
    ]


def _memory(settings: Settings, part: str, resources: Resources) -> Iterator[str]:
    request, buffers = memory_mb(resources.memory), settings.postgres.shared_buffers_mb
    if buffers >= request:
        yield (
            f"{part}.resources.memory is {resources.memory}, but shared_buffers alone uses {buffers} MB, so the pod "
            f"is evicted if its node is short of memory; raise {part}.resources.memory, usually to {4 * buffers}Mi"
        )
    elif memory_mb(resources.memory_limit) > 2 * max(request, sizing.SMALL_MB):
        yield (
            f"parameters follow the request {part}.resources.memory ({resources.memory}), not memory_limit "
            f"({resources.memory_limit}); raise the request to use that memory"
        )


def _connections(settings: Settings, given: Mapping[str, SourcedValue]) -> Iterator[str]:
    pool, limit, children = settings.pgpool, settings.connection_limit, settings.num_init_children
    is_lowered = children < settings.wanted_children
    if is_lowered:
        rate = derive.clients_per_s(children, settings.timing.gap_bound_s, pool.balanced_replicas)
        yield (
            f"with max_connections {limit}, each pooler pod accepts {children} clients at port 5432 instead of "
            f"{settings.wanted_children}, enough for pgpool.clients_per_s: {rate}; a database that has run with a "
            "higher max_connections keeps that value, and only its poolers shrink"
        )
    # The exporter does not use PgBouncer.
    databases = len(settings.all_databases) - len(settings.monitoring.databases)
    sessions = pool.replicas * databases * pool.pooled_sessions
    if (is_lowered or "pgpool.pooled_sessions" in given) and sessions > limit - derive.RESERVE:
        yield (
            f"full PgBouncer pools need {sessions} connections ({pool.replicas} pods x {databases} databases x "
            f"{pool.pooled_sessions}), but max_connections is {limit}; databases that are busy at once get fewer "
            "than pgpool.pooled_sessions"
        )
    reserved = parameters.integer_value(
        settings.postgres.parameters, "reserved_connections", DEFAULT_RESERVED
    )
    if reserved < DEFAULT_RESERVED:
        yield (
            f"reserved_connections is {reserved}, but the promotion of a standby that clients have filled needs the "
            f"default of {DEFAULT_RESERVED}; remove it from postgres.parameters"
        )
    for name, role in settings.roles.items():
        if role.connections > limit:
            yield f"roles.{name}.connections is {role.connections}, but max_connections is {limit}; lower it"


def _node_local(settings: Settings) -> Iterator[str]:
    if settings.pgpool.node_local and settings.tls.secret:
        yield (
            f"pgpool.node_local does not cover the host {settings.named('pgpool')}; the certificate in tls.secret must "
            f"include {settings.host('pgpool-rw')}, and applications must use that name"
        )


def _rules(settings: Settings) -> Iterator[str]:
    rules = [pg_hba.parse(text) for text in settings.postgres.pg_hba]
    if any(rule.address != pg_hba.ALL for rule in rules):
        yield (
            "postgres.pg_hba: a client of pgpool or PgBouncer has the pooler pod's address, so an address range admits "
            "all of their clients or none; to limit who reaches the poolers, use network.clients"
        )
    if settings.tls.mode != "require" and any(rule.type != "host" for rule in rules):
        yield (
            f"postgres.pg_hba: with tls.mode: {settings.tls.mode}, every client of pgpool or PgBouncer counts as "
            "connected with TLS; to make clients use TLS, set tls.mode: require"
        )
    known = {
        "role": {pg_hba.ALL, "postgres", *(one.name for one in settings.logins)},
        "database": {pg_hba.ALL, pg_hba.REPLICATION, "postgres", *settings.all_databases},
    }
    named = {
        "role": {one.removeprefix("+") for rule in rules for one in rule.users if not one.startswith("+pg_")},
        "database": {one for rule in rules for one in rule.databases},
    }
    for kind, names in named.items():
        if unknown := sorted(names - known[kind]):
            yield (
                f"postgres.pg_hba names a {kind} that the settings do not declare: {', '.join(unknown)}; "
                "check the spelling, unless you create it with SQL"
            )
