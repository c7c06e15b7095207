"""Retry a request's transaction until its deadline, and apply each write exactly once.

During a failover, transactions fail, and the outcome of a COMMIT whose connection was lost is unknown. So every write
has an idempotency key, from the client or generated here. The key and the write's result are stored in the same
transaction as the write. A repeated request with that key gets the stored result.
"""

from __future__ import annotations

import hashlib
import itertools
import json
import random
import socket
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from functools import partial
from typing import Any, cast

from flask import Flask, current_app, g, has_request_context, request
from sqlalchemy import Connection, Engine, bindparam, delete, select, text, update
from sqlalchemy.exc import DBAPIError, InterfaceError, OperationalError, SQLAlchemyError, TimeoutError
from sqlalchemy.orm import Session

from app import db, metrics
from app.deadline import Deadlines
from app.models import Outcome
from app.request_queue import Queue, pause_s

__all__ = ["Reused", "init_app", "is_transient", "once", "run"]

PRUNE_EVERY, PRUNE_LIMIT = 50, 100
"""On average one write in 50 deletes up to 100 expired outcomes, so they are deleted faster than they are added."""
TRANSIENT = ("57P01", "57P02", "57P03", "53300", *db.STANDBY_ERRORS)
"""SQLSTATEs of a server that is shutting down, starting, out of connections, or no longer primary."""
ATTEMPT_S = 3.0
"""An attempt may take this long, plus the time that its request has already taken.

Then the connection is closed and the transaction is retried under the same key. PgBouncer discards the server
connection of an abandoned transaction, so with a fixed timeout a slow primary would spend its time on logins.
"""
STALE_S = 1.0
"""A request that has queued for this long runs only if its client is still connected."""
INSERT_OUTCOME = text(
    "INSERT INTO outcomes (key, asked, answer, tries, at) VALUES (:key, :asked, :answer, 1, :at) ON CONFLICT DO NOTHING"
).bindparams(bindparam("at", type_=Outcome.at.type))
"""Written as SQL text, because building it with SQLAlchemy for every write would be slow."""
REFUSED = "authenti"
"""Part of every wrong-password error message. Such an error is not retried, because a retry would not help."""


class Reused(ValueError):
    """The idempotency key has already been used for a different request."""


@dataclass
class _Turn:
    """A request's time in the queue and in its slot."""

    queued_at: float = field(default_factory=time.monotonic)
    service_s: float | None = None
    """How long the last transaction took, if it succeeded."""
    has_retried: bool = False


def init_app(app: Flask, deadline_s: float, slots: int, capacity: int, retention: timedelta) -> None:
    """Set the requests' deadline, the size of their queue, and how long outcomes are kept."""
    app.extensions["retention"] = retention
    app.extensions["deadlines"] = Deadlines()
    # A request may queue for two thirds of its deadline. The rest is reserved for a failover.
    app.extensions["queue"] = Queue(slots, capacity, max(deadline_s * 2 / 3, db.POOL_TIMEOUT_S))

    @app.before_request
    def _begin() -> None:
        g.until = time.monotonic() + deadline_s
        g.waits = deadline_s > 0


def run[Result](work: Callable[[Session], Result], *, writes: bool = False) -> Result:
    """Run `work` in a transaction on the primary, and retry while there is no primary.

    Raises SQLAlchemyError at the deadline, or at once if too many requests are already waiting.
    """
    with _slot() as turn:
        return _retry(turn, work, writes=writes)


@contextmanager
def _slot() -> Iterator[_Turn]:
    """Wait for this request's turn, and hold a slot of the queue. Raises TimeoutError."""
    queue: Queue = current_app.extensions["queue"]
    turn = _Turn()
    if not queue.enter(max(g.until, time.monotonic() + db.POOL_TIMEOUT_S)):
        raise TimeoutError("Too many requests wait for the database, or for too long.")
    try:
        # Otherwise clients that time out and retry fill the queue with work whose result reaches none of them.
        if time.monotonic() - turn.queued_at > STALE_S and _has_client_left():
            raise TimeoutError("The client disconnected while its request waited for the database.")
        yield turn
        if turn.has_retried:
            metrics.waited(time.monotonic() - turn.queued_at)
    finally:
        queue.leave(turn.service_s)


def _has_client_left() -> bool:
    client: socket.socket | None = request.environ.get("gunicorn.socket") if has_request_context() else None
    try:
        return client is not None and not client.recv(1, socket.MSG_PEEK | socket.MSG_DONTWAIT)
    except OSError as error:
        return isinstance(error, ConnectionError)


