"""Turn the primary's backup status into the text of `ha status` and into Prometheus metrics."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from prometheus_client import Metric
from prometheus_client.core import GaugeMetricFamily

from ha.backup.identity.installation_report import installation_warnings
from ha.backup.lineage import began
from ha.base.settings import Backup
from ha.net.http import PREFIX

__all__ = ["age", "backup_status", "families", "line", "volume_line", "warnings"]

BackupStatus = Mapping[str, Any]
HOUR_S, DAY_S = 3600, 86400
GB = 1 << 30
BACKLOG = 16
"""Warn at this backlog of segments (256 MB of WAL). A repository that keeps up leaves at most one."""
LOW_SPACE = 0.25
"""Warn below this share of free space on the backup volume, because the next full backup may need that much."""


def backup_status(nodes: Iterable[Mapping[str, Any]]) -> BackupStatus | None:
    """Return the primary's state of the backups; None without backups, or without a primary."""
    return next((node["backup"] for node in nodes if node.get("backup")), None)


def age(seconds: float) -> str:
    """Format an age in the largest unit of which it has at least two."""
    for unit, length in (("d", DAY_S), ("h", HOUR_S), ("min", 60)):
        if seconds >= 2 * length:
            return f"{seconds / length:.0f} {unit}"
    return f"{max(seconds, 0):.0f} s"


def line(nodes: Iterable[Mapping[str, Any]], now: float) -> str | None:
    """Return the line about backups below the table of `ha status`."""
    status = backup_status(nodes)
    if status is None:
        return None
    # A new primary has no window until it has read the repository.
    if status["last"] is None and not status["running"] and status["window"] is None:
        return "backups: unknown, because the primary has not read the repository yet"
    if status["last"] is None:
        return f"backups: {'the first one is being made' if status['running'] else 'none yet'}"
    full = f", full {age(now - status['last_full'])} ago" if status["last_full"] else ""
    parts = [f"last {age(now - status['last'])} ago{full}"]
    parts += [f"point-in-time recovery for the last {age(now - status['first'])}"]
    parts += [f"{status['backlog']} WAL segments to archive"] if status["backlog"] > 1 else []
    tested = status["proven"]
    parts += [f"restore tested {age(now - tested)} ago" if tested else "restore not tested yet"]
    return f"backups: {'; '.join(parts)}"


def volume_line(settings: Backup) -> str | None:
    """Return the line of `ha status` about a backup volume. It is no warning, because a volume is the default."""
    if settings.kind != "volume" or settings.read_only:
        return None
    return (
        "backups are on a volume, which does not survive this Kubernetes cluster: "
        "for disaster recovery, use a bucket"
    )


def warnings(nodes: Iterable[Mapping[str, Any]], settings: Backup, now: float) -> list[str]:
    """Return the warnings about backups."""
    nodes = list(nodes)
    status, messages = backup_status(nodes), installation_warnings(nodes)
    if status is None:
        return messages
    absent = [node["name"] for node in nodes if "error" in node]
    # `ha restore` refuses to run while a voting instance is down.
    when = f" (when {' and '.join(absent)} can be reached again)" if absent else ""
    if (left := status.get("not_continued")) and not messages:
        messages.append(
            f"backups go to the new lineage {status['lineage']}, because this data does not continue "
            f"{left['lineage']}: {left['why']}. "
            f"`kube-flask restore --in-place --at latest --lineage {left['lineage']}` returns to that" + when
        )
    if status["error"]:
        messages.append(f"backups: {status['error']}")
    if skipped := status["left_behind"]:
        messages.append(
            f"this cluster lacks the data in the backups of {', '.join(skipped)}: "
            f"if that is a mistake, run `kube-flask restore --in-place --at latest --lineage {skipped[-1]}`{when}"
        )
    if status["broken"]:
        messages.append(
            "WAL was lost before it was archived: point-in-time recovery resumes with the next backup"
        )
    if status["backlog"] >= BACKLOG:
        messages.append(
            f"{status['backlog']} WAL segments are waiting to be archived, and use disk space until then"
        )
    if settings.on and status["last"] is not None and now - status["last"] > 2 * settings.every_h * HOUR_S:
        messages.append(
            f"the last backup is {age(now - status['last'])} old, and one is due every {settings.every_h} h"
        )
    if settings.on and (full := status["last_full"]) and now - full > 2 * settings.full_every_d * DAY_S:
        messages.append(
            f"the last full backup is {age(now - full)} old, and no later backup or WAL can expire: "
            "run `kube-flask backup --full --wait`, and avoid switchovers until it ends"
        )
    messages += _retention_warnings(status, now)
    untested_s = _untested_s(status, now)
    if settings.test_every_d and untested_s is not None and untested_s > 2 * settings.test_every_d * DAY_S:
        untested = (
            f"no restore test has succeeded for {age(untested_s)}"
            if status["proven"]
            else f"no restore test has ever succeeded, and backups began {age(untested_s)} ago"
        )
        messages.append(f"{untested}: run `kube-flask restore --test`")
    messages += [
        f"backup {label} has damaged pages: see pg_amcheck, and the disk" for label in status["damaged"]
    ]
    return messages


