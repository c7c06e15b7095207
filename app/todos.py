"""Validate todos, and run the queries that the pages and the API share."""

from __future__ import annotations

import unicodedata
from collections.abc import Mapping
from typing import Any

from sqlalchemy import delete, func, select, update
from sqlalchemy.orm import Session

from app.models import MAX_ID, TEXT_LENGTH, TITLE_LENGTH, Todo

__all__ = [
    "COUNTED",
    "Invalid",
    "add",
    "change",
    "clean",
    "counts",
    "get",
    "lock",
    "newer_page",
    "page",
    "remove",
]

COUNTED = 1000
"""Todos are counted only up to this number, because counting reads every row."""
KNOWN = ("title", "text", "done")
INVISIBLE = ("Zs", "Zl", "Zp", "Cf", "Mn")
"""The Unicode categories of spaces, format characters, and marks that only modify another character."""
BLANK_GLYPHS = "\u115f\u1160\u2800\u3164\uffa0"
"""The Hangul fillers and the blank Braille pattern, which Unicode counts as letters and a symbol."""


class Invalid(ValueError):
    """Values that cannot be stored. `errors` maps a field name (empty for the whole todo) to an error message."""

    def __init__(self, errors: dict[str, str]) -> None:
        super().__init__(next(iter(errors.values())))
        self.errors = errors


def clean(values: Mapping[str, Any], *, partial: bool = False) -> dict[str, Any]:
    """Return the values as they are stored; `partial` allows a missing title. Raises Invalid."""
    unknown = [name for name in values if name not in KNOWN]
    if unknown:
        raise Invalid({"": f"There is no field {unknown[0][:50]!r} to set; there are title, text and done."})
    if partial and not values:
        raise Invalid({"": "Nothing to change; give at least one of title, text and done."})
    cleaned = {
        name: value.replace("\r\n", "\n") if isinstance(value, str) else value
        for name, value in values.items()
    }
    if isinstance(cleaned.get("title"), str):
        cleaned["title"] = cleaned["title"].strip()
    errors = {name: error for name, value in cleaned.items() if (error := _error(name, value))}
    if not partial and "title" not in values:
        errors["title"] = "The title is missing."
    if errors:
        raise Invalid(errors)
    return cleaned


def _error(name: str, value: object) -> str | None:
    if name == "done":
        return None if isinstance(value, bool) else "The field done must be true or false."
    if not isinstance(value, str):
        return f"The {name} must be a string."
    if name == "title" and _is_blank(value):
        return "The title must not be empty."
    most = TITLE_LENGTH if name == "title" else TEXT_LENGTH
    if len(value) > most:
        return f"The {name} must have at most {most} characters; this one has {len(value)}."
    # PostgreSQL cannot store NUL or a lone surrogate. Other control characters have no use in a todo.
    allowed = "\t" if name == "title" else "\n\t"
    if any(unicodedata.category(char) in ("Cc", "Cs") and char not in allowed for char in value):
        return (
            f"The {name} must not contain control characters{' or line breaks' if name == 'title' else ''}."
        )
    return None


def _is_blank(text: str) -> bool:
    """Return whether the text shows nothing. Invisible characters are valid beside others, as in emoji sequences."""
    return all(
        unicodedata.category(char) in INVISIBLE or char in BLANK_GLYPHS or char == "\t" for char in text
    )


def page(
    session: Session, *, limit: int, after: int | None = None, done: bool | None = None
) -> tuple[list[Todo], int | None]:
    """Return up to `limit` todos with ids below `after`, newest first, and the `after` of the next page."""
    query = select(Todo).order_by(Todo.todo_id.desc()).limit(limit + 1)
    if after is not None:
        query = query.where(Todo.todo_id < after)
    if done is not None:
        query = query.where(Todo.done.is_(done))
    rows = list(session.scalars(query))
    return rows[:limit], rows[limit - 1].todo_id if len(rows) > limit else None


def newer_page(session: Session, *, limit: int, after: int, done: bool | None) -> int | None:
    """Return the `after` of the page before the one that begins below `after`, or None if that is the first page."""
    query = select(Todo.todo_id).where(Todo.todo_id >= after).order_by(Todo.todo_id).offset(limit).limit(1)
    return session.scalar(query if done is None else query.where(Todo.done.is_(done)))


def counts(session: Session) -> dict[str, int] | None:
    """Return the numbers of all, open and done todos, or None if there are more than COUNTED."""
    # The order makes PostgreSQL use the primary key, instead of scanning a table that deletions have left mostly empty.
    newest = select(Todo.done).order_by(Todo.todo_id.desc()).limit(COUNTED + 1).subquery()
    total, done = session.execute(select(func.count(), func.count().filter(newest.c.done))).one()
    return {"all": total, "open": total - done, "done": done} if total <= COUNTED else None


def get(session: Session, todo_id: int) -> Todo | None:
    """Return the todo, or None."""
    return session.get(Todo, todo_id) if todo_id <= MAX_ID else None


def add(session: Session, values: Mapping[str, Any]) -> Todo:
    """Store a new todo of cleaned values and return it with its id."""
    todo = Todo(**{"text": "", "done": False, **values})
    session.add(todo)
    session.flush()
    return todo


def change(session: Session, todo_id: int, values: Mapping[str, Any]) -> Todo | None:
    """Set the cleaned values and return the todo, or None if it does not exist."""
    # Use one UPDATE instead of read-then-write, so that concurrent edits of different fields are both kept.
    if todo_id > MAX_ID:
        return None
    query = update(Todo).where(Todo.todo_id == todo_id).values(**values).returning(Todo)
    return session.scalars(query).one_or_none()


def lock(session: Session, todo_id: int) -> Todo | None:
    """Return the todo or None, and keep others from changing it until the transaction ends."""
    # An UPDATE that changes nothing, because SQLite has no SELECT FOR UPDATE.
    return change(session, todo_id, {"done": Todo.done})


def remove(session: Session, todo_id: int) -> bool:
    """Delete the todo; False when there was none."""
    if todo_id > MAX_ID:
        return False
    query = delete(Todo).where(Todo.todo_id == todo_id).returning(Todo.todo_id)
    return session.scalars(query).one_or_none() is not None
