"""Combine the user's wal_keep_size with what a backlog of unarchived WAL needs: the larger value applies."""

from __future__ import annotations

import re
from collections.abc import Mapping

from ha.postgres.wal.wal_names import SEGMENT_BYTES

__all__ = ["KEPT", "for_backlog"]

KEPT = 16
"""The number of segments that PostgreSQL keeps by default (wal_keep_size in kube-flask.conf)."""
SIZE = re.compile(r"\s*(\d+\.?\d*)\s*(B|kB|MB|GB|TB)?\s*")
UNIT_BYTES = {"B": 1, "kB": 1 << 10, "MB": 1 << 20, "GB": 1 << 30, "TB": 1 << 40}


def for_backlog(backlog_bytes: int, parameters: Mapping[str, str]) -> dict[str, str]:
    """Return the parameter that overrides the user's `parameters`, or nothing if they keep enough for the backlog."""
    size = SIZE.fullmatch(
        {name.lower(): value for name, value in parameters.items()}.get("wal_keep_size", "")
    )
    own_bytes = float(size[1]) * UNIT_BYTES[size[2] or "MB"] if size else KEPT * SEGMENT_BYTES
    return {"wal_keep_size": f"{backlog_bytes >> 20}MB"} if backlog_bytes > own_bytes else {}
