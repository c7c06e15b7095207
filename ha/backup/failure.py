"""Reduce a backup's failure to one line: pgBackRest first tells what it did, and only then the cause."""

from __future__ import annotations

import re

from ha.base.process import CommandFailed

__all__ = ["STORE_FULL", "failed"]

STORE_FULL = "StorageFull"
"""The error code of our own store for a full volume (store.py)."""
CAUSES = (
    (
        re.compile(rf"\b({STORE_FULL}|QuotaExceeded|Insufficient Storage)\b"),
        "the store is full: enlarge it (of kind volume: kubectl edit pvc store-backup-0), "
        "or `ha backups --forget` a former life",
    ),
    (
        re.compile(r"HTTP request failed with (401|403)\b|\bSignatureDoesNotMatch\b|\bInvalidAccessKeyId\b"),
        "the store refuses the keys, with 403 (Forbidden); of kind volume they follow from the passphrase",
    ),
    # What is decrypted with another key mostly has a wrong end, and else no meaning.
    (
        re.compile(r"\bCryptoError\b|\bFormatError\b"),
        "what is in the store was encrypted with another passphrase, or is damaged",
    ),
)
"""The causes that an operator can mend; they are reported instead of the program's own words."""
ASIDE = ("***", "HINT")
"""The beginnings of lines that add nothing to the cause."""


def failed(error: Exception) -> str:
    """Return the error in one line, without the hints that PostgreSQL and pgBackRest give after it."""
    text = error.output if isinstance(error, CommandFailed) else str(error)
    for pattern, cause in CAUSES:
        if pattern.search(text):
            return cause
    # What PostgreSQL has said is told within pgBackRest's own error, and last.
    lines = [line.strip() for line in text[max(text.rfind("ERROR:"), 0) :].splitlines() if line.strip()]
    if not lines:
        return str(error)
    index = 0
    while lines[index].endswith(":") and index + 1 < len(lines) and not lines[index + 1].startswith(ASIDE):
        index += 1
    return lines[index].removesuffix(":")
