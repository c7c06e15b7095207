"""Fixtures that run the application on SQLite, and on a local PostgreSQL if one is installed."""

import os
import shutil
import signal
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from flask import Flask
from flask.testing import FlaskClient
from sqlalchemy import Engine, create_engine, make_url, text
from sqlalchemy.exc import OperationalError, ProgrammingError

from app import create_app, db, drain
from app.migrate import upgrade
from app.settings import Settings

BINARIES = sorted(Path("/usr/lib/postgresql").glob("*/bin/initdb"))
ENGINES = ["sqlite", "postgresql"] if BINARIES else ["sqlite"]
START_S = 120
New = Callable[[Path], None]


@pytest.fixture(scope="session")
def server(new_database: New) -> Iterator[str]:
    with running(new_database) as url:
        yield url


@pytest.fixture(scope="session")
def standby(new_database: New) -> Iterator[str]:
    """A server in recovery, like a standby whose primary is down."""
    with running(new_database, "standby.signal") as url:
        yield url


@contextmanager
def running(new_database: New, *signals: str) -> Iterator[str]:
    # PostgreSQL refuses to run as root, and other users cannot read pytest's temporary folders.
    user = "postgres" if os.getuid() == 0 else None
    folder = Path(tempfile.mkdtemp(prefix="todo-pg-"))
    data, binaries = folder / "data", BINARIES[-1].parent
    if user:
        shutil.chown(folder, user)
    new_database(data)
    for name in signals:
        (data / name).touch()
    options = ["-c", "fsync=off", "-c", "listen_addresses=", "-c", f"unix_socket_directories={folder}"]
    with (folder / "log").open("w") as log:
        process = subprocess.Popen([binaries / "postgres", "-D", data, *options], user=user, stderr=log)
    url = f"postgresql+psycopg2://postgres@/postgres?host={folder}"
    try:
        answers(url)
        yield url
    finally:
        process.send_signal(signal.SIGINT)  # "fast": does not wait for clients
        process.wait(START_S)
        shutil.rmtree(folder)


def answers(url: str) -> None:
    engine, deadline = create_engine(url), time.monotonic() + START_S
    while True:
        try:
            with engine.connect():
                break
        except OperationalError:
            assert time.monotonic() < deadline
            time.sleep(0.1)
    engine.dispose()


@pytest.fixture(params=ENGINES)
def empty(request: pytest.FixtureRequest, tmp_path: Path) -> Settings:
    """A database without tables."""
    if request.param == "sqlite":
        return Settings(url=make_url(f"sqlite:///{tmp_path}/new/todo.sqlite3"))
    settings = Settings(url=make_url(request.getfixturevalue("server")))
    engine = db.make_engine(settings)
    with engine.begin() as connection:
        connection.execute(text("DROP SCHEMA public CASCADE"))
        connection.execute(text("CREATE SCHEMA public"))
    engine.dispose()
    return settings


@pytest.fixture(scope="session")
def on_sqlite(tmp_path_factory: pytest.TempPathFactory) -> Callable[[], Flask]:
    """Return the application on an SQLite file, with empty tables."""
    empty, used = (tmp_path_factory.mktemp("sqlite") / name for name in ("empty.sqlite3", "todo.sqlite3"))
    app = create_app(Settings(url=make_url(f"sqlite:///{used}")))
    engine(app).dispose()
    shutil.copy(used, empty)

    def emptied() -> Flask:
        shutil.copy(empty, used)
        return app

    return emptied


@pytest.fixture(scope="session")
def on_postgresql(server: str) -> Callable[[], Flask]:
    """Return the application on PostgreSQL, with empty tables."""
    app = create_app(Settings(url=make_url(server)))

    def emptied() -> Flask:
        try:
            with engine(app).connect() as connection:
                connection.execute(text("TRUNCATE todos, outcomes RESTART IDENTITY"))
        except ProgrammingError:
            upgrade(engine(app))
        return app

    return emptied


@pytest.fixture(params=ENGINES)
def app(request: pytest.FixtureRequest) -> Iterator[Flask]:
    """One application for all tests, because creating it is slow. Tests must undo their changes."""
    app = request.getfixturevalue(f"on_{request.param}")()
    yield app
    engine(app).dispose()


def engine(app: Flask) -> Engine:
    made: Engine = app.extensions["db"].kw["bind"]
    return made


@pytest.fixture(scope="session")
def away() -> Flask:
    """The application when its database refuses every connection."""
    return create_app(Settings(url=make_url("postgresql+psycopg2://todo@127.0.0.1:1/todo"), deadline_s=0))


@pytest.fixture
def lost(away: Flask) -> FlaskClient:
    return away.test_client()


@pytest.fixture
def stranded(standby: str) -> Iterator[FlaskClient]:
    """A client of an application whose pgpool routes to a standby."""
    app = create_app(Settings(url=make_url(standby), deadline_s=0))
    yield app.test_client()
    engine(app).dispose()


@pytest.fixture
def client(app: Flask) -> FlaskClient:
    return app.test_client()


@pytest.fixture
def draining() -> Iterator[None]:
    drain.begin()
    yield
    drain.reset()
