"""Reduce pgBackRest's output for a failure to one line that names the cause."""

from __future__ import annotations

import re

from ha.base.process import CommandFailed

__all__ = ["STORE_FULL", "failed"]

STORE_FULL = "StorageFull"
"""The error code with which the built-in S3 server reports a full volume."""
CAUSES = (
    (
        re.compile(rf"\b({STORE_FULL}|QuotaExceeded|Insufficient Storage)\b"),
        "the backup repository is full: enlarge it (for kind volume: kubectl edit pvc store-backup-0, which is "
        "store-NAME-backup-0 with the setting name), or delete an old lineage with `ha backups --forget`",
    ),
    (
        re.compile(r"HTTP request failed with (401|403)\b|\bSignatureDoesNotMatch\b|\bInvalidAccessKeyId\b"),
        "the backup repository refuses the keys with 403 (Forbidden); for kind volume they derive from the passphrase",
    ),
    (
        re.compile(r"\bAWS_WEB_IDENTITY_TOKEN_FILE\b"),
        "there are no keys for S3: put access-key-id and secret-access-key into the Secret of backup.credentials, "
        "or set up web identity with backup.identity and restart the pods",
    ),
    (
        re.compile(r"\bwrong version number\b"),
        "the server of backup.endpoint does not serve HTTPS on that port, and plain HTTP is not supported",
    ),
    # Decrypting with a wrong key usually gives bad padding (CryptoError), and otherwise garbage (FormatError).
    (
        re.compile(r"\bCryptoError\b|\bFormatError\b"),
        "the backup repository was encrypted with another passphrase, or is damaged",
    ),
)
"""Causes that an operator can fix, each with the message that replaces pgBackRest's own."""
ASIDE = ("***", "HINT")
"""The beginnings of lines that add nothing to the cause."""
MAX_LENGTH = 400
"""The error becomes part of the agent's status, which its peers must be able to read within their timeouts."""


def failed(error: Exception) -> str:
    """Return the error in one line, without the hints that PostgreSQL and pgBackRest give after it."""
    line = _cause(error)
    if isinstance(error, CommandFailed) and error.code is None:
        # The output of a command that was killed at its timeout is empty, or the beginning of its result.
        is_silent = error.program == "pgbackrest" and not error.output.strip()
        if is_silent or len(line) > MAX_LENGTH:
            return "the backup repository did not answer in time"
    return line if len(line) <= MAX_LENGTH else f"{line[:MAX_LENGTH]} ..."


def _cause(error: Exception) -> str:
    text = error.output if isinstance(error, CommandFailed) else str(error)
    for pattern, cause in CAUSES:
        if pattern.search(text):
            return cause
    # Take the last ERROR, because pgBackRest nests PostgreSQL's error inside its own.
    lines = [line.strip() for line in text[max(text.rfind("ERROR:"), 0) :].splitlines() if line.strip()]
    if not lines:
        return str(error)
    index = 0
    while lines[index].endswith(":") and index + 1 < len(lines) and not lines[index + 1].startswith(ASIDE):
        index += 1
    return lines[index].removesuffix(":")
