"""From PostgreSQL 17 to 18: indexes miss rows after pg_upgrade alone, and never with the agent's steps."""

import os
import shutil
import subprocess
import tempfile
from contextlib import closing, contextmanager
from dataclasses import replace
from pathlib import Path

import psycopg2
import pytest

from ha.module.tests.servers import USER, _installed
from ha.postgres.cloning import private_server
from ha.postgres.data_directory import Volume, read_control
from ha.postgres.index_rebuild import rebuild_and_open
from ha.postgres.server import Server
from ha.tests.local_postgres import local_postgres, rows
from ha.upgrade.pg_upgrade import read_warnings
from ha.upgrade.remaining_tasks import icu_version
from ha.upgrade.stale_indexes import close_stale_databases
from ha.upgrade.work_folder import WorkFolder

pytestmark = [pytest.mark.full, pytest.mark.major_upgrade]

LOCALES = {
    "icu": "LOCALE_PROVIDER icu ICU_LOCALE 'en-US' CONNECTION LIMIT 7",
    "builtin": "LOCALE_PROVIDER builtin BUILTIN_LOCALE 'C.UTF-8'",
    "libc": "LOCALE_PROVIDER libc",
    "twice": "LOCALE_PROVIDER builtin BUILTIN_LOCALE 'C.UTF-8'",
}
SCHEMA = r"""
CREATE EXTENSION pg_trgm;
SET ROLE shop;
CREATE TABLE words (word text) PARTITION BY HASH (word);
CREATE TABLE all_words PARTITION OF words FOR VALUES WITH (MODULUS 1, REMAINDER 0);
INSERT INTO words VALUES ('ΟΔΟΣ'), ('İSTANBUL'), (U&'\0264a');
CREATE INDEX ON words USING gin (to_tsvector('simple', word));
CREATE INDEX "trigrams 100%" ON all_words USING gin (word gin_trgm_ops);
CREATE INDEX sorted ON all_words (word COLLATE "en-x-icu") WHERE word <> '';
"""
UPPER = """
CREATE FUNCTION shout(text) RETURNS text IMMUTABLE LANGUAGE plpgsql AS
    $$BEGIN RAISE LOG 'shout runs as %', current_user; RETURN upper($1); END$$;
CREATE INDEX ON words (shout(word));
"""
DUPLICATES = r"INSERT INTO words VALUES (U&'\A7CBa'); CREATE UNIQUE INDEX once ON all_words (upper(word))"
"""PostgreSQL 18 knows this letter as the upper case of U+0264."""
SEARCHES = (
    ("icu", "to_tsvector('simple', word) @@ to_tsquery('simple', 'ΟΔΟΣ')"),
    ("icu", "word % 'ΟΔΟΣ'"),
    ("builtin", r"shout(word) = shout(U&'\0264a')"),
)
AS_USER = f"setpriv --reuid={USER} --regid={USER} --clear-groups" if USER else ""


def run(*command, cwd):
    return subprocess.run(command, user=USER, cwd=cwd, check=True, stdout=subprocess.PIPE, text=True).stdout


def copy_of(source):
    return lambda target: run("cp", "--archive", source, target, cwd="/")


def serving(data, major):
    return local_postgres(copy_of(data), "autovacuum=off", program=_installed(major) / "bin/postgres")


def agent_of(postgres, settings):
    return Server(
        replace(settings, run=postgres.folder, port=postgres.port), Volume(postgres.folder), lambda: None
    )


@contextmanager
def folder_of_postgres():
    with tempfile.TemporaryDirectory(prefix="ha-upgrade-") as name:
        if USER:
            shutil.chown(name, USER)
        yield Path(name)


@pytest.fixture(scope="module")
def upgraded():
    """The data after pg_upgrade, and the relations that it has warned about."""
    old, new = (_installed(major) / "bin" for major in (17, 18))
    initdb = (
        "--no-sync",
        "-k",
        "--locale=C.utf8",
        "-U",
        "postgres",
        "--auth-host=scram-sha-256",
        "--auth-local=trust",
    )
    with folder_of_postgres() as folder:
        for programs, name in ((old, "old"), (new, "new")):
            run(programs / "initdb", *initdb, name, cwd=folder)
        control = old / "pg_ctl", "--pgdata=old", "--log=log", f"--options=-k {folder} -h '' -c fsync=off"
        run(*control, "start", cwd=folder)
        try:

            def sql(database, statement):
                run(old / "psql", f"--host={folder}", "-U", "postgres", "-c", statement, database, cwd=folder)

            sql("postgres", "CREATE ROLE shop LOGIN PASSWORD 'pw'")
            for database, locale in LOCALES.items():
                sql("postgres", f"CREATE DATABASE {database} OWNER shop TEMPLATE template0 {locale}")
                sql(database, SCHEMA + {"builtin": UPPER, "twice": DUPLICATES}.get(database, ""))
        finally:
            run(*control, "stop", cwd=folder)
        words = "-b", old, "-B", new, "-d", "old", "-D", "new", "-U", "postgres", "--no-sync", "--retain"
        output = run(new / "pg_upgrade", *words, cwd=folder)
        reports = [file.read_text() for file in folder.glob("new/pg_upgrade_output.d/*/*.txt")]
        yield folder / "new", read_warnings(output, reports).relations