def _retention_warnings(status: BackupStatus, now: float) -> Iterator[str]:
    """Yield the warnings about the backup volume and the recovery window."""
    if (space := status["space"]) and space["free"] < LOW_SPACE * space["size"]:
        yield (
            f"the backup volume has {space['free'] / GB:.1f} GB of {space['size'] / GB:.1f} GB left: "
            "enlarge it, or lower backup.keep_d (runbook BackupVolumeAlmostFull)"
        )
    if (window := status["window"]) and window["short"]:
        covered = (
            "no time up to now" if window["from"] is None else f"only the last {age(now - window['from'])}"
        )
        yield (
            f"point-in-time recovery covers {covered}, and backup.keep_d is {status['keep_d']}: "
            "run `kube-flask backups` (runbook RecoveryWindowShort)"
        )


def _untested_s(status: BackupStatus, now: float) -> float | None:
    """Return the time since the last successful restore test or, without one, since the lineage began.

    The age of the oldest backup would not do, because a short retention keeps it below any threshold.
    """
    if status["proven"] is not None:
        return now - float(status["proven"])
    start = began(status.get("lineage", ""))
    return now - start.timestamp() if start else None


def families(status: BackupStatus | None, now: float) -> Iterator[Metric]:
    """Yield the primary's metrics. Standbys have none, so an alert must also check that the metrics exist."""
    if status is None:
        return
    yield _one("archive_backlog", "WAL segments that are waiting to be archived.", status["backlog"])
    yield _one(
        "archive_broken", "1 while WAL since the last backup is missing in the archive.", status["broken"]
    )
    ages = GaugeMetricFamily(f"{PREFIX}backup_age_seconds", "Age of the last backup.", labels=["type"])
    for kind, at in (("any", status["last"]), ("full", status["last_full"])):
        if at is not None:
            ages.add_metric([kind], now - at)
    yield ages
    if status["proven"] is not None:
        yield _one(
            "restore_proven_age_seconds",
            "Time since the last successful restore test.",
            now - status["proven"],
        )
    if (untested_s := _untested_s(status, now)) is not None:
        text = "Time since the last successful restore test or, without one, since the lineage began."
        yield _one("restore_untested_seconds", text, untested_s)
    if space := status.get("space"):
        yield _one("backup_volume_free_bytes", "Free space on the backup volume.", space["free"])
        yield _one("backup_volume_size_bytes", "Size of the backup volume's file system.", space["size"])
    if window := status.get("window"):
        covered_s = 0 if window["from"] is None else now - window["from"]
        yield _one("recovery_window_seconds", "How far back point-in-time recovery has no gap.", covered_s)
        yield _one(
            "recovery_window_short", "1 while backup.keep_d asks for a longer window.", window["short"]
        )


def _one(name: str, help_text: str, value: float) -> Metric:
    return GaugeMetricFamily(f"{PREFIX}{name}", help_text, value=float(value))
