"""Merge an edit form with what others have saved since it was opened, field by field.

The form carries a digest of each value that it was opened with. The table thus needs no version column, and changes
that were made through the API or with SQL are detected, too.
"""

from __future__ import annotations

import hashlib
from collections.abc import Mapping

from app.models import Todo

__all__ = ["FIELDS", "Conflict", "digests", "fields", "merge"]

FIELDS = ("title", "text")


class Conflict(Exception):
    """Two users have changed the same field. `theirs` has the stored value of each such field."""

    def __init__(self, theirs: dict[str, str]) -> None:
        super().__init__(", ".join(theirs))
        self.theirs = theirs


def fields(todo: Todo) -> dict[str, str]:
    """Return the values that the form shows."""
    return {"title": todo.title, "text": todo.text}


def digests(values: Mapping[str, str]) -> dict[str, str]:
    """Return a digest of each value."""
    return {name: hashlib.sha256(value.encode()).hexdigest() for name, value in values.items()}


def merge(shown: Mapping[str, str], typed: Mapping[str, str], stored: Mapping[str, str]) -> dict[str, str]:
    """Return the typed values that must be stored. Raises Conflict if one would replace a value the user has not seen.

    `shown` has the digests of the values that the form was opened with. A field without one is simply stored.
    """
    mine, current = digests(typed), digests(stored)
    changes = {name: typed[name] for name in typed if mine[name] not in (shown.get(name), current[name])}
    if theirs := {name: stored[name] for name in changes if shown.get(name) not in (None, current[name])}:
        raise Conflict(theirs)
    return changes
