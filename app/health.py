"""The liveness probe /healthz, and the readiness probe /readyz, which needs the database and fails at shutdown."""

from __future__ import annotations

from flask import Blueprint
from flask.typing import ResponseReturnValue
from sqlalchemy import select
from sqlalchemy.exc import SQLAlchemyError

from app import drain
from app.db import transaction
from app.errors import RETRY, report
from app.models import Outcome, Todo

__all__ = ["bp"]

bp = Blueprint("health", __name__)

TEXT = {"Content-Type": "text/plain; charset=utf-8"}


@bp.get("/healthz")
def healthz() -> ResponseReturnValue:
    """Answer without using the database, because restarting this process would not repair a database outage."""
    return "ok\n", TEXT


@bp.get("/readyz")
def readyz() -> ResponseReturnValue:
    """Answer 200 when the database answers with all tables, 503 with the reason otherwise."""
    if drain.begun():
        return "shutting down\n", 503, TEXT | RETRY
    try:
        with transaction() as session:
            for column in (Todo.todo_id, Outcome.key):
                session.execute(select(column).limit(1))
    except SQLAlchemyError as error:
        return report(error) + "\n", 503, TEXT | RETRY
    return "ready\n", TEXT