def _retry[Result](turn: _Turn, work: Callable[[Session], Result], *, writes: bool) -> Result:
    """Run `work` until it succeeds or the deadline passes."""
    queue: Queue = current_app.extensions["queue"]
    for tries in itertools.count():
        tried = time.monotonic()
        try:
            result = _try(work, _attempt_s(tried - turn.queued_at, g.until - tried), writes=writes)
        except SQLAlchemyError as error:
            pause = pause_s(tries)
            if not is_transient(error) or time.monotonic() + pause > g.until:
                raise
            if isinstance(error, DBAPIError) and time.monotonic() - tried < ATTEMPT_S:
                # Only a quick failure indicates an outage. After a timeout, the database may just be slow.
                queue.record_outage()
            turn.has_retried = True
            metrics.count("retries", db.code(getattr(error, "orig", None)) or type(error).__name__)
        else:
            turn.service_s = time.monotonic() - tried
            if g.now is not None:
                queue.answered_in(g.now.epoch)
            return result
        time.sleep(pause)
    raise AssertionError


def _attempt_s(taken_s: float, left_s: float) -> float:
    """Return the timeout of an attempt. It leaves time for a last one, in case this one meets a frozen pooler."""
    return max(ATTEMPT_S, min(ATTEMPT_S + taken_s, left_s - ATTEMPT_S))


def _try[Result](work: Callable[[Session], Result], timeout_s: float, *, writes: bool) -> Result:
    engine: Engine = current_app.extensions["db"].kw["bind"]
    with engine.connect() as connection, _deadline(connection, timeout_s):
        with db.committed(connection) as session:
            result = work(session)
        g.wrote, g.now = writes, connection.info.get(db.KNOWN)
        return result


@contextmanager
def _deadline(connection: Connection, timeout_s: float) -> Iterator[None]:
    if connection.dialect.name == "sqlite" or not g.waits:
        yield
        return
    descriptor = cast("Any", connection.connection.dbapi_connection).fileno()
    with current_app.extensions["deadlines"].closing(descriptor, min(g.until, time.monotonic() + timeout_s)):
        yield


def is_transient(error: SQLAlchemyError) -> bool:
    """Return whether a retry may help: the connection was lost, was unavailable, or did not reach a primary."""
    if isinstance(error, TimeoutError):
        # SQLAlchemy's pool was exhausted, because a readiness probe took this request's connection.
        return True
    if not isinstance(error, DBAPIError) or not hasattr(error.orig, "pgcode"):
        return False
    code = db.code(error.orig)
    if code is not None:
        return code in TRANSIENT or code.startswith("08")
    lost = error.connection_invalidated or isinstance(error, (OperationalError, InterfaceError))
    return lost and REFUSED not in str(error.orig)


def once(key: str, operation: Any, work: Callable[[Session], Any]) -> Any:
    """Run the write `work` once per key, and return its result, which must be JSON-serializable.

    `operation` describes the request. Raises Reused if the key was used for a different operation, and
    SQLAlchemyError as `run` does.
    """
    if not current_app.extensions["retention"]:
        return run(work, writes=True)
    digest = hashlib.sha256(json.dumps(operation, sort_keys=True).encode()).hexdigest()

    def write(session: Session) -> Any:
        result = work(session)
        _store_outcome(session, key, digest, result)
        return result

    while True:
        # Both steps use one slot. After a failover, a second wait in the queue could outlast the request's deadline.
        with _slot() as turn:
            try:
                return _retry(turn, write, writes=True)
            except _Known:
                known = _retry(turn, partial(_known, key=key), writes=True)
        if known is not None:
            stored_digest, answer = known
            if stored_digest != digest:
                raise Reused("This key was used for a different request. Use a new key.")
            return json.loads(answer)


class _Known(Exception):
    """The key already has an outcome. Raising this rolls back the repeated write."""


def _store_outcome(session: Session, key: str, digest: str, result: Any) -> None:
    """Store the outcome. A concurrent request with the same key blocks here until the first one has finished."""
    row = {"key": key, "asked": digest, "answer": json.dumps(result), "at": datetime.now(UTC)}
    noted: Any = session.execute(INSERT_OUTCOME, row)
    if not noted.rowcount:
        raise _Known
    if random.randrange(PRUNE_EVERY) == 0:
        _prune(session)


def _known(session: Session, key: str) -> tuple[str, str] | None:
    """Return the stored request digest and result, or None if the outcome has expired in the meantime.

    This is an UPDATE on purpose. Its commit waits for a standby's acknowledgement, which also covers the earlier commit
    whose connection was lost.
    """
    again = update(Outcome).where(Outcome.key == key).values(tries=Outcome.tries + 1)
    row = session.execute(again.returning(Outcome.asked, Outcome.answer)).one_or_none()
    return None if row is None else (row.asked, row.answer)


def _prune(session: Session) -> None:
    retention: timedelta = current_app.extensions["retention"]
    old = select(Outcome.key).where(Outcome.at < datetime.now(UTC) - retention).order_by(Outcome.at)
    # Skip rows that another request is already deleting.
    gone = delete(Outcome).where(Outcome.key.in_(old.limit(PRUNE_LIMIT).with_for_update(skip_locked=True)))
    session.execute(gone, execution_options={"synchronize_session": False})
