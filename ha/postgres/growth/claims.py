"""Parse a PersistentVolumeClaim, and convert between bytes and Kubernetes quantities."""

from __future__ import annotations

import math
import re
from collections.abc import Mapping
from dataclasses import dataclass
from decimal import Decimal
from typing import Any

__all__ = ["Claim", "bytes_of", "quantity"]

UNITS = {unit: Decimal(1000) ** power for power, unit in enumerate(("m", "", *"kMGTPE"), -1)}
UNITS |= {f"{unit}i": Decimal(1024) ** power for power, unit in enumerate("KMGTPE", 1)}
QUANTITY = re.compile(rf"([0-9.]+(?:[eE][-+]?[0-9]+)?)({'|'.join(UNITS)})")
RESIZE_CONDITIONS = ("Resizing", "FileSystemResizePending", "ControllerResizeError", "NodeResizeError")


def bytes_of(text: str) -> int:
    """Return the bytes in a quantity of the API server. Raises ValueError."""
    if not (found := QUANTITY.fullmatch(text)):
        raise ValueError(f"{text!r} is not a quantity")
    return math.ceil(Decimal(found[1]) * UNITS[found[2]])


def quantity(size: int) -> str:
    """Return the shortest exact quantity for a number of bytes."""
    return min(
        (f"{size // int(per)}{unit}" for unit, per in UNITS.items() if per >= 1 and size % per == 0), key=len
    )


@dataclass(frozen=True)
class Claim:
    """A PersistentVolumeClaim, with sizes in bytes."""

    name: str
    requested: int
    capacity: int
    is_usable: bool = True
    """Whether the claim is bound, and is not being deleted."""
    resize: tuple[str, ...] = ()
    """What the storage driver and the kubelet report about an unfinished or failed resize."""
    uid: str = ""
    version: str = ""

    @classmethod
    def parse(cls, item: Mapping[str, Any]) -> Claim:
        """Build a claim from the API server's object. Raises ValueError."""
        metadata, status = item["metadata"], item.get("status", {})
        conditions = [one["type"] for one in status.get("conditions", ()) if one["status"] == "True"]
        return cls(
            name=metadata["name"],
            requested=bytes_of(item["spec"]["resources"]["requests"]["storage"]),
            capacity=bytes_of(status.get("capacity", {}).get("storage", "0")),
            is_usable=status.get("phase") == "Bound" and "deletionTimestamp" not in metadata,
            resize=(
                *(one for one in conditions if one in RESIZE_CONDITIONS),
                *status.get("allocatedResourceStatuses", {}).values(),
            ),
            uid=metadata["uid"],
            version=metadata["resourceVersion"],
        )

    @property
    def granted(self) -> int:
        """The size that other claims match: neither an unfulfilled request, nor what a driver has rounded up."""
        return min(self.requested, self.capacity)
