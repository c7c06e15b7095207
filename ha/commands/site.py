"""`ha site`: the part of `kube-flask site` that runs in a pod. It prints the state as JSON, or sends an order."""

from __future__ import annotations

import json
import sys
from typing import Any

from ha.backup.pgbackrest import failed
from ha.backup.recovery_target import shown
from ha.base.settings import Settings, SettingsError
from ha.commands.status import Report, collect, primary_among
from ha.commands.switchover import LIMIT_S
from ha.net.http import RequestError, call
from ha.postgres.checkpoint import CHECKPOINTS_S
from ha.postgres.wal.wal_names import SEGMENT_BYTES, parse_lsn
from ha.site.marker import Marker, newest
from ha.site.record import SiteRecord
from ha.site.report import newest_marker, phase, warnings
from ha.site.repository import Repository
from ha.site.state import REPOSITORY_ERRORS

__all__ = ["site"]

ORDER_S = 2 * LIMIT_S


def site(settings: Settings, action: str, to: str) -> int:
    """Run one action, and return the exit code. Raises SettingsError."""
    if settings.site is None:
        raise SettingsError("the settings have no `site`")
    report = collect(settings)
    if action in ("status", "archive"):
        print(json.dumps(_describe(settings, report, reads_archive=action == "archive")))
        return 0
    if why := _order(settings, report, action, to):
        print(why, file=sys.stderr)
    return 1 if why else 0


def _describe(settings: Settings, report: Report, *, reads_archive: bool) -> dict[str, Any]:
    marker, archive = newest_marker(report.nodes), {}
    is_inert = any((node.get("installation") or {}).get("is_inert") for node in report.nodes)
    if reads_archive and not is_inert:
        try:
            repository = Repository(settings)
            marker = newest([marker, *repository.listing().markers])
            archive = _archive(repository, marker) if marker else {}
        except REPOSITORY_ERRORS as error:
            archive = {"archive_error": failed(error)}
    name = primary_among([dict(node) for node in report.nodes])
    primary = next((node for node in report.nodes if node["name"] == name), None)
    copies = [node["site"] for node in report.nodes if "lag_s" in (node.get("site") or ())]
    backup = (primary or {}).get("backup") or {}
    records = [SiteRecord.from_json(node["site"]) for node in report.nodes if node.get("site")]
    return {
        "is_inert": is_inert,
        "is_named": any(record.is_named for record in records),
        "warnings": warnings(report.nodes),
        "has_backup": bool(backup.get("last")),
        "phase": phase(report.nodes),
        "problems": report.why,
        "term": marker.term if marker else 0,
        "marked": marker.site if marker else "",
        "kind": marker.kind.name.lower() if marker else "",
        "lineage": marker.lineage if marker else "",
        "primary": name or "",
        "lsn": parse_lsn(primary["lsn"]) if primary else 0,
        "writes": backup.get("lineage", ""),
        "copies": sorted({copy["copy"] for copy in copies}),
        "behind": max((copy["behind"] or 0 for copy in copies), default=0),
        "lag_s": max((copy["lag_s"] for copy in copies), default=0),
        **archive,
    }


def _archive(repository: Repository, marker: Marker) -> dict[str, Any]:
    """Return the time of the last commit that a takeover would have, and the LSN at which that WAL ends."""
    spans = repository.spans(repository.stanza(marker.lineage))
    if not spans:
        return {"archive_error": f"{marker.lineage} has no complete backup"}
    last = spans[-1]
    return {
        "last_commit": shown(last.ends or last.begins),
        "archived_lsn": (last.wal[-1].number + 1) * SEGMENT_BYTES,
    }


def _order(settings: Settings, report: Report, action: str, to: str) -> str | None:
    """Send `switch` to the primary, `hurry` to all instances until one refuses, and `take-over` to the first that accepts it."""
    settings.secrets.require("peer_token")
    primary, why = primary_among([dict(node) for node in report.nodes]), "no instance is primary"
    for name in [str(node["name"]) for node in report.nodes if action != "switch" or node["name"] == primary]:
        host, timeout_s = settings.member(name).host, ORDER_S + CHECKPOINTS_S * (action == "switch")
        try:
            answer = call("POST", settings, host, "site", timeout_s, order={"do": action, "to": to})
            why = "" if answer.ok else f"{name}: {answer.text.strip()}"
        except RequestError as error:
            why = f"{name} did not respond ({type(error).__name__})"
        if bool(why) == (action == "hurry"):
            break
    return why or None
