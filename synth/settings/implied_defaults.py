"""Defaults that depend on the values of other settings."""

from __future__ import annotations

from collections.abc import Mapping

from kube_flask.synth.settings import Settings
from kube_flask.synth.settings.quantity import QUANTITY, memory_bytes, memory_mb
from kube_flask.synth.settings.sources import OTHER_NAMESPACE, PRESET, PROFILE, SourcedValue
from kube_flask.synth.settings.timing import PROFILES

__all__ = ["with_implied_defaults"]

SINGLE_INSTANCE = {
    "pgpool.replicas": 1,
    "todo.replicas": 1,
    "postgres.resources.cpu": "150m",
    "pgpool.resources.cpu": "50m",
    "todo.resources.cpu": "50m",
}
"""With the backup repository's pod, these request about 0.3 of a core."""


def with_implied_defaults(given: Mapping[str, SourcedValue]) -> dict[str, SourcedValue]:
    """Return the given values, by dotted name, together with the defaults that follow from them."""
    defaults = _timing_of_profile(given) | _free_node_port(given) | _shared_buffers_from_memory(given)
    defaults |= _pooler_on_each_node(given)
    return _raise_memory_limits(_inherit_for_readers({**defaults, **given, **_single_instance(given)}))


def _single_instance(given: Mapping[str, SourcedValue]) -> dict[str, SourcedValue]:
    """Return the sizes for one instance. They override a preset's, except the requests that Autopilot requires."""
    nodes = given.get("postgres.nodes")
    if nodes is None or nodes.value != 1:
        return {}
    own = {
        name
        for name, one in given.items()
        if not one.source.startswith(PRESET) or (one.source == f"{PRESET}autopilot" and name.endswith(".cpu"))
    }
    return {
        name: SourcedValue(value, nodes.source) for name, value in SINGLE_INSTANCE.items() if name not in own
    }


def _pooler_on_each_node(given: Mapping[str, SourcedValue]) -> dict[str, SourcedValue]:
    """Give node-local poolers one pod for each voting instance, because the cluster has at least that many nodes."""
    local, nodes = given.get("pgpool.node_local"), given.get("postgres.nodes")
    if local is None or local.value is not True:
        return {}
    pods = given.get("pgpool.replicas") or SourcedValue(5 if nodes and nodes.value == 5 else 3, local.source)
    found = {"pgpool.replicas": pods}
    has_memory = any(
        name.startswith(("postgres.resources.memory", "readers.resources.memory")) for name in given
    )
    if isinstance(pods.value, int) and 3 < pods.value <= 10 and not has_memory:
        # The default limit covers the connections of three pods, and those of each further one need 512 MiB.
        limit_mb = memory_mb(Settings().postgres.resources.memory_limit) + 512 * (pods.value - 3)
        found["postgres.resources.memory_limit"] = SourcedValue(f"{limit_mb}Mi", local.source)
    return found


def _timing_of_profile(given: Mapping[str, SourcedValue]) -> dict[str, SourcedValue]:
    """Return the timeouts of the chosen timing profile."""
    profile = given.get("timing.profile")
    values = PROFILES.get(profile.value, {}) if profile and isinstance(profile.value, str) else {}
    return {f"timing.{name}": SourcedValue(value, PROFILE) for name, value in values.items()}


def _free_node_port(given: Mapping[str, SourcedValue]) -> dict[str, SourcedValue]:
    """Let Kubernetes choose the demo application's NodePort, unless this is the default deployment.

    A NodePort is cluster-wide, and the default deployment may be using the default port. An existing Service keeps the
    port that it has.
    """
    is_default = all(
        given[one].value == getattr(Settings, one) for one in ("namespace", "name") if one in given
    )
    return {} if is_default else {"todo.node_port": SourcedValue(0, OTHER_NAMESPACE)}


def _shared_buffers_from_memory(given: Mapping[str, SourcedValue]) -> dict[str, SourcedValue]:
    """Derive shared_buffers if the user chose the memory, but left shared_buffers to the default or the preset."""
    own = {name: one for name, one in given.items() if not one.source.startswith(PRESET)}
    memory = own.get("postgres.resources.memory") or own.get("readers.resources.memory")
    if memory is None or "postgres.shared_buffers_mb" in own:
        return {}
    return {"postgres.derive_shared_buffers": SourcedValue(True, memory.source)}


def _inherit_for_readers(given: Mapping[str, SourcedValue]) -> dict[str, SourcedValue]:
    """Let read replicas inherit the `resources` and `pods` settings of `postgres` unless they have their own."""
    inherited = {
        name.replace("postgres", "readers", 1): one
        for name, one in given.items()
        if "postgres.readers" in given and name.startswith(("postgres.resources.", "postgres.pods."))
    }
    return {**inherited, **given}


def _raise_memory_limits(given: Mapping[str, SourcedValue]) -> dict[str, SourcedValue]:
    """Raise a default memory limit that is below the memory requested."""
    found = dict(given)
    for part in ("postgres", "readers", "pgpool", "todo"):
        memory, limit = (given.get(f"{part}.resources.{one}") for one in ("memory", "memory_limit"))
        if memory and (limit is None or limit.source.startswith(PRESET)):
            default_limit = limit.value if limit else getattr(Settings(), part).resources.memory_limit
            if QUANTITY.fullmatch(str(memory.value)):
                raised = max(str(memory.value), default_limit, key=memory_bytes)
                found[f"{part}.resources.memory_limit"] = SourcedValue(raised, memory.source)
    return found
