"""Divide the last free space of the backup volume, and tell the primary how much is left.

A backup that does not fit would take every byte. WAL archiving would then fail too, and so would the expiry, which
writes pgBackRest's list of backups before it deletes anything.
"""

from __future__ import annotations

import json
import re
from dataclasses import asdict
from typing import Any

from ha.postgres.limits.disk_space import MB, DiskSpace

__all__ = ["SPACE_OBJECT", "described", "fits", "parsed"]

SPACE_OBJECT = "volume-space.json"
"""The built-in S3 server answers a request for an object of this name with its volume's free space and size."""
RESERVES = (
    (re.compile(r"/backup/[^/]+/\d{8}-\d{6}F[^/]*/"), 20, 2048 * MB),
    (re.compile(r"/archive/[^/]+/\d+-\d+/[0-9A-F]{16}/"), 200, 64 * MB),
)
"""For the files of backups and for WAL: their keys, the part of the volume that they leave free, and its maximum."""


def fits(key: str, length: int, space: DiskSpace) -> bool:
    """Return whether an object of `length` bytes leaves the space that is reserved for more urgent objects."""
    reserves = (
        min(space.size // part, most) for pattern, part, most in RESERVES if pattern.search(f"/{key}")
    )
    return (reserve := next(reserves, None)) is None or space.free - length >= reserve


def described(space: DiskSpace, growth: object = None) -> str:
    """Return the content of SPACE_OBJECT."""
    return json.dumps(asdict(space) | ({"growth": growth} if growth else {}))


def parsed(text: str) -> dict[str, Any]:
    """Return `free` and `size` in bytes, and any report on `growth`, from SPACE_OBJECT. Raises ValueError."""
    match json.loads(text):
        case {"free": int(free), "size": int(size), "growth": dict(growth)}:
            return {"free": free, "size": size, "growth": growth}
        case {"free": int(free), "size": int(size)}:
            return {"free": free, "size": size}
    raise ValueError(f"{SPACE_OBJECT} has an unknown format")
