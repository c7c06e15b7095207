"""Detects test scripts that depend on session state, which port 6432 does not keep."""

from __future__ import annotations

import re

__all__ = ["session_state_used"]

STATEMENT = r"(?:\A|[;{])\s*"
SESSION_STATE = {
    "superusers": r"\bSESSION[\s_]+AUTHORIZATION\b|\bSET\s+(?:LOCAL\s+)?ROLE\b",
    "temporary tables": r"\b(?:CREATE|REPLACE|INTO|GLOBAL|LOCAL)\s+TEMP(?:ORARY)?\b|\bpg_temp\b",
    "pg_advisory_lock()": r"\bpg_(?:try_)?advisory_lock",
    "LISTEN": rf"{STATEMENT}LISTEN\b",
    "PREPARE": rf"{STATEMENT}PREPARE\s+(?!TRANSACTION\b)",
    "WITH HOLD": r"\bWITH\s+HOLD\b",
    "currval()": r"\b(?:curr|last)val\s*\(",
    "setseed()": r"\bsetseed\s*\(",
    "pg_backend_pid()": r"\bpg_backend_pid\s*\(",
}
"""A pattern for each kind of session state, keyed by its name in docs/how-to/pooling.md."""
NO_SQL = re.compile(r"--.*|^[ \t]*[#\\].*|/\*(?s:.*?)\*/", re.MULTILINE)


def session_state_used(script: str) -> list[str]:
    """Return the kinds of session state that a psql script or an isolationtester spec uses."""
    statements = NO_SQL.sub("", script)
    return [name for name, pattern in SESSION_STATE.items() if re.search(pattern, statements, re.IGNORECASE)]