@pytest.fixture
def close(upgraded, settings, monkeypatch):
    """A function that runs the agent's step on a copy of that data, and returns the copy and the closed databases."""
    data, warned = upgraded
    with folder_of_postgres() as folder, serving(data, 18) as postgres:
        program = folder / "postgres"
        program.write_text(f'#!/bin/sh\nexec {AS_USER} {_installed(18)}/bin/postgres "$@"\n')
        program.chmod(0o755)
        temporary = tempfile.TemporaryDirectory(prefix="ha-socket-")
        if USER:
            shutil.chown(temporary.name, USER)
        monkeypatch.setattr(private_server, "program", lambda *_: str(program))
        monkeypatch.setattr(private_server, "command_line", lambda _: ["-c", f"port={settings.port}"])
        monkeypatch.setattr(private_server, "TemporaryDirectory", lambda prefix: temporary)
        monkeypatch.setenv("PATH", f"{_installed(18)}/bin{os.pathsep}{os.environ['PATH']}")
        work = WorkFolder(Volume(folder), lambda: None)
        run("mkdir", work.root, cwd="/")
        copy_of(data)(work.new)
        same_icu = icu_version(agent_of(postgres, settings))
        yield lambda icu=same_icu: (
            work.new,
            close_stale_databases(settings, work, warned, icu, lambda: None),
        )


def found(postgres):
    """Return the number of rows of each search, through an index if there is a valid one."""
    plans = "SET enable_seqscan = off; SET enable_indexscan = off; SET pg_trgm.similarity_threshold = 1; "
    query = plans + "SELECT count(*) FROM words WHERE {}"
    return [postgres.query(query.format(search), database)[0][0] for database, search in SEARCHES]


def open_databases(postgres):
    def is_open(database):
        try:
            postgres.log_in("shop", "pw", database).close()
        except psycopg2.OperationalError as error:
            if "too many connections for database" not in str(error):
                raise
            return False
        return True

    return [database for database in LOCALES if is_open(database)]


def test_after_pg_upgrade_alone_every_search_misses_its_row(upgraded):
    with serving(upgraded[0], 18) as postgres:
        assert found(postgres) == [0, 0, 0]


def test_a_database_opens_only_with_its_indexes_rebuilt_by_their_owner(close, settings):
    data, closed = close()
    assert closed == ["builtin", "icu", "twice"]
    assert read_control(data)["Database cluster state"] == "shut down"
    with serving(data, 18) as postgres:
        server, reasons = agent_of(postgres, settings), {}
        assert open_databases(postgres) == ["libc"]
        assert found(postgres) == [1, 1, 1], "a superuser's search has used an outdated index"
        with closing(postgres.log_in("shop", "pw", "libc")) as owner:
            rows(owner, "ALTER DATABASE icu RESET ALL; COMMIT")

        logged = len((postgres.folder / "log").read_text())
        assert not rebuild_and_open(server, reasons.__setitem__)
        calls = [
            line
            for line in (postgres.folder / "log").read_text()[logged:].splitlines()
            if "shout runs" in line
        ]
        assert {line.split()[-1] for line in calls} == {"shop"}
        assert open_databases(postgres) == ["icu", "builtin", "libc"]
        assert found(postgres) == [1, 1, 1]
        assert reasons["twice"].startswith("REINDEX INDEX public.once fails (UniqueViolation)")

        postgres.query(r"DELETE FROM words WHERE word = U&'\A7CBa'", "twice")
        assert rebuild_and_open(server, reasons.__setitem__)
        assert open_databases(postgres) == list(LOCALES)
        assert postgres.query("SELECT datname, datconnlimit FROM pg_database WHERE datconnlimit <> -1") == [
            ("icu", 7)
        ]
        assert postgres.query("SELECT FROM pg_db_role_setting") == []
        for database in LOCALES:
            assert postgres.query("SELECT FROM pg_index WHERE NOT indisvalid", database) == []


def test_another_icu_also_closes_a_libc_database_and_no_table_is_touched(close, upgraded):
    data, closed = close("another version")
    assert closed == sorted(LOCALES)
    tables = [file for file in upgraded[0].glob("base/*/[0-9]*") if int(file.name.partition("_")[0]) >= 16384]
    assert tables
    for file in tables:
        assert (data / file.relative_to(upgraded[0])).read_bytes() == file.read_bytes()


def test_an_index_that_is_invalid_for_another_reason_is_left_alone(upgraded, settings):
    with serving(upgraded[0], 18) as postgres:
        with pytest.raises(psycopg2.IntegrityError):
            postgres.query("CREATE UNIQUE INDEX CONCURRENTLY failed ON all_words ((1))", "icu")
        assert rebuild_and_open(agent_of(postgres, settings), pytest.fail)
        assert postgres.query("SELECT count(*) FROM pg_index WHERE NOT indisvalid", "icu") == [(1,)]
