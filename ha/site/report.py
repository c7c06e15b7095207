"""Describe a site from its agents' statuses, for `ha status`, `ha site` and Prometheus."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any

from prometheus_client import Metric
from prometheus_client.core import GaugeMetricFamily

from ha.net.http import PREFIX
from ha.site.marker import Kind, Marker, newest
from ha.site.record import Role, SiteRecord

__all__ = [
    "families",
    "line",
    "names_another",
    "newest_marker",
    "not_owner",
    "phase",
    "standby_problems",
    "warnings",
]

AgentStatus = Mapping[str, Any]
LAG_S = 300
"""A standby site's instance is behind if it has not had the archive's newest segment for this long."""


def _records(nodes: Iterable[AgentStatus]) -> list[SiteRecord]:
    return [SiteRecord.from_json(node["site"]) for node in nodes if node.get("site")]


def newest_marker(nodes: Iterable[AgentStatus]) -> Marker | None:
    """Return the newest marker that these instances know."""
    return newest(record.marker for record in _records(nodes))


def phase(nodes: Iterable[AgentStatus]) -> str:
    """Return `active`, `retiring`, `standby` or `activating`, or "" if that is unknown or there are no sites."""
    records = [record for record in _records(nodes) if record.role is not Role.NEW]
    if any(record.is_activating for record in records):
        return "activating"
    if any(record.role is Role.ACTIVE and not record.is_active for record in records):
        return "retiring"
    if any(record.is_active for record in records):
        return "active"
    return "standby" if records else ""


def line(nodes: Sequence[AgentStatus]) -> str | None:
    """Return the line about the site below the table of `ha status`."""
    if not (now := phase(nodes)):
        return None
    name, marker = max(record.site for record in _records(nodes)), newest_marker(nodes)
    return f"site {name}: {now}" + (f", follows {marker.site}" if marker and now == "standby" else "")


def not_owner(site: str) -> str:
    """Return the message for an active installation that does not own its site's name."""
    return (
        f"another installation is the site {site}, so the standby site does not follow this one: if this one replaces "
        "it, set `restore.purpose: replacement`; otherwise remove the setting `site`"
    )


def names_another(site: str) -> str:
    """Return the message for a standby site whose name is in a marker that means another installation."""
    return f"the switch or takeover was meant for another installation of {site}: if that is gone, take over here"


def warnings(nodes: Sequence[AgentStatus]) -> list[str]:
    """Return what keeps an active site from being the one that the standby site follows."""
    records = [record for record in _records(nodes) if record.is_active]
    if any(record.marker or record.claim for record in records) and not any(
        record.is_owner for record in records
    ):
        return [not_owner(records[0].site)]
    if records and all(record.is_unwritten for record in records):
        return [
            "the backup repository lacks the takeover's marker, so the former site may still accept writes"
        ]
    return []


def standby_problems(nodes: Sequence[AgentStatus]) -> list[str]:
    """Return one message for each instance of a standby site that could not take part in a takeover."""
    why, marker, records = [], newest_marker(nodes), _records(nodes)
    if marker and marker.kind is not Kind.ACTIVE and any(record.site == marker.site for record in records):
        why.append(names_another(marker.site))
    for node in nodes:
        site = node.get("site") or {}
        if "error" in node:
            why.append(f"instance {node['name']} is unreachable: {node['error']}")
        elif site.get("error") or not site.get("is_idle"):
            why.append(f"instance {node['name']}: {site.get('error') or node.get('note') or 'starting'}")
        elif site.get("lag_s", 0) > LAG_S:
            why.append(f"instance {node['name']} has been behind the archive for {site['lag_s']:.0f} s")
    return why


def families(site: Mapping[str, Any], now: float) -> Iterator[Metric]:
    """Yield the metrics of one instance, from the `site` of its status. now: the Unix time."""
    if not site:
        return
    record = SiteRecord.from_json(site)
    is_standby = record.role is Role.STANDBY and not record.is_activating
    text = "1 while this instance belongs to a standby site."
    standby = GaugeMetricFamily(f"{PREFIX}site_standby", text, labels=["site_name"])
    standby.add_metric([record.site], float(is_standby))
    yield standby
    if "lag_s" in site:
        yield _gauge("site_lag_seconds", "Time since the copy last had all archived WAL.", site["lag_s"])
    if site.get("archived_at"):
        text = "Age of the newest WAL segment that the active site has archived."
        yield _gauge("site_archive_age_seconds", text, now - site["archived_at"])


def _gauge(name: str, help_text: str, value: float) -> Metric:
    return GaugeMetricFamily(f"{PREFIX}{name}", help_text, value=float(value))
