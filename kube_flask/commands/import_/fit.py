"""Make a draft valid: size its connections and memory, and leave out what synth refuses."""

from __future__ import annotations

from dataclasses import replace

from kube_flask.commands.import_.draft import Draft
from kube_flask.commands.import_.values import at, merged, nested, text
from kube_flask.synth.settings import Pgpool, Settings, derive
from kube_flask.synth.settings.load import first_error, from_mapping
from kube_flask.synth.settings.quantity import QUANTITY, memory_mb
from kube_flask.synth.settings.sources import InvalidSetting

__all__ = ["fit", "leave_out"]

MAX_CONNECTIONS = "postgres.parameters.max_connections"
LIMITS = {part: f"{part}.resources.memory_limit" for part in ("postgres", "pgpool")}
AMPLE = "1Pi"
SMALL_MB, DEFAULT_SHARED_BUFFERS_MB = 2048, 128
"""With less memory than this, an instance keeps PostgreSQL's default `shared_buffers`, as it did in the chart."""


def fit(draft: Draft) -> None:
    """Change the draft until its settings are valid. Raises UsageError if an error comes from none of its settings."""
    _connections(draft)
    _shared_buffers(draft)
    # Memory limits are raised once everything that needs memory is known.
    ample = merged(*(nested(name, AMPLE) for name in LIMITS.values()))
    while error := first_error(merged(draft.settings(), ample)):
        leave_out(draft, error)
    _memory_limits(draft, from_mapping(merged(draft.settings(), ample), lambda line: None))
    while error := first_error(draft.settings()):
        leave_out(draft, error)


def leave_out(draft: Draft, error: InvalidSetting) -> None:
    """Remove the settings that an error is about. Raises the error if the draft has none of them."""
    names = {name: name.replace('"', "") for name in draft.entries}
    within = [name for name, plain in names.items() if f"{plain}.".startswith(f"{error.setting}.")]
    around = [name for name, plain in names.items() if error.setting.startswith(f"{plain}.")]
    group = [name for name, plain in names.items() if plain.startswith(f"{error.setting.split('.')[0]}.")]
    if not (causes := within or around[-1:] or group):
        raise error
    for name in causes:
        draft.refuse(name, f"{error.setting} {error.why}")


def _connections(draft: Draft) -> None:
    """Let each pooler pod accept at least as many clients as one of the chart's did."""
    key, children = draft.number("pgpool.numInitChildren")
    nodes, pools = draft.value("postgres.nodes", 3), draft.value("pgpool.replicas", Pgpool.replicas)
    given, is_set = draft.entries.get(MAX_CONNECTIONS), bool(at(draft.release.values, key))
    limit = text(draft.value(LIMITS["postgres"]))
    is_tight = QUANTITY.fullmatch(limit) and memory_mb(limit) < Settings().postgres_memory_mb
    if not children or not (given or is_set or is_tight):
        return
    gap = Settings().timing.gap_bound_s
    if children > derive.num_init_children(Pgpool.clients_per_s, gap, pools):
        rate = derive.clients_per_s(children, gap, pools) + 1
        draft.set("pgpool.clients_per_s", rate, key, why=f"for {children} clients of each pooler pod")
    # `children_within` allows for five instances, and rounds down.
    need = derive.max_connections(max(nodes, 5), pools, children) + 10
    if given and isinstance(given.value, int) and given.value >= need:
        draft.entries[MAX_CONNECTIONS] = replace(given, keys=(*given.keys, *[key] * is_set))
    else:
        why = f"for {children} clients of each pooler pod, also during a rollout"
        draft.set(MAX_CONNECTIONS, need, *(given.keys if given else ()), key, why=why)


def _shared_buffers(draft: Draft) -> None:
    name = "postgres.resources.memory"
    memory = text(draft.value(name))
    if (
        QUANTITY.fullmatch(memory)
        and memory_mb(memory) < SMALL_MB
        and not draft.value("postgres.shared_buffers_mb")
    ):
        why = "PostgreSQL's default, which the chart used"
        draft.set("postgres.shared_buffers_mb", DEFAULT_SHARED_BUFFERS_MB, *draft.entries[name].keys, why=why)


def _memory_limits(draft: Draft, settings: Settings) -> None:
    needs = {
        "postgres": settings.postgres_memory_mb,
        "pgpool": derive.pgpool_memory_mb(settings.num_init_children)
        + derive.pooled_memory_mb(Pgpool.pooled_clients),
    }
    for part, name in LIMITS.items():
        given = draft.entries.get(name)
        limit = given.value if given else getattr(Settings(), part).resources.memory_limit
        if given and not QUANTITY.fullmatch(limit):
            draft.refuse(name, f"{name} is not a quantity such as 512Mi")
            given, limit = None, getattr(Settings(), part).resources.memory_limit
        need = max(needs[part], memory_mb(getattr(settings, part).resources.memory))
        if memory_mb(limit) < (need if given else needs[part]):
            why = f"raised from {limit}, so that it covers all connections at once"
            draft.set(name, f"{-(-need // 64) * 64}Mi", *(given.keys if given else ()), why=why)
