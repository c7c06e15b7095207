"""`ha site`: the part of `kube-flask site` that runs in a pod. It prints the state as JSON, or sends an order."""

from __future__ import annotations

import json
import sys
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any

from ha.backup.identity.copy_or_replacement import Installation
from ha.backup.pgbackrest import failed
from ha.base.settings import Settings, SettingsError
from ha.commands.status import Report, collect, primary_among
from ha.commands.switchover import LIMIT_S
from ha.net.http import RequestError, call
from ha.postgres.checkpoint import CHECKPOINTS_S
from ha.postgres.wal.wal_names import parse_lsn
from ha.site.marker import newest
from ha.site.record import Role, SiteRecord
from ha.site.report import newest_marker, phase, warnings
from ha.site.repository import Repository
from ha.site.state import REPOSITORY_ERRORS

__all__ = ["site"]

ORDER_S = 2 * LIMIT_S
INSPECT_S = 45.0


def site(settings: Settings, action: str, to: str, *, without_repository: bool = False) -> int:
    """Run one action, and return the exit code. Raises SettingsError."""
    if settings.site is None:
        raise SettingsError("the settings have no `site`")
    if action != "status":
        settings.secrets.require("peer_token")
    report = collect(settings)
    if action in ("status", "archive"):
        print(json.dumps(_describe(settings, report, reads_archive=action == "archive")))
        return 0
    order = {"do": action, "to": to, "without_repository": without_repository}
    if why := (action == "hurry" and _why_not_writable(settings)) or _order(settings, report, order):
        print(why, file=sys.stderr)
    return 1 if why else 0


def _describe(settings: Settings, report: Report, *, reads_archive: bool) -> dict[str, Any]:
    marker, archive = newest_marker(report.nodes), dict[str, Any]()
    is_inert = _is_inert(report)
    if reads_archive and not is_inert:
        try:
            marker = newest([marker, *Repository(settings).listing().markers])
        except REPOSITORY_ERRORS as error:
            archive = {"archive_error": f"the backup repository cannot be read: {failed(error)}"}
        if phase(report.nodes) in ("standby", "activating"):
            archive = (archive or {"archive_error": _why_not_writable(settings)}) | _copies(settings, report)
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


def _is_inert(report: Report) -> bool:
    """Return whether the installation is a copy. The guess of an emptied instance does not count against its peers."""
    known = [
        Installation.from_json(node["installation"]) for node in report.nodes if node.get("installation")
    ]
    return any(one.is_inert for one in known) and not phase(report.nodes)


def _why_not_writable(settings: Settings) -> str:
    try:
        Repository(settings).test_write()
    except REPOSITORY_ERRORS as error:
        return f"the backup repository cannot be written: {failed(error)}"
    return ""


def _copies(settings: Settings, report: Report) -> dict[str, Any]:
    """Return how far the copy is that a takeover would promote, and which voting instances have no usable copy."""
    names = [str(node["name"]) for node in report.nodes if _needs_copy(settings, node)]
    with ThreadPoolExecutor(len(names) or 1) as threads:
        copies = dict(zip(names, threads.map(partial(_inspect, settings), names), strict=True))
    first = copies.get(settings.member_at(0).name, {})
    return {
        "last_commit": first.get("last_commit", ""),
        "archived_lsn": first.get("lsn", 0),
        "ahead": [
            f"{name} (up to {copy['last_commit']})"
            for name, copy in copies.items()
            if copy.get("lsn", 0) > first.get("lsn", 0)
        ],
        "unfit": [f"instance {name}: {copy['unfit']}" for name, copy in copies.items() if "unfit" in copy],
    }


def _needs_copy(settings: Settings, node: Mapping[str, Any]) -> bool:
    """Return whether a takeover waits for that instance's copy. One with a new volume may not know its role yet."""
    status = node.get("site") or {}
    return "lag_s" in status or (
        status.get("role") == Role.NEW and not settings.member(node["name"]).is_reader
    )


def _inspect(settings: Settings, name: str) -> dict[str, Any]:
    try:
        answer = call(
            "POST", settings, settings.member(name).host, "site", INSPECT_S, order={"do": "inspect"}
        )
        return dict(answer.json()) if answer.ok else {}
    except (RequestError, ValueError) as error:
        return {"unfit": f"it did not respond ({type(error).__name__})"}


def _order(settings: Settings, report: Report, order: dict[str, Any]) -> str | None:
    """Send `switch` to the primary, `hurry` to all until one refuses, and `take-over` to the first that accepts it."""
    action = order["do"]
    primary, why = primary_among([dict(node) for node in report.nodes]), "no instance is primary"
    for name in [str(node["name"]) for node in report.nodes if action != "switch" or node["name"] == primary]:
        host, timeout_s = settings.member(name).host, ORDER_S + CHECKPOINTS_S * (action == "switch")
        try:
            answer = call("POST", settings, host, "site", timeout_s, order=order)
            why = "" if answer.ok else f"{name}: {answer.text.strip()}"
        except RequestError as error:
            why = f"{name} did not respond ({type(error).__name__})"
        if bool(why) == (action == "hurry"):
            break
    return why or None
