"""Choose the entries of a pg_dump archive that the temporary role loads."""

from __future__ import annotations

import re

__all__ = ["select_contents"]

ENTRY = re.compile(r"\d+; \d+ \d+ (.*)")
"""Matches a line of `pg_restore --list`, and captures the entry's type, schema, name and owner."""
PREPARED = ("SCHEMA ", "EXTENSION ", "COMMENT - EXTENSION ", "MATERIALIZED VIEW DATA ")
"""The entries that are dealt with before or after pg_restore."""
FOR_SUPERUSERS = ("EVENT TRIGGER ", "FOREIGN DATA WRAPPER ", "SERVER ", "USER MAPPING ", "FOREIGN TABLE ")
"""The entries that are left out, because the temporary role cannot create them."""


def select_contents(listed: str) -> tuple[list[str], list[str]]:
    """Return the IDs of the archive's entries to load, and descriptions of those that are left out."""
    kept, left_out = [], []
    for line in listed.split("\n"):
        if not (match := ENTRY.fullmatch(line)) or match[1].startswith(PREPARED):
            continue
        if match[1].startswith(FOR_SUPERUSERS):
            left_out.append(match[1].rpartition(" ")[0].replace(" - ", " ", 1))
        elif not re.match(rf"COMMENT \S+ ({'|'.join(FOR_SUPERUSERS)})", match[1]):
            kept.append(line.partition(";")[0])
    return kept, left_out
