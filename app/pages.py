"""The server-rendered pages: list, new, edit, done, delete. They work without JavaScript."""

from __future__ import annotations

import time
import uuid
from collections.abc import Callable, Mapping
from typing import Any

from flask import Blueprint, abort, g, make_response, redirect, render_template, request, url_for
from flask.typing import ResponseReturnValue
from sqlalchemy.exc import SQLAlchemyError
from sqlalchemy.orm import Session

from app import edits, todos
from app.errors import RETRY, report
from app.models import KEY_LENGTH, MAX_ID, TEXT_LENGTH, TITLE_LENGTH, Todo
from app.reads import read
from app.retry import Reused, once

__all__ = ["bp"]

bp = Blueprint("pages", __name__)

PAGE = 20
SHOW = {"all": None, "open": False, "done": True}
NOTICE, WAITED = "notice", "waited"
"""The cookies for the notice after a change: a key of NOTICES, and the seconds that the change took.

They never hold text. They therefore need no signature, and the replicas need no shared signing secret.
"""
NOTICES = {
    "added": "Todo added.",
    "saved": "Changes saved.",
    "done": "Marked as done.",
    "open": "Marked as open again.",
    "deleted": "Todo deleted.",
    "gone": "That todo has been deleted.",
}
NOTICEABLE_S = 2
AGAIN = "This form was sent before, with other values. Send it once more to store these, too."
DELETED = "This todo was deleted while you edited it. You can add your text as a new todo."
CONFLICT = (
    "This todo was changed while you edited it. Nothing is saved yet. Save again to replace that change."
)


@bp.app_context_processor
def _common() -> dict[str, Any]:
    return {"title_length": TITLE_LENGTH, "text_length": TEXT_LENGTH, "new_key": _new_key, "here": _here()}


def _new_key() -> str:
    return uuid.uuid4().hex


def _key() -> str:
    """Return the form's hidden idempotency key, or a new one if it is missing or invalid."""
    key = request.form.get("key", "")
    return key if 0 < len(key) <= KEY_LENGTH and key.isascii() and key.isprintable() else _new_key()


def _here() -> dict[str, Any]:
    """Return the list's filter and page from the query string, ignoring invalid values."""
    show, after = request.args.get("show"), request.args.get("after", type=int)
    return {
        "show": show if show in ("open", "done") else None,
        "after": after if after and 0 < after <= MAX_ID else None,
    }


def _back(notice: str, todo_id: int | None) -> ResponseReturnValue:
    """Redirect to the place of a todo in the list that the user came from, or to the newest todos."""
    place = {} if todo_id is None else {**_here(), "at": todo_id}
    response = redirect(url_for("pages.index", **place), 303)
    for name, value in ((NOTICE, notice), (WAITED, f"{g.get('write_s', 0):.0f}")):
        response.set_cookie(name, value, max_age=30, httponly=True, samesite="Lax")
    return response


def _notice() -> str:
    notice, waited = (
        NOTICES.get(request.cookies.get(NOTICE, ""), ""),
        request.cookies.get(WAITED, 0, type=int),
    )
    if notice and waited >= NOTICEABLE_S:
        return f"{notice} The database took {waited} s to answer."
    return notice


def _write(key: str, operation: list[Any], work: Callable[[Session], bool]) -> bool:
    began = time.monotonic()
    found: bool = once(key, operation, work)
    g.write_s = time.monotonic() - began
    return found


def _if_meant(todo: Todo | None) -> Todo | None:
    """Return the todo, unless the link or form was made for an earlier todo with the same id."""
    return todo if todo and request.args.get("created") in (None, todo.created) else None


@bp.get("/")
def index() -> ResponseReturnValue:
    """Show a page of todos, newest first, with a notice about the last change."""
    here, notice = _here(), _notice()
    after, done = here["after"], SHOW[here["show"] or "all"]
    try:
        (rows, older), newer, counts = read(
            lambda session: (
                todos.page(session, limit=PAGE, after=after, done=done),
                after and todos.newer_page(session, limit=PAGE, after=after, done=done),
                todos.counts(session),
            )
        )
    except SQLAlchemyError as error:
        if not notice:
            raise
        # The usual request to try again would make the user repeat a change that is already stored.
        report(error)
        text = "The list cannot be shown right now, because the database does not answer."
        return render_template("error.html", notice=notice, text=text, status=503), 503, RETRY
    context = {"todos": rows, "older": older, "newer": newer, "counts": counts, "counted": todos.COUNTED}
    response = make_response(render_template("list.html", notice=notice, focused=_focused(rows), **context))
    for name in {NOTICE, WAITED} & request.cookies.keys():
        response.delete_cookie(name, httponly=True, samesite="Lax")
    return response


