"""Tell a damaged file in the backup repository from a repository that is down or slow, and from a full volume.

Damage shows in many ways: a checksum, the cipher, the compression, a block map or a short read. The other causes are
few, so those are listed.
"""

from __future__ import annotations

import re

from ha.backup.failure import CONNECTION_FAILURES
from ha.base.process import CommandFailed

__all__ = ["describe_damage", "may_be_damage"]

OTHER_CAUSES = re.compile(
    "|".join(
        (
            *CONNECTION_FAILURES,
            # A restore says "backup set is not valid" if it cannot read the list of backups, for whatever reason.
            r"\[075\]:",
            # 404 is a missing file, and 416 a range beyond the end of a truncated one.
            r"\bHTTP request failed with (?!404|416)",
            # A system call has failed with another errno than ENOENT.
            r": \[(?!2\])[1-9]\d*\] [A-Z]|No space left on device|Disk quota exceeded",
            # A write that fills the volume succeeds in part, and has no errno.
            r"\[064\]:|\bFileWriteError\b",
            r"\bterminated unexpectedly\b|\bKilled\b",
        )
    )
)
MISSING = re.compile(r"\[055\]:|\bFileMissingError\b|\bmissing file\b")
FILE = re.compile(r"/backup/[^/\s']+/([^\s']+)'")


def may_be_damage(error: CommandFailed) -> bool:
    """Return whether nothing but the stored files explains this failure to read them."""
    has_exited = error.code is not None and error.code > 0
    return has_exited and not OTHER_CAUSES.search(error.output)


def describe_damage(label: str, error: CommandFailed) -> str:
    """Return a clause for a backup's damage, with the file if pgBackRest names it."""
    file = f" ({match[1]})" if (match := FILE.search(error.output)) else ""
    return f"{label} needs a file that is {'missing' if MISSING.search(error.output) else 'damaged'}{file}"
