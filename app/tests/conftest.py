"""Fixtures that run the application on SQLite, and on a local PostgreSQL if one is installed."""

import shutil
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from flask import Flask
from flask.testing import FlaskClient
from sqlalchemy import Connection, Engine, event, make_url, text
from sqlalchemy.exc import ProgrammingError

from app import create_app, db, drain
from app.migrate import upgrade
from app.settings import Settings
from app.tests.fake_agents import FakeAgents
from ha.tests.local_postgres import BINARIES, Postgres, local_postgres

ENGINES = ["sqlite", "postgresql"] if BINARIES else ["sqlite"]
New = Callable[[Path], None]


@pytest.fixture(autouse=True)
def _close_sqlite_connections() -> Iterator[None]:
    """Close the pool of each SQLite engine that the test has used. sqlite3 warns of a connection that is left open."""
    used: set[Engine] = set()

    def note(connection: Connection) -> None:
        if connection.dialect.name == "sqlite":
            used.add(connection.engine)

    event.listen(Engine, "engine_connect", note)
    yield
    event.remove(Engine, "engine_connect", note)
    for one in used:
        one.dispose()


@pytest.fixture(scope="session")
def server(new_database: New) -> Iterator[str]:
    with local_postgres(new_database) as postgres:
        yield url_of(postgres)


@pytest.fixture(scope="session")
def standby(new_database: New) -> Iterator[str]:
    """A server in recovery, like a standby whose primary is down."""

    def in_recovery(data: Path) -> None:
        new_database(data)
        (data / "standby.signal").touch()

    with local_postgres(in_recovery) as postgres:
        yield url_of(postgres)


def url_of(postgres: Postgres) -> str:
    return f"postgresql+psycopg2://postgres@/postgres?host={postgres.folder}&port={postgres.port}"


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
def agents(tmp_path: Path) -> Iterator[FakeAgents]:
    with closing(FakeAgents(tmp_path)) as made:
        yield made


@pytest.fixture(scope="module")
def browser() -> Iterator[Any]:
    # Imported here, so that the other tests start without Playwright.
    from e2e.support.browser import chromium

    with chromium() as started:
        yield started


@pytest.fixture
def draining() -> Iterator[None]:
    drain.begin()
    yield
    drain.reset()
