"""A request waits for the database: it tries again until its deadline, and what it writes is written once.

While there is no primary, each transaction fails at once or after a moment, and nobody knows whether a lost COMMIT was
done. So every write has a key, the client's or one of its own, and stands with its outcome in one row that is
written in the same transaction. Whoever comes again with the key gets that outcome.
"""

from __future__ import annotations

import hashlib
import itertools
import json
import random
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from functools import partial
from typing import Any, TypeVar, cast

from flask import Flask, current_app, g
from sqlalchemy import Connection, Engine, bindparam, delete, select, text, update
from sqlalchemy.exc import DBAPIError, InterfaceError, OperationalError, SQLAlchemyError, TimeoutError
from sqlalchemy.orm import Session

from app import db, metrics
from app.deadline import Deadlines
from app.models import Outcome
from app.request_queue import Queue, pause_s

__all__ = ["Reused", "init_app", "once", "passes", "run"]

Result = TypeVar("Result")
FORGET_EVERY, FORGOTTEN = 50, 100
"""One of so many writes removes so many old outcomes at most: more than are added, so that they never pile up."""
PASSING = ("57P01", "57P02", "57P03", "53300", *db.STANDBY_SAYS)
"""SQLSTATEs of a server that ends, starts, is full for a moment, or is no primary any more."""
ATTEMPT_S = 3.0
"""For a transaction. A connection whose other end hangs is closed then: its work is done again, and once."""
NOTE = text(
    "INSERT INTO outcomes (key, asked, answer, tries, at) VALUES (:key, :asked, :answer, 1, :at) ON CONFLICT DO NOTHING"
).bindparams(bindparam("at", type_=Outcome.at.type))
"""As text: it is built for each write."""
REFUSED = "authenti"
"""In every sentence about a wrong password: nothing that waiting would mend."""


class Reused(ValueError):
    """The key has been used for something else."""


def init_app(app: Flask, deadline_s: float, places: int, most: int, kept: timedelta) -> None:
    """Let requests wait for so long, and keep outcomes for who comes again; see Queue for the others."""
    app.extensions["kept"] = kept
    app.extensions["deadlines"] = Deadlines()
    # The rest of the deadline is for a database that is away.
    app.extensions["queue"] = Queue(places, most, max(deadline_s * 2 / 3, db.POOL_TIMEOUT_S))

    @app.before_request
    def _begin() -> None:
        g.until = time.monotonic() + deadline_s
        g.waits = deadline_s > 0


def run(work: Callable[[Session], Result], *, writes: bool = False) -> Result:
    """Do it in a transaction on the primary, again while there is none.

    Raises SQLAlchemyError at the deadline, and at once when too many requests wait already.
    """
    queue: Queue = current_app.extensions["queue"]
    began = time.monotonic()
    if not queue.enter(max(g.until, time.monotonic() + db.POOL_TIMEOUT_S)):
        raise TimeoutError("Too many requests wait for the database, or for too long.")
    took_s = None
    try:
        for tries in itertools.count():
            tried = time.monotonic()
            try:
                result = _try(work, writes=writes)
            except SQLAlchemyError as error:
                pause = pause_s(tries)
                if not passes(error) or time.monotonic() + pause > g.until:
                    raise
                if isinstance(error, DBAPIError) and time.monotonic() - tried < ATTEMPT_S:
                    # Else it may be there, and just slow.
                    queue.away()
                metrics.count("retries", db.code(getattr(error, "orig", None)) or type(error).__name__)
            else:
                took_s = time.monotonic() - tried
                if g.now is not None:
                    queue.answered_in(g.now.epoch)
                if tries:
                    metrics.waited(time.monotonic() - began)
                return result
            time.sleep(pause)
    finally:
        queue.leave(took_s)
    raise AssertionError


def _try(work: Callable[[Session], Result], *, writes: bool) -> Result:
    engine: Engine = current_app.extensions["db"].kw["bind"]
    with engine.connect() as connection, _deadline(connection):
        with db.committed(connection) as session:
            result = work(session)
        g.wrote, g.now = writes, connection.info.get(db.KNOWN)
        return result


@contextmanager
def _deadline(connection: Connection) -> Iterator[None]:
    if connection.dialect.name == "sqlite" or not g.waits:
        yield
        return
    descriptor = cast("Any", connection.connection.dbapi_connection).fileno()
    with current_app.extensions["deadlines"].closing(descriptor, min(g.until, time.monotonic() + ATTEMPT_S)):
        yield


def passes(error: SQLAlchemyError) -> bool:
    """Tell whether waiting may help: the connection is lost, cannot be had, or leads to no primary."""
    if isinstance(error, TimeoutError):
        # A probe has the connection that this request was to have.
        return True
    if not isinstance(error, DBAPIError) or not hasattr(error.orig, "pgcode"):
        return False
    code = db.code(error.orig)
    if code is not None:
        return code in PASSING or code.startswith("08")
    lost = error.connection_invalidated or isinstance(error, (OperationalError, InterfaceError))
    return lost and REFUSED not in str(error.orig)


def once(key: str, asked: Any, work: Callable[[Session], Any]) -> Any:
    """Do it, or return what it gave the last time; what it gives must be JSON.

    asked: what the key stands for. Raises Reused when that was something else, and SQLAlchemyError as `run` does.
    """
    if not current_app.extensions["kept"]:
        return run(work, writes=True)
    digest = hashlib.sha256(json.dumps(asked, sort_keys=True).encode()).hexdigest()

    def write(session: Session) -> Any:
        result = work(session)
        _note(session, key, digest, result)
        return result

    while True:
        try:
            return run(write, writes=True)
        except _Known:
            known = run(partial(_known, key=key), writes=True)
        if known is not None:
            was_asked, answer = known
            if was_asked != digest:
                raise Reused("This key was used for something else; take a new one.")
            return json.loads(answer)


class _Known(Exception):
    """The key has an outcome: what was just done again is rolled back."""


def _note(session: Session, key: str, digest: str, result: Any) -> None:
    """Write the outcome. A concurrent request with the same key waits here until the first is done."""
    row = {"key": key, "asked": digest, "answer": json.dumps(result), "at": datetime.now(UTC)}
    noted: Any = session.execute(NOTE, row)
    if not noted.rowcount:
        raise _Known
    if random.randrange(FORGET_EVERY) == 0:
        _forget(session)


def _known(session: Session, key: str) -> tuple[str, str] | None:
    """Return what was asked and answered; None when that was forgotten by now.

    It writes: the commit then waits for a standby, which has what an earlier, lost commit wrote, too.
    """
    again = update(Outcome).where(Outcome.key == key).values(tries=Outcome.tries + 1)
    row = session.execute(again.returning(Outcome.asked, Outcome.answer)).one_or_none()
    return None if row is None else (row.asked, row.answer)


def _forget(session: Session) -> None:
    kept: timedelta = current_app.extensions["kept"]
    old = select(Outcome.key).where(Outcome.at < datetime.now(UTC) - kept).order_by(Outcome.at)
    # Whoever is at it already does it alone.
    gone = delete(Outcome).where(Outcome.key.in_(old.limit(FORGOTTEN).with_for_update(skip_locked=True)))
    session.execute(gone, execution_options={"synchronize_session": False})
