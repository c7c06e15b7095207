"""Enlarge the volumes before `ha restore` stops the instances, if `storage.max_size` allows it."""

from __future__ import annotations

import time
from collections.abc import Mapping, Sequence
from typing import Any

from ha.backup.restore.restore_growth import RESIZE_S, SPARE
from ha.base.settings import Settings
from ha.commands.interrupts import say
from ha.commands.restore_steps import affected_instances, send_step, set_aside_on
from ha.postgres.growth.claims import quantity
from ha.postgres.growth.report import obstacles, reports_of

__all__ = ["enlarge", "planned_size", "size_for"]

GB = 1 << 30
POLL_S = 5.0
Nodes = Sequence[Mapping[str, Any]]


def _short(needed: float, nodes: Nodes) -> Nodes:
    return [node for node in nodes if isinstance(free := node.get("free_bytes"), int) and free < needed]


def size_for(needed: int, nodes: Nodes) -> int:
    """Return the claim size with which every instance has space for a backup, or 0 if none need or can grow."""
    sizes = [0]
    for node in _short(SPARE * needed, nodes):
        growth = node.get("growth")
        if not growth or growth["obstacle"] or growth["bytes"] >= growth["max_bytes"]:
            return 0
        # The report on the claim is from the last poll, so the file system may have grown since.
        used = max(growth["bytes"], node.get("size_bytes") or 0) - node["free_bytes"]
        if used + needed > growth["max_bytes"]:
            return 0
        sizes.append(min(-(-int(used + SPARE * needed) // GB) * GB, growth["max_bytes"]))
    return max(sizes)


def planned_size(settings: Settings, needed: int, nodes: Nodes) -> int:
    """Return `size_for`, or 0 if data is set aside, which the operator can delete instead. Raises OSError."""
    size, short = size_for(needed, nodes), _short(SPARE * needed, nodes)
    return 0 if size and any(set_aside_on(settings, node["name"]) for node in short) else size


def enlarge(settings: Settings, size: int, needed: int) -> str:
    """Enlarge the volumes until each has `needed` bytes free. Return an error message, or ""."""
    nodes = affected_instances(settings)
    instances = [settings.member(node["name"]) for node in nodes]
    if failures := send_step(settings, instances, {"step": "grow", "bytes": size}):
        return f"the volumes cannot be enlarged: {'; '.join(failures)}"
    say(f"enlarging the volumes to {quantity(size)}; the instances keep running meanwhile")
    try:
        return _wait(settings, needed, nodes)
    except KeyboardInterrupt:
        return f"no data was changed, but the volumes still grow to {quantity(size)}"


def _wait(settings: Settings, needed: int, nodes: Nodes) -> str:
    deadline = time.monotonic() + RESIZE_S
    while short := _short(needed, nodes) or [node for node in nodes if "error" in node]:
        if found := obstacles(reports_of(short)):
            return found[0]
        if time.monotonic() > deadline:
            names = ", ".join(node["name"] for node in short)
            return f"{names} did not get the space in {RESIZE_S / 60:.0f} minutes; see `kube-flask status`"
        time.sleep(POLL_S)
        nodes = affected_instances(settings)
    return ""
