"""Find the values of postgresql-ha: at the top, or under its name or alias in the values of a parent chart."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import Any

from kube_flask.commands.import_.values import at, child, is_on, mapping, merged, parents
from kube_flask.synth.settings.hints import SUBCHART
from kube_flask.synth.settings.sources import UsageError

__all__ = ["TOP", "find_key", "values_at"]

TOP = "."
"""The value of `--key` that selects the whole file."""
DISTINCTIVE = re.compile(
    r"pgpool\.([a-z]+[A-Z]\w*|image|resources|tls)|(postgresql|pgpool)Image\.\w+|witness\.create"
    r"|postgresql\.(repmgr[A-Z]\w*|replicaCount|syncReplication|usePgRewind|pgHbaTrustAll|postgresPassword)"
)
"""Keys that set the chart apart from Bitnami's postgresql chart, and from an application's own database values."""
TOP_LEVEL = re.compile(
    r"global|postgresql|persistence|service|serviceAccount|metrics|volumePermissions|backup|ldap|rbac|networkPolicy"
    r"|(fulln|n)ameOverride|namespaceOverride|common(Labels|Annotations)|clusterDomain|extraDeploy"
)


def find_key(values: Mapping[Any, Any]) -> str | None:
    """Return the dotted key of the chart's values, which is empty at the top; None if there are none.

    Raises UsageError if the chart is disabled, or is there more than once.
    """
    found = list(_subcharts(values, ""))
    enabled = [key for key in found if _is_enabled(values, key)]
    if len(enabled) > 1:
        raise UsageError(f"postgresql-ha has values under {' and '.join(enabled)}; choose one with --key")
    if enabled:
        return enabled[0]
    if found:
        raise UsageError(
            f"postgresql-ha is disabled under {found[0]}; add the values file that enables it, or pass --key {found[0]}"
        )
    has_only_its_keys = all(TOP_LEVEL.fullmatch(str(name)) for name in values)
    is_plain_chart = any(at(values, f"postgresql.{name}") for name in ("auth", "primary", "architecture"))
    return "" if _is_distinctive(values) or (values and has_only_its_keys and not is_plain_chart) else None


def values_at(values: Mapping[Any, Any], key: str) -> dict[Any, Any]:
    """Return the values that the chart sees. Helm passes each parent's `global` down, and the outermost wins."""
    around = [*parents(key), ""]
    shared = merged(*(mapping(at(values, child(one, "global"))) for one in around))
    return merged(mapping(at(values, key)), {"global": shared} if shared else {})


def _subcharts(values: Mapping[Any, Any], key: str) -> Iterator[str]:
    for name, inner in values.items():
        is_own_group = name in ("postgresql", "pgpool") and _is_distinctive(values)
        if name == "global" or is_own_group or not isinstance(inner, Mapping):
            continue
        # A chart that only wraps postgresql-ha often has the same name.
        deeper = list(_subcharts(inner, child(key, name)))
        is_chart = SUBCHART.fullmatch(str(name)) or _is_distinctive(inner)
        yield from deeper or ([child(key, name)] if is_chart else [])


def _is_distinctive(values: Mapping[Any, Any]) -> bool:
    names = (f"{name}.{inner}" for name, one in values.items() for inner in mapping(one))
    return any(DISTINCTIVE.fullmatch(name) for name in names)


def _is_enabled(values: Mapping[Any, Any], key: str) -> bool:
    switches = (at(values, f"{one}.enabled") for one in parents(key))
    return all(one is None or is_on(one) for one in switches)
