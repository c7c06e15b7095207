"""The rules that the aged shape adds to the four of the life-cycle test.

5. After each step, a backup from `keep_d` days ago and the archive lead to the present. Only after a bucket's rule has
   deleted objects may that window be shorter. The status then says so, and the window that it names restores.
6. No full backup stays that a later one of at least `keep_d` days has replaced.
7. An agent's status and its error messages stay small, and only a step that ends a primary causes an election.
8. Bucket requests, memory, threads and descriptors stay within 1.5 times those of the first measurement.
9. `ha status` names the old transaction and multixact IDs, and the changed collation version.
"""

from __future__ import annotations

import json
import os
import re
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from e2e.lifecycle import checks, judge
from e2e.lifecycle.clock import DAY_S
from e2e.lifecycle.installation import BACKUP, Pod
from e2e.lifecycle.judge import Backup
from e2e.lifecycle.ledger import COST, RETENTION, WINDOW, Violation
from e2e.lifecycle.world import NotYet, World, log

KEEP_S = BACKUP["keep_d"] * DAY_S
MAX_STATUS_BYTES, MAX_ERROR_LENGTH, MAX_GROWTH = 32_000, 500, 1.5
SHORT_WINDOW = "point-in-time recovery covers"
OLD_DATA = ("the transaction ID age", "the multixact age", "a collation version has changed")


def warnings(world: World) -> str:
    """Return the warnings of `ha status`, one on each line."""
    return "\n".join(json.loads(world.ha("status", "--json").stdout)["warnings"])


def await_warnings(world: World, *words: str) -> None:
    """Wait until `ha status` has a warning with each of these texts."""

    def attempt() -> None:
        found = warnings(world)
        if missing := [one for one in words if one not in found]:
            raise NotYet(f"none has {missing}: {found}")

    world.until("the warnings of `ha status`", attempt, pause_s=2.0)


def backup_status(world: World) -> dict[str, Any]:
    """Return the primary's state of the backups. Raises NotYet, and Violation if its status is too large."""
    pod, status = world.primary()
    backup = status.get("backup") or {}
    if (size := len(json.dumps(status))) > MAX_STATUS_BYTES:
        raise Violation(COST, f"the status of {pod} has {size} bytes")
    if len(error := backup.get("error", "")) > MAX_ERROR_LENGTH:
        raise Violation(COST, f"an error message has {len(error)} characters: {error[:MAX_ERROR_LENGTH]}")
    if not backup:
        raise NotYet(f"{pod} does not archive yet")
    return dict(backup)


def stored(lineage: str) -> list[Backup]:
    """Return a lineage's backups, oldest first."""
    return [one for one in judge.backups() if one.lineage == lineage]


def expired(lineage: str) -> list[str]:
    """Return the labels of the full backups that are no longer needed."""
    full = (one for one in stored(lineage) if one.label.endswith("F"))
    return [one.label for one in full if one.ended <= time.time() - KEEP_S][:-1]


def check_retention(lineage: str) -> None:
    """Check rule 6."""
    if labels := expired(lineage):
        raise Violation(RETENTION, ", ".join(labels))


def check_window(world: World, first_backups: dict[str, int], *, may_be_short: bool) -> None:
    """Check rule 5. first_backups: when each lineage's first backup ended, to which this adds."""
    world.archive()
    lineage = world.await_backup()
    backups = stored(lineage)
    start = max(time.time() - KEEP_S, first_backups.setdefault(lineage, backups[0].ended))
    if SHORT_WINDOW in (found := warnings(world)):
        named = world.until("the primary", lambda: backup_status(world))["window"]["from"]
        if not may_be_short or named is None:
            raise Violation(WINDOW, found[found.index(SHORT_WINDOW) :])
        start = named
    if not (earlier := [one for one in backups if one.ended <= start]):
        raise Violation(WINDOW, f"the oldest is {backups[0]}, and the status does not warn")
    where = f"{earlier[-1]} with all archived WAL"
    world.production.ledger.require(checks.restore(earlier[-1], to_end=True), where, WINDOW)


def resources(pods: list[Pod]) -> dict[str, int]:
    """Return the most that any agent uses. Each figure is the least of some samples, as tasks come and go."""

    def sample() -> dict[str, int]:
        texts = [Path(f"/proc/{pod.pid}/status").read_text() for pod in pods]
        fields = {"kB of peak memory": "VmHWM", "threads": "Threads"}
        return {
            **{
                name: max(int(re.findall(rf"{field}:\s*(\d+)", text)[0]) for text in texts)
                for name, field in fields.items()
            },
            "descriptors": max(len(os.listdir(f"/proc/{pod.pid}/fd")) for pod in pods),
        }

    samples = []
    for _ in range(10):
        samples.append(sample())
        time.sleep(0.3)
    return {name: min(one[name] for one in samples) for name in samples[0]}


def check_costs(costs: Mapping[str, int], baseline: Mapping[str, int]) -> None:
    """Check rule 8."""
    lines = {name: f"{costs[name]} {name}, and at first {baseline[name]}" for name in costs}
    log("\n    ".join(["measured:", *lines.values()]))
    if grown := [line for name, line in lines.items() if costs[name] > MAX_GROWTH * baseline[name]]:
        raise Violation(COST, "; ".join(grown))
