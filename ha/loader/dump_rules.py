"""Decide what to do with each statement of a dump, which was written for a superuser on another server."""

from __future__ import annotations

import re
from enum import Enum

__all__ = ["Treatment", "summary", "treatment"]


class Treatment(Enum):
    """What the load does with a statement."""

    RUN = "run"
    COPY = "copy"
    SKIP = "skip"
    """It has no meaning here: the owner gets every object, and the load is one transaction."""
    LEAVE_OUT = "leave out"
    """It is not the owner's to run, and the user is told so."""
    PRIVILEGE = "privilege"
    """It is left out if its role does not exist, or if the owner may not grant it."""
    IF_PRESENT = "if present"
    """It is skipped if its object or parameter does not exist."""
    REFUSE = "refuse"


NAME = rb'(?:(?:"[^"]*")+|[^\s",;()]+)'
QUALIFIED = rb'(?:"[^"]*"|[^\s"])+'
WORDS = rb"""(?:"[^"]*"|[^"'])*"""
"""Text outside of string literals, with whole quoted names."""
RULES = (
    (Treatment.COPY, rb"COPY\s%s\sFROM\s+stdin\b" % WORDS),
    (Treatment.SKIP, rb"(BEGIN|START\s+TRANSACTION)\b|(COMMIT|END)(\s+(WORK|TRANSACTION|AND\s+CHAIN))*$"),
    (Treatment.REFUSE, rb"(ROLLBACK|ABORT)\b(?!.*\bTO\b)|PREPARE\s+TRANSACTION\b"),
    (
        Treatment.SKIP,
        rb"ALTER\s%s(?<!\sRENAME)(?<!\sCOLUMN)(?<!\sCONSTRAINT)(?<!,)\sOWNER\s+TO\s+%s$" % (WORDS, NAME),
    ),
    (Treatment.SKIP, rb"(RE)?SET\s+(SESSION\s+AUTHORIZATION|default_tablespace)\b"),
    # Declared extensions belong to the superuser.
    (Treatment.SKIP, rb"(COMMENT\s+ON|DROP)\s+EXTENSION\s|(CREATE|DROP)\s+DATABASE\s"),
    (Treatment.LEAVE_OUT, rb"(ALTER|COMMENT\s+ON)\s+DATABASE\s|ALTER\s+ROLE\s+%s\s+IN\s+DATABASE\s" % NAME),
    (Treatment.LEAVE_OUT, rb"(GRANT|REVOKE)\s[\w\s,]*\sON\s+DATABASE\s"),
    (
        Treatment.LEAVE_OUT,
        rb"(CREATE|ALTER|DROP|COMMENT\s+ON)\s+(EVENT\s+TRIGGER|PUBLICATION|SUBSCRIPTION)\s",
    ),
    # With several roles, leaving the statement out would also affect those that exist.
    (
        Treatment.PRIVILEGE,
        rb"(GRANT|REVOKE|ALTER\s+DEFAULT\s+PRIVILEGES)\s.*\s(TO|FROM)\s+%s(\s+WITH\s+GRANT\s+OPTION)?$"
        % NAME,
    ),
    # pg_dump --clean drops objects that a new database lacks, and any pg_dump sets the parameters of its version.
    (Treatment.IF_PRESENT, rb"DROP\s[^,]*(\(.*\))?$|SET\s+\w+\s*=|SELECT pg_catalog\.lo_unlink\('\d+'\)$"),
    (
        Treatment.IF_PRESENT,
        rb"ALTER\s+TABLE\s+(ONLY\s+)?%s\s+(DROP\s+CONSTRAINT\s+%s|ALTER\s+COLUMN\s+%s\s+DROP\s+DEFAULT)$"
        % (QUALIFIED, NAME, NAME),
    ),
)
PATTERNS = tuple((kind, re.compile(pattern, re.I | re.S)) for kind, pattern in RULES)
BEFORE_VALUES = re.compile(rb"[^('\n]{0,100}")


def treatment(statement: bytes) -> Treatment:
    """Return the treatment of the first rule that matches a statement without its semicolon."""
    return next((kind for kind, pattern in PATTERNS if pattern.match(statement)), Treatment.RUN)


def summary(statement: bytes) -> str:
    """Return the start of a statement, up to its first list or literal, which may have users' data."""
    start = BEFORE_VALUES.match(statement)
    return start[0].decode(errors="replace").strip() if start else ""
