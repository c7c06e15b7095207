"""Name lineages. A lineage is one continuous history of a cluster, and its backups are stored under that name.

The name is stored in the database and in the vote record, the file with an agent's election state. The newer of the two
names counts, because either can be outdated. Agents of older releases drop the name from the vote record, and a
restored database still has the name of the cluster that was backed up.
"""

from __future__ import annotations

import re
import secrets
from collections.abc import Iterable
from datetime import UTC, datetime, timedelta

__all__ = ["LINEAGE", "mint", "newest"]

LINEAGE = re.compile(r"(\d{8}-\d{6})-[0-9a-f]{4}")
"""A lineage's name is the UTC time at which it began, and four random hex digits to make it unique."""
FORM = "%Y%m%d-%H%M%S"


def newest(known: Iterable[str]) -> str:
    """Return the latest lineage, or an empty text when there is none."""
    return max((each for each in known if LINEAGE.fullmatch(each)), default="")


def mint(now: datetime, known: Iterable[str] = ()) -> str:
    """Return a new lineage that sorts after all known ones, even if this machine's clock is behind."""
    if match := LINEAGE.fullmatch(newest(known)):
        last = datetime.strptime(match[1], FORM).replace(tzinfo=UTC)
        now = max(now, last + timedelta(seconds=1))
    return f"{now.astimezone(UTC).strftime(FORM)}-{secrets.token_hex(2)}"
