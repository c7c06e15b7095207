"""Name lineages. A lineage is one continuous history of a cluster, and its backups are stored under that name.

The name is stored in the database and in the vote record. The newer of the two names counts, because either can be
outdated. Agents of older releases drop the name from the vote record, and a restored database still has the name of the
cluster that was backed up.
"""

from __future__ import annotations

import re
import secrets
from collections.abc import Iterable, Mapping
from datetime import UTC, datetime, timedelta
from typing import Any

__all__ = ["LINEAGE", "began", "mint", "newest", "recorded"]

LINEAGE = re.compile(r"(\d{8}-\d{6})-[0-9a-f]{4}")
"""A lineage's name is the UTC time at which it began, and four random hex digits to make it unique."""
FORM = "%Y%m%d-%H%M%S"


def newest(known: Iterable[str]) -> str:
    """Return the latest lineage, or an empty text when there is none."""
    return max((each for each in known if LINEAGE.fullmatch(each)), default="")


def recorded(nodes: Iterable[Mapping[str, Any]]) -> str:
    """Return the latest lineage in the vote records of these agents' statuses, or an empty text when there is none.

    A restored copy stores its lineage in the same repository, so the repository's latest may be another cluster's.
    """
    records = (node.get("memory") for node in nodes)
    return newest(str(record.get("lineage", "")) for record in records if isinstance(record, Mapping))


def began(lineage: str) -> datetime | None:
    """Return the time at which a lineage began, or None if the text is not a lineage's name."""
    match = LINEAGE.fullmatch(lineage)
    return datetime.strptime(match[1], FORM).replace(tzinfo=UTC) if match else None


def mint(now: datetime, known: Iterable[str] = ()) -> str:
    """Return a new lineage that sorts after all known ones, even if this machine's clock is behind."""
    if last := began(newest(known)):
        now = max(now, last + timedelta(seconds=1))
    return f"{now.astimezone(UTC).strftime(FORM)}-{secrets.token_hex(2)}"
