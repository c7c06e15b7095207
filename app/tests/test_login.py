"""The role's password changes while the application runs, and each pod sees the change at a different time."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from sqlalchemy import Engine, create_engine, make_url, text
from sqlalchemy.exc import OperationalError

from app.db import make_engine
from app.login import attempts
from app.settings import Settings

ODD = " pä:ss\\wo'rd %40@/?&\" "


def test_the_former_password_is_tried_at_each_pgpool_once_the_new_one_is_refused() -> None:
    assert list(attempts(["1", "2"], ["new"])) == [(["1", "2"], "new")]
    first, *others = attempts(["1", "2"], ["new", "old"])
    assert first == (["1", "2"], "new")
    assert sorted(others) == [(["1"], "new"), (["1"], "old"), (["2"], "new"), (["2"], "old")]
    assert list(attempts(["1"], ["new", "old"]))[1:] == [(["1"], "old"), (["1"], "new")] * 5
    assert list(attempts([], ["new", "old"])) == [([], "new"), ([], "old"), ([], "new")]


@pytest.fixture
def change(server: str) -> Iterator[Callable[[str], None]]:
    """Changes the password of the role `app` on a real server that requires it."""
    engine = create_engine(server, isolation_level="AUTOCOMMIT")

    def give(password: str) -> None:
        with engine.connect() as session:
            quoted = password.replace("'", "''").replace(":", "\\:")
            session.execute(text(f"ALTER ROLE app PASSWORD '{quoted}'"))

    with engine.connect() as session:
        hba = Path(session.scalar(text("SHOW hba_file")) or "")
        before = hba.read_text()
        hba.write_text(f"local all app scram-sha-256\n{before}")
        session.execute(text("SELECT pg_reload_conf()"))
        session.execute(text("CREATE ROLE app LOGIN"))
    yield give
    with engine.connect() as session:
        session.execute(text("DROP ROLE app"))
    hba.write_text(before)
    engine.dispose()


def who(engine: Engine) -> str:
    """Return the user of a new connection, or the error with which it failed."""
    engine.dispose()
    try:
        with engine.connect() as session:
            return str(session.scalar(text("SELECT current_user")))
    except OperationalError as error:
        return str(error.orig)


def test_a_new_connection_uses_the_current_or_the_previous_password(
    server: str, change: Callable[[str], None], tmp_path: Path
) -> None:
    file = tmp_path / "todo-password"
    file.write_text("first\n")
    url = make_url(server).set(username="app", password="first")
    engine = make_engine(Settings(url=url, password_file=str(file)))
    change("first")
    assert who(engine) == "app"
    file.write_text(f"{ODD}\n", encoding="utf-8")
    assert who(engine) == "app"
    change(ODD)
    assert who(engine) == "app"
    change("other")
    assert "password authentication failed" in who(engine)
    file.write_text("two\nlines")
    change(ODD)
    assert who(engine) == "app"


def test_open_connections_switch_to_the_twin_role_of_a_rotation_and_back(
    server: str, change: Callable[[str], None], tmp_path: Path
) -> None:
    def ask(engine: Engine, statement: str = "SELECT session_user || pg_backend_pid()") -> str:
        with engine.connect() as session:
            result = session.execute(text(statement))
            return str(result.scalar() if result.returns_rows else "")

    admin, file = create_engine(server, isolation_level="AUTOCOMMIT"), tmp_path / "app-password"
    file.write_text("first")
    (tmp_path / "app-twin-password").write_text("meanwhile")
    engine = make_engine(
        Settings(url=make_url(server).set(username="app", password="first"), password_file=str(file))
    )
    change("first")
    ask(admin, 'CREATE ROLE "app.twin" LOGIN')
    try:
        sessions = []
        for stage in ("before", "before", "twins", "twins-changed", "after"):
            (tmp_path / "rotation").write_text(stage)
            sessions.append(ask(engine))
    finally:
        engine.dispose()
        ask(admin, 'DROP ROLE "app.twin"')
    assert [one.rstrip("0123456789") for one in sessions] == ["app", "app", "app.twin", "app.twin", "app"]
    assert len(set(sessions)) == 3


def test_the_pgbouncer_port_replaces_the_port_of_the_url(server: str) -> None:
    url = make_url(server)
    port, closed = int(url.port or url.query.get("port", 5432)), 1
    wrong = url.difference_update_query(["port"]).set(port=closed)
    assert who(make_engine(Settings(url=wrong, pooled_port=port))) == url.username
    assert "failed" in who(make_engine(Settings(url=url, pooled_port=closed)))
