from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest
from alembic import command
from sqlalchemy import Engine, inspect, make_url, text

from app import db
from app.__main__ import main
from app.migrate import config, migrate, upgrade
from app.settings import Settings


@pytest.fixture
def engine(empty: Settings) -> Iterator[Engine]:
    engine = db.make_engine(empty)
    yield engine
    engine.dispose()


def test_a_second_migration_changes_nothing(engine: Engine) -> None:
    assert upgrade(engine) == (None, "0001")
    assert upgrade(engine) == ("0001", "0001")
    assert set(inspect(engine).get_table_names()) == {"todos", "outcomes", "alembic_version"}


def test_four_concurrent_migrations_succeed(engine: Engine) -> None:
    with ThreadPoolExecutor(4) as pool:
        befores = [before for before, _ in pool.map(upgrade, [engine] * 4)]
    assert sorted(befores, key=str) == ["0001", "0001", "0001", None]


def test_the_migrations_match_the_models(engine: Engine) -> None:
    upgrade(engine)
    with engine.connect() as connection:
        command.check(config(connection))


def test_downgrade_drops_the_table(engine: Engine) -> None:
    upgrade(engine)
    with engine.begin() as connection:
        command.downgrade(config(connection), "base")
    assert "todos" not in inspect(engine).get_table_names()


def test_the_title_alone_makes_a_todo_in_plain_sql(engine: Engine) -> None:
    upgrade(engine)
    with engine.begin() as connection:
        connection.execute(text("INSERT INTO todos (title) VALUES ('x')"))
        row = connection.execute(text("SELECT text, done, pub_date IS NOT NULL FROM todos")).one()
    assert tuple(row) == ("", False, True)


def test_migrate_gives_up_when_the_database_stays_down() -> None:
    engine = db.make_engine(Settings(url=make_url("postgresql+psycopg2://todo@127.0.0.1:1/todo")))
    said: list[str] = []
    assert not migrate(engine, 0.2, said.append, pause_s=0.1)
    assert said[0].startswith("migrate: waiting for the database (0 of 0 s): connection to server")
    assert said[-1].startswith("migrate: gave up after 0 s: connection to server")


def test_the_command_migrates_from_any_folder(
    empty: Settings, monkeypatch: pytest.MonkeyPatch, tmp_path: object, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.chdir("/")
    monkeypatch.setenv("TODO_DSN", str(empty.url))
    assert (main(["migrate"]), main(["migrate"])) == (0, 0)
    assert capsys.readouterr().out.splitlines() == [
        "migrate: done, the tables are at revision 0001",
        "migrate: nothing to do, the tables are at revision 0001",
    ]


def test_the_command_fails_on_an_invalid_setting(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("TODO_DSN", "nonsense")
    assert main(["migrate"]) == 2
    assert capsys.readouterr().err.startswith("app: TODO_DSN is not a database URL")


def test_the_command_fails_when_the_database_stays_down(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TODO_DSN", "postgresql://todo@127.0.0.1:1/todo")
    monkeypatch.setenv("TODO_MIGRATE_WAIT_S", "0")
    assert main(["migrate"]) == 1
