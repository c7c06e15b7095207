"""Remove the statements and values of users from a log of PostgreSQL or a pooler, so that it can be shared.

An entry is a message with its fields, such as DETAIL and STATEMENT. Each further line of a text begins with a tab.
"""

import re
from collections.abc import Iterator
from dataclasses import dataclass, replace

from kube_flask.installation.activity import PLATFORM_ROLES

__all__ = ["LEFT_OUT", "without_users_values"]

LEFT_OUT = "[left out]"
SEVERITIES = r"DEBUG\d?|INFO|NOTICE|WARNING|ERROR|LOG|FATAL|PANIC"
FIELDS = ("DETAIL", "HINT", "QUERY", "CONTEXT", "LOCATION", "STATEMENT")
LABELLED = re.compile(rf"(?P<prefix>.*?)\b(?P<label>{SEVERITIES}|{'|'.join(FIELDS)}):  (?P<text>(?s:.*))")
ROLE = re.compile(r"\[\d+\] (\S*)@")
"""Finds the session's role in the default log_line_prefix."""
FIRST_VALUE = re.compile(r"[\"':\d\n]")
"""PostgreSQL's own messages have their values in quotes, after a colon, or as numbers."""
BEFORE_VALUE = (
    r'invalid value for parameter "[^"]*":|parameter "[^"]*" changed to|unsupported startup parameter[^=]*='
    r"|varcache_apply failed:|invalid command|DETAIL:|CONTEXT:"
)
QUOTED_VALUE = re.compile(rf"(?s)\b({BEFORE_VALUE}).*")
"""How any program, such as PgBouncer or an agent, quotes a client's parameter or the details of an error."""
QUOTED_STATEMENT = re.compile(
    rf"(?s)\b({BEFORE_VALUE}|(?:statement|message|query(?: was)?|duration|^execute [^:]*|^cron job \d+ \w+):).*"
)
"""How PostgreSQL, pg_cron and pgpool also quote statements, in messages that do not show their role."""
TIME = re.compile(r"\W?[\w/-]*[ T:]?\d\d:\d\d:\d\d")
"""The start of another program's line."""
REPLAY = "WAL redo at "
"""The start of a CONTEXT that names only a WAL record and its blocks."""


@dataclass(frozen=True)
class Line:
    """A line with its continuation lines. Without a label, it is another program's."""

    prefix: str
    label: str
    text: str

    @property
    def is_users_context(self) -> bool:
        """Whether this shows that a function, a COPY or a subscription was running."""
        return self.label == "CONTEXT" and not self.text.startswith(REPLAY)


def without_users_values(log: str) -> str:
    """Return the log with only the kind of each message that a user's work has caused."""
    return "\n".join(line for entry in _entries(log) for line in _shareable(entry))


def _entries(log: str) -> Iterator[list[Line]]:
    entry: list[Line] = []
    # The log's first lines can be the rest of a text whose beginning is missing.
    for text in (one for one in re.split(r"\n(?!\t)", log) if not one.startswith("\t")):
        found = LABELLED.match(text)
        line = Line(*found.group("prefix", "label", "text")) if found else Line("", "", text)
        if not found and text and not TIME.match(text) and entry and entry[-1].label:
            # Reading the log turns a carriage return into a line break, which no tab follows.
            entry[-1] = replace(entry[-1], text=f"{entry[-1].text}\n{text}")
            continue
        if entry and line.label not in FIELDS:
            yield entry
            entry = []
        entry.append(line)
    yield entry


def _shareable(entry: list[Line]) -> Iterator[str]:
    for line in entry:
        if not line.label:
            yield QUOTED_VALUE.sub(rf"\1 {LEFT_OUT}", line.text)
        else:
            text = _field(line, entry) if line.label in FIELDS else _message(line, entry)
            yield f"{line.prefix}{line.label}:  {text}"


def _is_users(entry: list[Line]) -> bool:
    if any(line.is_users_context for line in entry):
        return True
    if role := ROLE.search(entry[0].prefix):
        return role[1] not in PLATFORM_ROLES
    return any(line.label == "STATEMENT" for line in entry)


def _field(line: Line, entry: list[Line]) -> str:
    # Even the postmaster's DETAIL can have a user's statement: that of a backend that has crashed.
    is_ours = line.label == "LOCATION" or (line.label in ("HINT", "CONTEXT") and not _is_users(entry))
    return line.text if is_ours else LEFT_OUT


def _message(line: Line, entry: list[Line]) -> str:
    if any(one.is_users_context for one in entry):
        # A function can raise any text.
        return LEFT_OUT
    if not _is_users(entry) or line.label in ("FATAL", "PANIC"):
        return QUOTED_STATEMENT.sub(rf"\1 {LEFT_OUT}", line.text)
    kind, *values = FIRST_VALUE.split(line.text, maxsplit=1)
    return f"{kind.rstrip()} {LEFT_OUT}" if values else kind
