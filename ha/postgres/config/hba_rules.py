"""Check the lines that synth generated from `postgres.pg_hba`, before they are written to pg_hba.conf.

The ConfigMap may have been edited by hand, and PostgreSQL does not start if one line of that file is invalid.
"""

from __future__ import annotations

import ipaddress
import logging
import re
from collections.abc import Iterable

__all__ = ["valid_rules"]

log = logging.getLogger("ha.parameters")
NAMES = r"\+?\w[\w.$-]{0,62}(?:,\+?\w[\w.$-]{0,62})*"
RULE = re.compile(rf"host(?:ssl|nossl)? {NAMES} {NAMES} (all|[0-9a-f.:]+/[0-9]+) (?:scram-sha-256|reject)")


def valid_rules(lines: Iterable[str]) -> tuple[str, ...]:
    """Return the lines that require a password or reject. Any other line is logged and left out."""
    found = []
    for line in lines:
        if _is_valid(line):
            found.append(line)
        else:
            log.error("postgres.pg_hba: the rule %r is invalid and is left out", line)
    return tuple(found)


def _is_valid(line: str) -> bool:
    match = RULE.fullmatch(line)
    try:
        return match is not None and (match[1] == "all" or bool(ipaddress.ip_network(match[1])))
    except ValueError:
        return False
