"""Classify the errors with which PostgreSQL refuses a login."""

from __future__ import annotations

import re

__all__ = ["is_damage", "is_recovering", "reason"]

RECOVERING = re.compile(r"the database system is (?:not yet accepting connections|starting up)")
DAMAGE = re.compile(
    r"is not a valid data directory|database subdirectory .* is missing|could not open critical system index"
    r"|could not (?:open|read) .*: (?:No such file|Input/output error|Structure needs cleaning)"
    r"|could not read .*: read (?:only )?\d+ of \d+|relation mapping file .* contains|invalid page in block"
    r"|contains (?:unexpected zero|corrupted) page|is not a btree|cache lookup failed|catalog is missing"
)


def reason(error: Exception) -> str:
    """Return PostgreSQL's own message, without libpq's description of the connection."""
    return " ".join(str(error).rpartition("FATAL: ")[2].split())


def is_recovering(refusal: str) -> bool:
    """Return whether the postmaster refuses all logins because recovery has not come far enough."""
    return RECOVERING.search(refusal) is not None


def is_damage(refusal: str) -> bool:
    """Return whether a login failed on missing or corrupt files, rather than on memory, connections or privileges."""
    return DAMAGE.search(refusal) is not None
