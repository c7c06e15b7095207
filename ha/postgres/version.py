"""The major version of PostgreSQL that the agent runs, and the folders of its programs and libraries."""

from __future__ import annotations

import re
from pathlib import Path

__all__ = ["BIN", "LIBRARIES", "MAJOR", "why_unsupported"]

MAJOR = 17
BIN = Path(f"/usr/lib/postgresql/{MAJOR}/bin")
LIBRARIES = BIN.with_name("lib")


def why_unsupported(pgdata: Path) -> str | None:
    """Return a message if this data belongs to another major version.

    PostgreSQL does not start on such data, although the data is intact, so a clone must not replace it. A missing or
    garbled PG_VERSION returns None, because a clone is the right repair for that.
    """
    try:
        found = re.fullmatch(rb"([1-9][0-9])\n", (pgdata / "PG_VERSION").read_bytes())
    except OSError:
        return None
    if found is None or (major := int(found[1])) == MAJOR:
        return None
    return f"the data is from PostgreSQL {major}, but this image has only PostgreSQL {MAJOR}"
