"""Name each life of a cluster with a lineage, under which its backups are kept (rule B4).

It is in the record of the vote and in the database. Agents of earlier releases drop it from the record at their next
write, and a restored database has its source's: of the two the newer one counts.
"""

from __future__ import annotations

import re
import secrets
from collections.abc import Iterable
from datetime import UTC, datetime, timedelta

__all__ = ["LINEAGE", "mint", "newest"]

LINEAGE = re.compile(r"(\d{8}-\d{6})-[0-9a-f]{4}")
"""A lineage is the UTC time at which it began, and four random digits that tell clusters of the same second apart."""
FORM = "%Y%m%d-%H%M%S"


def newest(known: Iterable[str]) -> str:
    """Return the latest lineage, or an empty text when there is none."""
    return max((each for each in known if LINEAGE.fullmatch(each)), default="")


def mint(now: datetime, known: Iterable[str] = ()) -> str:
    """Return a new lineage that is later than all known ones, whatever this clock says."""
    if match := LINEAGE.fullmatch(newest(known)):
        last = datetime.strptime(match[1], FORM).replace(tzinfo=UTC)
        now = max(now, last + timedelta(seconds=1))
    return f"{now.astimezone(UTC).strftime(FORM)}-{secrets.token_hex(2)}"
