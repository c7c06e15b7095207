"""The engine, and one transaction per request."""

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
    "STANDBY_SAYS",
    "code",
    "committed",
    "init_app",
    "make_engine",
    "make_reader",
    "sentence",
    "transaction",
]

CONNECT_ARGS: dict[str, Any] = {
    # pgpool sends this name to the primary.
    "application_name": "todo-rw",
    # pgpool's Service is headless: libpq (>= 16) takes a random address first, the others when it fails.
    "load_balance_hosts": "random",
    "connect_timeout": 2,
    # A peer that vanished without a reset is given up after 2 to 3 s, with or without data on its way: the request that
    # meets it still has time for the other pgpool.
    "keepalives": 1,
    "keepalives_idle": 1,
    "keepalives_interval": 1,
    "keepalives_count": 2,
    "tcp_user_timeout": 2000,
}
POOL_TIMEOUT_S = 2
"""Longest wait for a free connection of the pool."""
POOL_RECYCLE_S = 300
"""A restarted pgpool gets its share of the connections back within this time."""

BEGINS, KNOWN = "begins", "known"
"""Notes on a connection: a transaction begins with the next statement; what the server has shown (app/seen.py)."""
BEGIN = "BEGIN READ WRITE; "
"""Also to read: a pgpool that has just lost the primary may have turned to a standby, which shows what is no longer
true, and refuses this."""
COMMIT = "COMMIT; "

UNREACHABLE = "The database cannot be reached right now; please try again in a moment."
NO_TABLES = "The tables are missing; run `python -m app migrate` once."
UNDEFINED_TABLE = "42P01"
STANDBY_SAYS = ("25006", "0A000")
"""SQLSTATE of a standby's answer to a write, and of its answer to BEGIN READ WRITE."""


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
    """Return an engine whose connections lead to standbys; None where there is no port for that."""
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
        # An error is logged, and its parameters are what users write.
        hide_parameters=True,
        pool_size=size,
        # A login costs more than what most requests do: a connection that was made stays.
        max_overflow=0,
        pool_use_lifo=True,
        # Who tries again needs no question before each transaction whether the connection is still there.
        pool_pre_ping=settings.deadline_s == 0,
        pool_timeout=POOL_TIMEOUT_S,
        pool_recycle=POOL_RECYCLE_S,
        # On a busy cluster each round trip costs three processes a turn: reads need no transaction, and `committed`
        # begins with the first statement.
        isolation_level="AUTOCOMMIT",
        **options,
    )


def _leave_standby(context: ExceptionContext) -> None:
    # A former primary still answers the pool's ping; without this the pool would keep writing to it.
    if code(context.original_exception) in STANDBY_SAYS:
        context.is_disconnect = True


def code(error: BaseException | None) -> str | None:
    """Return the five-character SQLSTATE of PostgreSQL's answer, None when there was no answer."""
    sqlstate = getattr(error, "pgcode", None)
    return sqlstate if isinstance(sqlstate, str) else None


def init_app(app: Flask, engine: Engine) -> None:
    """Give the application its engine."""
    app.extensions["db"] = sessionmaker(engine, expire_on_commit=False)


@contextmanager
def transaction() -> Iterator[Session]:
    """Open a session of the current application; commits at the end, rolls back on an exception."""
    engine: Engine = current_app.extensions["db"].kw["bind"]
    with engine.connect() as connection, committed(connection) as session:
        yield session


@contextmanager
def committed(connection: Connection) -> Iterator[Session]:
    """Open a session for one transaction; afterwards connection.info[KNOWN] says what that has shown or written.

    An exception of the commit leaves open whether it was done.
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
    """End what PostgreSQL has begun; SQLAlchemy knows of nothing to end."""
    if connection.dialect.name == "sqlite" or connection.invalidated or connection.info.pop(BEGINS, False):
        return
    try:
        connection.exec_driver_sql("ROLLBACK")
    except SQLAlchemyError:
        connection.invalidate()


def sentence(error: SQLAlchemyError) -> str:
    """Say to a user what an error of the database means to them; its details belong into the log."""
    origin = getattr(error, "orig", None)
    if code(origin) == UNDEFINED_TABLE or "no such table" in str(origin):
        return NO_TABLES
    return UNREACHABLE
