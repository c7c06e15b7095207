"""Say in the commands' output what follows from an installation being a copy, or possibly one."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

from prometheus_client import Metric
from prometheus_client.core import GaugeMetricFamily

from ha.backup.catalog import Stanza
from ha.backup.identity.copy_or_replacement import Installation, Standing
from ha.net.http import PREFIX

__all__ = ["identity_family", "installation_warnings", "why_not_deletable"]

AgentStatus = Mapping[str, Any]
DECIDE = "Set restore.purpose to replacement if that one is gone for good, or else to copy"


def _of_primary(nodes: Iterable[AgentStatus]) -> Mapping[str, Any]:
    """Return the identity in the primary's status, or nothing without a primary."""
    return next((node.get("installation") or {} for node in nodes if node.get("role") == "primary"), {})


def installation_warnings(nodes: Iterable[AgentStatus]) -> list[str]:
    """Return a warning if the installation leaves something undone, or may be in the way of another one."""
    if not (reported := _of_primary(nodes)):
        return []
    me, runs_jobs = Installation.from_json(reported), reported["runs_jobs"]
    source = me.source or "another installation"
    jobs = "" if runs_jobs else ", and runs no subscription or pg_cron job"
    if me.standing is Standing.MOVED:
        where = (
            f"come from {source} in another Kubernetes cluster"
            if me.source
            else "do not name their installation"
        )
        return [
            f"the volumes {where}, which may still run. So this installation takes no site's place{jobs}. {DECIDE}"
        ]
    if me.standing is Standing.UNDECIDED:
        return [
            f"the data comes from {source}, which may still run. So this installation takes no part in `site`, "
            f"copies no Secret{jobs}. {DECIDE}"
        ]
    if me.standing is Standing.COPY and not runs_jobs:
        return [
            f"this is a copy of {source}: it runs no subscription or pg_cron job without restore.run_jobs"
        ]
    if me.is_inert and not reported["asks_for_jobs"]:
        return [
            f"this is a copy of {source}: delete its PostgreSQL pods to stop its subscriptions and pg_cron jobs"
        ]
    return []


def identity_family(me: Installation, purpose: str) -> Metric:
    """Return the metric of an installation that is, or may be, a copy although `restore.purpose` does not say so."""
    family = GaugeMetricFamily(
        f"{PREFIX}identity_unconfirmed", "1 while restore.purpose should be set.", labels=["standing"]
    )
    if not purpose and (me.is_inert or me.is_moved):
        family.add_metric([me.standing.value], 1)
    return family


def why_not_deletable(nodes: Iterable[AgentStatus], stanza: Stanza) -> str | None:
    """Return why this installation must not delete a lineage: a copy deletes only those that it has written."""
    if not (reported := _of_primary(nodes)):
        return None
    me = Installation.from_json(reported)
    if (me.is_inert or me.is_moved) and not (stanza.owner and stanza.owner.id == me.id):
        return f"it belongs to {stanza.installation or 'another installation'}, and this one may be a copy"
    return None
