"""Answer every error with a short message: JSON below /api, a page elsewhere, never a stack trace."""

from __future__ import annotations

from traceback import format_tb

from flask import Flask, current_app, jsonify, render_template, request
from flask.typing import ResponseReturnValue
from sqlalchemy.exc import (
    DataError,
    InterfaceError,
    NotSupportedError,
    OperationalError,
    SQLAlchemyError,
    TimeoutError,
)
from werkzeug.exceptions import HTTPException

from app import db
from app.retry import Reused
from app.todos import Invalid

__all__ = ["RETRY", "init_app", "report"]

RETRY = {"Retry-After": "1"}
"""The header sent with every 503. The delay is short because a failover takes only seconds."""
UNKNOWN = "The connection to the database was lost. Check whether your change was saved before you try again."
EXPECTED = (OperationalError, InterfaceError, TimeoutError, NotSupportedError)
"""Errors that a failover causes, logged in one line each. NotSupportedError is a standby refusing BEGIN READ WRITE."""
MESSAGES = {
    404: "There is nothing here.",
    405: "This address does not answer that method.",
    413: "The request is too large.",
    500: "Something went wrong here; the log has the details.",
}


def init_app(app: Flask) -> None:
    """Install the handlers."""
    app.register_error_handler(HTTPException, _http)
    app.register_error_handler(Invalid, _invalid)
    app.register_error_handler(Reused, _reused)
    app.register_error_handler(SQLAlchemyError, _database)


def report(error: SQLAlchemyError) -> str:
    """Log a database error and return the message for the user."""
    log_line = f"database: {type(error).__name__}: {_without_users_texts(error)}"
    if isinstance(error, EXPECTED):
        current_app.logger.warning(log_line)
    else:
        where = "".join(format_tb(error.__traceback__))
        statement = getattr(error, "statement", None)
        current_app.logger.error("%s\n%s\nTraceback (most recent call last):\n%s", log_line, statement, where)
    message = db.user_message(error)
    # If the connection was lost during a statement, the commit may have succeeded.
    lost = (
        getattr(error, "connection_invalidated", False)
        and db.code(getattr(error, "orig", None)) not in db.STANDBY_ERRORS
    )
    # A request with an idempotency key is safe to send again.
    keyed = "Idempotency-Key" in request.headers or "key" in request.form
    return UNKNOWN if lost and not keyed and request.method not in ("GET", "HEAD") else message


def _without_users_texts(error: SQLAlchemyError) -> str:
    """Return only the error's first line. The later lines quote the row or statement, which contain users' text."""
    if isinstance(error, DataError):
        # A message such as "invalid input syntax for …" quotes the value in its first line.
        return f"SQLSTATE {db.code(error.orig)}"
    return next(iter(str(error).splitlines()), "")


def _database(error: SQLAlchemyError) -> ResponseReturnValue:
    return _answer(report(error), 503, RETRY)


def _invalid(error: Invalid) -> ResponseReturnValue:
    return _answer(str(error), 400)


def _reused(error: Reused) -> ResponseReturnValue:
    return _answer(str(error), 422)


def _http(error: HTTPException) -> ResponseReturnValue:
    # Flask answers redirects itself, so this is an error and has a code.
    response, status = error.get_response(), error.code or 500
    # Keep a description that this application passed to abort(), but replace Werkzeug's default paragraph.
    own = error.description if error.description != type(error).description else None
    text = own or MESSAGES.get(status, error.name + ".")
    allowed = {"Allow": response.headers["Allow"]} if "Allow" in response.headers else {}
    return _answer(text, status, allowed)


def _answer(text: str, status: int, headers: dict[str, str] | None = None) -> ResponseReturnValue:
    if request.path.startswith("/api/"):
        return jsonify(error=text), status, headers or {}
    return render_template("error.html", text=text, status=status), status, headers or {}
