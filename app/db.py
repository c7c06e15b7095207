"""Create the SQLAlchemy engines, and run one transaction per request."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from flask import Flask, current_app
from sqlalchemy import URL, Connection, Engine, ExceptionContext, create_engine, event
from sqlalchemy.exc import SQLAlchemyError
from sqlalchemy.orm import Session, sessionmaker

from app.login import log_in
from app.seen import POSITION, seen
from app.settings import Settings, SettingsError

__all__ = [
    "KNOWN",
    "STANDBY_ERRORS",
    "code",
    "committed",
    "init_app",
    "make_engine",
    "make_reader",
    "transaction",
    "user_message",
]

CONNECT_ARGS: dict[str, Any] = {
    # pgpool routes sessions with this name to the primary.
    "application_name": "todo-rw",
    # If the host has several addresses, libpq 16 and later tries them in random order.
    "load_balance_hosts": "random",
    "connect_timeout": 2,
    # Give up on a peer that vanished without a TCP reset after 2 to 3 s, whether or not data is in flight. The request
    # then still has time to try the other pooler pod.
    "keepalives": 1,
    "keepalives_idle": 1,
    "keepalives_interval": 1,
    "keepalives_count": 2,
    "tcp_user_timeout": 2000,
}
POOL_TIMEOUT_S = 2
"""Longest wait for a free connection of the pool."""
POOL_RECYCLE_S = 300
"""Connections are replaced at this age, so that a restarted pooler pod gets its share of them again."""

BEGINS, KNOWN = "begins", "known"
"""Keys of `connection.info`: the next statement must begin a transaction; the server's last known WAL position."""
BEGIN = "BEGIN READ WRITE; "
"""Begins every transaction on the primary, even one that only reads, because a standby refuses this statement.

A pgpool that has just lost the primary may route to a standby, which would otherwise return stale data.
"""
COMMIT = "COMMIT; "

UNREACHABLE = "The database cannot be reached right now; please try again in a moment."
NO_TABLES = "The tables are missing; run `python -m app migrate` once."
UNDEFINED_TABLE = "42P01"
STANDBY_ERRORS = ("25006", "0A000")
"""The SQLSTATEs with which a standby refuses a write, and BEGIN READ WRITE."""


def make_engine(settings: Settings) -> Engine:
    """Return the engine of the settings' URL. Raises SettingsError when SQLite's folder cannot be made."""
    if settings.url.drivername == "sqlite":
        try:
            Path(settings.url.database or ".").parent.mkdir(parents=True, exist_ok=True)
        except OSError as error:
            raise SettingsError(
                f"TODO_DSN must name a PostgreSQL or a writable place: {settings.url.database} "
                f"cannot be made ({error.strerror})."
            ) from None
        return create_engine(settings.url, hide_parameters=True)
    engine = _pool(settings, settings.url, settings.pool_size - settings.readers, connect_args=CONNECT_ARGS)
    log_in(engine, settings, settings.pooled_port)
    event.listen(engine, "handle_error", _leave_standby)
    event.listen(engine, "before_cursor_execute", _begin, retval=True)
    return engine


def make_reader(settings: Settings) -> Engine | None:
    """Return an engine that connects to the standbys, or None if no read port is configured."""
    if not settings.readers:
        return None
    url = settings.url.set(port=settings.read_port)
    engine = _pool(
        settings, url, settings.readers, connect_args=CONNECT_ARGS | {"application_name": "todo-ro"}
    )
    log_in(engine, settings)
    return engine


def _pool(settings: Settings, url: URL, size: int, **options: Any) -> Engine:
    return create_engine(
        url,
        # Keep statement parameters out of error messages: errors are logged, and the parameters contain users' text.
        hide_parameters=True,
        pool_size=size,
        # A login costs more than most requests, so keep every connection open.
        max_overflow=0,
        pool_use_lifo=True,
        # Skip the pre-ping when requests retry: a dead connection then costs only one retry.
        pool_pre_ping=settings.deadline_s == 0,
        pool_timeout=POOL_TIMEOUT_S,
        pool_recycle=POOL_RECYCLE_S,
        # Save round trips, each of which wakes the application, the pooler and PostgreSQL. Reads need no transaction,
        # and `committed` sends BEGIN together with the first statement.
        isolation_level="AUTOCOMMIT",
        **options,
    )


def _leave_standby(context: ExceptionContext) -> None:
    # A former primary still answers SQLAlchemy's ping. Discard the connection, or writes would keep going to it.
    if code(context.original_exception) in STANDBY_ERRORS:
        context.is_disconnect = True


def code(error: BaseException | None) -> str | None:
    """Return the error's five-character SQLSTATE, or None if PostgreSQL did not answer."""
    sqlstate = getattr(error, "pgcode", None)
    return sqlstate if isinstance(sqlstate, str) else None


def init_app(app: Flask, engine: Engine) -> None:
    """Register the engine with the application."""
    app.extensions["db"] = sessionmaker(engine, expire_on_commit=False)


@contextmanager
def transaction() -> Iterator[Session]:
    """Open a session of the current application; commits at the end, rolls back on an exception."""
    engine: Engine = current_app.extensions["db"].kw["bind"]
    with engine.connect() as connection, committed(connection) as session:
        yield session


@contextmanager
def committed(connection: Connection) -> Iterator[Session]:
    """Open a session for one transaction. After the commit, `connection.info[KNOWN]` holds the server's WAL position.

    If the commit raises, the transaction may or may not have been committed.
    """
    sessions: sessionmaker[Session] = current_app.extensions["db"]
    connection.info[BEGINS] = True
    try:
        with sessions(bind=connection) as session:
            yield session
            _commit(connection, session)
    except BaseException:
        _roll_back(connection)
        raise


def _begin(
    connection: Connection, cursor: object, statement: str, parameters: Any, *_: object
) -> tuple[str, Any]:
    if connection.info.pop(BEGINS, False):
        statement = BEGIN + statement
    return statement, parameters


def _commit(connection: Connection, session: Session) -> None:
    if connection.dialect.name == "sqlite":
        session.commit()
    else:
        session.flush()
        connection.info[KNOWN] = seen(connection.exec_driver_sql(COMMIT + POSITION).one())


def _roll_back(connection: Connection) -> None:
    """Roll back on the server. SQLAlchemy runs in autocommit mode and does not know of the open transaction."""
    if connection.dialect.name == "sqlite" or connection.invalidated or connection.info.pop(BEGINS, False):
        return
    try:
        connection.exec_driver_sql("ROLLBACK")
    except SQLAlchemyError:
        connection.invalidate()


def user_message(error: SQLAlchemyError) -> str:
    """Return the message that a user sees for a database error. The details go to the log."""
    origin = getattr(error, "orig", None)
    if code(origin) == UNDEFINED_TABLE or "no such table" in str(origin):
        return NO_TABLES
    return UNREACHABLE