def _focused(rows: list[Todo]) -> Todo | None:
    """Return the todo that the user comes back to, or its neighbour if it has left the list."""
    at = request.args.get("at", type=int)
    if at is None or not rows:
        return None
    return next((todo for todo in rows if todo.todo_id <= at), rows[-1])


@bp.get("/new")
def new() -> ResponseReturnValue:
    """Show an empty form."""
    return _form(None, {"title": "", "text": ""})


@bp.post("/new")
def create() -> ResponseReturnValue:
    """Store the form as a new todo."""
    return _store(None)


@bp.get("/<int:todo_id>/edit")
def edit(todo_id: int) -> ResponseReturnValue:
    """Show the form with a todo's values."""
    todo = _if_meant(read(lambda session: todos.get(session, todo_id)))
    if todo is None:
        return _back("gone", todo_id)
    values = edits.fields(todo)
    return _form(todo_id, values, shown=edits.digests(values), created=todo.created)


@bp.post("/<int:todo_id>/edit")
def save(todo_id: int) -> ResponseReturnValue:
    """Save the fields that the user has changed."""
    return _store(todo_id)


def _form(todo_id: int | None, values: Mapping[str, str], **context: Any) -> str:
    usual = {"errors": {}, "theirs": {}, "shown": _shown(), "created": request.args.get("created")}
    return render_template("form.html", todo_id=todo_id, values=values, **(usual | context))


def _shown() -> dict[str, str]:
    """Return the digests of the values with which the form was opened."""
    return {name: digest for name in edits.FIELDS if (digest := request.form.get(f"shown_{name}"))}


def _store(todo_id: int | None) -> ResponseReturnValue:
    values = {name: request.form.get(name, "") for name in edits.FIELDS}
    key = _key()
    try:
        cleaned = todos.clean(values)
        found = _write(key, ["store", todo_id, cleaned], lambda session: _stored(session, todo_id, cleaned))
    except todos.Invalid as error:
        return _form(todo_id, values, errors=error.errors), 400
    except edits.Conflict as conflict:
        shown = _shown() | edits.digests(conflict.theirs)
        return _form(todo_id, values, trouble=CONFLICT, theirs=conflict.theirs, shown=shown), 409
    except Reused:
        # The user went back in the browser and sent the same form with other values.
        return _form(todo_id, values, trouble=AGAIN), 422
    except SQLAlchemyError as error:
        # Show the form again, so that the user's input is not lost. Keep the idempotency key: the write may have been
        # saved, and resending the form must not apply it twice.
        return _form(todo_id, values, trouble=report(error), key=key), 503, RETRY
    if not found:
        return _form(None, values, trouble=DELETED, shown={}), 404
    return _back("added" if todo_id is None else "saved", todo_id)


def _stored(session: Session, todo_id: int | None, cleaned: dict[str, Any]) -> bool:
    if todo_id is None:
        todos.add(session, cleaned)
        return True
    todo = _if_meant(todos.lock(session, todo_id))
    if todo and (changes := edits.merge(_shown(), cleaned, edits.fields(todo))):
        todos.change(session, todo_id, changes)
    return todo is not None


@bp.post("/<int:todo_id>/done")
def toggle(todo_id: int) -> ResponseReturnValue:
    """Mark the todo as done or open. The form names the new state, so sending it twice is harmless."""
    done = {"1": True, "0": False}.get(request.form.get("done", ""))
    if done is None:
        abort(400, "The field done must be 1 or 0.")

    def mark(session: Session) -> bool:
        return bool(
            _if_meant(todos.lock(session, todo_id)) and todos.change(session, todo_id, {"done": done})
        )

    notice = "done" if done else "open"
    return _back(notice if _write(_key(), ["done", todo_id, done], mark) else "gone", todo_id)


@bp.get("/<int:todo_id>/delete")
def confirm(todo_id: int) -> ResponseReturnValue:
    """Ask before deleting."""
    todo = _if_meant(read(lambda session: todos.get(session, todo_id)))
    return render_template("delete.html", todo=todo) if todo else _back("gone", todo_id)


@bp.post("/<int:todo_id>/delete")
def remove(todo_id: int) -> ResponseReturnValue:
    """Delete a todo."""

    def delete(session: Session) -> bool:
        return bool(_if_meant(todos.lock(session, todo_id)) and todos.remove(session, todo_id))

    return _back("deleted" if _write(_key(), ["remove", todo_id], delete) else "gone", todo_id)
