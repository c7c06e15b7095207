"""Print the report of `ha status` as a table of instances, with lines for everything else."""

from __future__ import annotations

import time

from rich.console import Console
from rich.table import Table

from ha.backup.report import line as backup_line
from ha.backup.report import volume_line
from ha.commands.image_age import image_lines
from ha.commands.status_report import Report, free_space
from ha.postgres.growth import report as growth
from ha.site import report as site
from ha.status.client_access import connections_line
from ha.status.model import InstanceStatus, PoolerStatus, Replica

__all__ = ["render"]


def render(report: Report, cluster: str, console: Console) -> None:
    """Print the table of instances, one line for each pooler pod, and the problems and warnings."""
    instances = report.instances
    primaries = [instance for instance in instances if instance.is_primary]
    title = f"{cluster} (PostgreSQL {primaries[0].major})" if primaries else cluster
    table = Table("Instance", "Role", "State", "TL", "LSN", "Lag", "Sync", "Upstream", "Free", title=title)
    replicas = {replica.name: replica for primary in primaries for replica in primary.replicas}
    for instance in instances:
        table.add_row(*_row(instance, replicas.get(instance.name)))
    console.print(table)
    for pooler in report.poolers:
        console.print(_pooler_line(pooler), highlight=False, markup=False)
    for image in image_lines([*instances, *report.poolers]):
        console.print(image, highlight=False, markup=False, soft_wrap=True)
    lines = (
        connections_line(instances),
        backup_line(report.nodes, time.time()),
        volume_line(report.backup),
        site.line(report.nodes),
        growth.line(growth.reports_of(report.nodes)),
        *(instance.not_backed_up for instance in instances),
    )
    for line in filter(None, lines):
        console.print(line, highlight=False, markup=False)
    for message in report.complete(report.why):
        # A message may contain a command, which line breaks would ruin.
        console.print(f"✗ {message}", style="red", highlight=False, markup=False, soft_wrap=True)
    for message in report.complete(warning for warning in report.warnings if warning not in report.why):
        console.print(f"! {message}", style="yellow", highlight=False, markup=False, soft_wrap=True)
    if report.healthy and report.is_standby_site:
        console.print("✓ healthy: all voting instances replay the archive", style="green")
    elif report.healthy:
        counted = f"{len(instances)} instances on one timeline" if len(instances) > 1 else "one instance"
        console.print(f"✓ healthy: {counted}, all poolers agree on the primary", style="green")


def _row(instance: InstanceStatus, replica: Replica | None) -> list[str]:
    if instance.error:
        return [instance.name, "?", f"[red]{instance.error}[/]", "", "", "", "", "", ""]
    state, sync = instance.state, ""
    if instance.role == "standby":
        state += ", streaming" if instance.streaming else ", not streaming"
        sync = replica.sync_state if replica else instance.sync_state or ""
    lag = replica.lag_bytes if replica else instance.lag_bytes
    return [
        instance.name,
        "[bold green]primary[/]" if instance.is_primary else instance.role,
        state,
        str(instance.timeline or ""),
        instance.lsn,
        "" if lag is None or instance.is_primary else f"{lag} B",
        sync,
        instance.upstream,
        free_space(instance),
    ]


def _pooler_line(pooler: PoolerStatus) -> str:
    if pooler.error:
        return f"pooler {pooler.name}: unreachable, {pooler.error}"
    parts = [f"primary {pooler.primary or 'none'}"]
    if crowd := pooler.crowd:
        parts.append(f"{crowd.clients} of {crowd.places} clients")
    backends = (f"{backend.name} {backend.status} as {backend.role}" for backend in pooler.backends)
    parts.append(", ".join(backends) or "no backends")
    if pooler.names_in_doubt:
        # An occasional failed DNS lookup is not a problem in itself, but a lasting one explains other problems.
        parts.append("cannot resolve the instances' names")
    if last := pooler.last_action:
        parts.append(f"last {last.action} {last.node}".rstrip() + f" at {last.at}")
    return f"pooler {pooler.name}: {'; '.join(parts)}"
