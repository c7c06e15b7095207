"""The server-rendered pages: list, new, edit, done, delete. They work without JavaScript."""

from __future__ import annotations

import uuid
from typing import Any

from flask import Blueprint, abort, make_response, redirect, render_template, request, url_for
from flask.typing import ResponseReturnValue
from sqlalchemy.exc import SQLAlchemyError
from sqlalchemy.orm import Session

from app import todos
from app.api import ABSENT
from app.errors import RETRY, report
from app.models import KEY_LENGTH, MAX_ID, TEXT_LENGTH, TITLE_LENGTH, Todo
from app.reads import read
from app.retry import Reused, once

__all__ = ["bp"]

bp = Blueprint("pages", __name__)

PAGE = 20
SHOW = {"all": None, "open": False, "done": True}
COOKIE = "notice"
# The notice shown after a change. Its cookie holds only a key of this dict, never text. The cookie therefore needs no
# signature, and the replicas need no shared signing secret.
NOTICES = {
    "added": "Todo added.",
    "saved": "Changes saved.",
    "done": "Marked as done.",
    "open": "Marked as open again.",
    "deleted": "Todo deleted.",
}


AGAIN = "This form was sent before, with other values. Send it once more to store these, too."


@bp.app_context_processor
def _common() -> dict[str, Any]:
    return {"title_length": TITLE_LENGTH, "text_length": TEXT_LENGTH, "new_key": _new_key}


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


def _back(notice: str) -> ResponseReturnValue:
    response = redirect(url_for("pages.index", **_here()), 303)
    response.set_cookie(COOKIE, notice, max_age=30, httponly=True, samesite="Lax")
    return response


def _existing(todo_id: int) -> Todo:
    return read(lambda session: todos.get(session, todo_id)) or abort(404, ABSENT)


def _form(
    todo_id: int | None,
    values: dict[str, Any],
    errors: dict[str, str] | None = None,
    trouble: str = "",
    key: str | None = None,
) -> str:
    context = {"errors": errors or {}, "trouble": trouble, "key": key or _new_key()}
    return render_template("form.html", todo_id=todo_id, values=values, **context)


@bp.get("/")
def index() -> ResponseReturnValue:
    """Show a page of todos, newest first, with a notice about the last change."""
    here = _here()
    done = SHOW[here["show"] or "all"]
    (rows, following), (n_open, n_done) = read(
        lambda session: (
            todos.page(session, limit=PAGE, after=here["after"], done=done),
            todos.counts(session),
        )
    )
    notice = NOTICES.get(request.cookies.get(COOKIE, ""))
    page = render_template(
        "list.html", todos=rows, following=following, n_open=n_open, n_done=n_done, notice=notice, **here
    )
    response = make_response(page)
    if COOKIE in request.cookies:
        response.delete_cookie(COOKIE, httponly=True, samesite="Lax")
    return response


@bp.get("/new")
def new() -> ResponseReturnValue:
    """Show an empty form."""
    return _form(None, {"title": "", "text": ""})


@bp.post("/new")
def create() -> ResponseReturnValue:
    """Store the form as a new todo."""
    return _store(None, "added")


@bp.get("/<int:todo_id>/edit")
def edit(todo_id: int) -> ResponseReturnValue:
    """Show the form with a todo's values."""
    return _form(todo_id, _existing(todo_id).to_json())


@bp.post("/<int:todo_id>/edit")
def save(todo_id: int) -> ResponseReturnValue:
    """Save the form's values to an existing todo."""
    return _store(todo_id, "saved")


def _store(todo_id: int | None, notice: str) -> ResponseReturnValue:
    values = {"title": request.form.get("title", ""), "text": request.form.get("text", "")}
    key = _key()
    try:
        cleaned = todos.clean(values)
        found = once(key, ["store", todo_id, cleaned], lambda session: _stored(session, todo_id, cleaned))
    except todos.Invalid as error:
        return _form(todo_id, values, error.errors), 400
    except Reused:
        # The user went back in the browser and sent the same form with other values.
        return _form(todo_id, values, trouble=AGAIN), 422
    except SQLAlchemyError as error:
        # Show the form again, so that the user's input is not lost. Keep the idempotency key: the write may have been
        # saved, and resending the form must not apply it twice.
        return _form(todo_id, values, trouble=report(error), key=key), 503, RETRY
    return _back(notice) if found else abort(404, ABSENT)


def _stored(session: Session, todo_id: int | None, cleaned: dict[str, Any]) -> bool:
    if todo_id is None:
        todos.add(session, cleaned)
        return True
    return todos.change(session, todo_id, cleaned) is not None


@bp.post("/<int:todo_id>/done")
def toggle(todo_id: int) -> ResponseReturnValue:
    """Mark the todo as done or open. The form names the new state, so sending it twice is harmless."""
    done = {"1": True, "0": False}.get(request.form.get("done", ""))
    if done is None:
        abort(400, "The field done must be 1 or 0.")
    found = once(
        _key(),
        ["done", todo_id, done],
        lambda session: todos.change(session, todo_id, {"done": done}) is not None,
    )
    return _back("done" if done else "open") if found else abort(404, ABSENT)


@bp.get("/<int:todo_id>/delete")
def confirm(todo_id: int) -> ResponseReturnValue:
    """Ask before deleting."""
    return render_template("delete.html", todo=_existing(todo_id))


@bp.post("/<int:todo_id>/delete")
def remove(todo_id: int) -> ResponseReturnValue:
    """Delete a todo."""
    found = once(_key(), ["remove", todo_id], lambda session: todos.remove(session, todo_id))
    return _back("deleted") if found else abort(404, ABSENT)
