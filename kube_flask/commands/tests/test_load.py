"""`kube-flask load` against a real server, with dumps that pg_dump has written."""

import gzip
import os
import signal
import subprocess
import threading

import pytest

from ha.tests.local_postgres import await_row
from kube_flask.base.shell import Shell, StepFailed
from kube_flask.commands.load import load

pytestmark = pytest.mark.full

SOURCE = r"""
CREATE EXTENSION pg_trgm;
CREATE EXTENSION pg_stat_statements;
CREATE SCHEMA "odd; schema" AUTHORIZATION old_owner;
CREATE FUNCTION tidy(text) RETURNS text IMMUTABLE BEGIN ATOMIC SELECT CASE WHEN true THEN lower($1) END; END;
CREATE FUNCTION begin() RETURNS int BEGIN ATOMIC SELECT 1 AS begin; END;
CREATE FUNCTION address(text) RETURNS text LANGUAGE plpgsql IMMUTABLE AS $$ BEGIN RETURN tidy($1); END $$;
REVOKE ALL ON FUNCTION address FROM PUBLIC;
CREATE TABLE "odd; schema".notes (id serial PRIMARY KEY, note text CHECK (address(note) <> ''));
INSERT INTO "odd; schema".notes (note) VALUES (E'\\.\n\\! ls; ''é'), (repeat('x', 600000));
CREATE INDEX ON "odd; schema".notes USING gin (note gin_trgm_ops);
CREATE MATERIALIZED VIEW total AS SELECT count(*) FROM "odd; schema".notes;
COMMENT ON TABLE "odd; schema".notes IS E'a;\n\\! ls\nOWNER TO x';
ALTER TABLE "odd; schema".notes OWNER TO old_owner;
GRANT SELECT ON total TO old_reader, analyst;
ALTER DEFAULT PRIVILEGES FOR ROLE old_owner GRANT SELECT ON TABLES TO old_reader;
SELECT lo_from_bytea(4711, 'large');
CREATE PUBLICATION everything FOR ALL TABLES
"""
FORMS = {
    "plain": (),
    "custom": ("--format=custom",),
    "gzip": ("--compress=gzip",),
    "inserts": ("--inserts", "--encoding=LATIN1", "--use-set-session-authorization"),
    "clean": ("--clean", "--create"),
    "drops": ("--clean",),
    "schema": ("--schema-only",),
    "data": ("--data-only", "--disable-triggers"),
}
OBJECTS = "SELECT count(*) FROM pg_class WHERE relowner <> 10"


@pytest.fixture(scope="module")
def dumps(supported_pod):
    server, pod = supported_pod
    server.query("CREATE ROLE old_owner; CREATE ROLE old_reader; CREATE ROLE analyst; CREATE ROLE declared")
    server.query("CREATE DATABASE source")
    server.query(SOURCE, "source")
    server.query("GRANT EXECUTE ON FUNCTION address TO old_owner", "source")
    dump = "pg_dump", f"--host={server.folder}", f"--port={server.port}", "--username=postgres", "source"
    found = {name: subprocess.check_output(pod.command(*dump, *flags)) for name, flags in FORMS.items()}
    server.query("DROP DATABASE source")
    server.query("DROP ROLE old_owner, old_reader")
    return found


@pytest.fixture
def server(supported_pod, dumps):
    """The server, with an empty database `shop` that has a declared extension and default privileges."""
    found, _ = supported_pod
    found.query("DROP DATABASE shop")
    found.query("CREATE DATABASE shop OWNER shop STRATEGY file_copy")
    found.query("CREATE EXTENSION pg_stat_statements", "shop")
    found.query("ALTER DEFAULT PRIVILEGES FOR ROLE shop GRANT SELECT ON TABLES TO declared", "shop")
    yield found
    assert found.query("SELECT rolname FROM pg_roles WHERE rolname ^@ 'kube_flask'") == []


@pytest.fixture
def run(supported_pod, server, tmp_path):
    def run_load(dump, database="shop"):
        (tmp_path / "dump").write_bytes(dump)
        with (tmp_path / "dump").open("rb") as file:
            return load(supported_pod[1], Shell(tmp_path / "log"), database, file)

    return run_load


@pytest.mark.parametrize("forms", ["plain", "custom", "gzip", "inserts", "clean", "drops", "schema data"])
def test_the_owner_gets_everything(server, dumps, run, forms):
    output = "\n".join(run(dumps[form]) for form in forms.split())
    assert "loaded 2 rows into shop, for its owner shop" in output
    assert 'left out a privilege: role "old_reader" does not exist' in output
    assert "left out CREATE PUBLICATION everything" in output
    facts = """
        SELECT (SELECT array_agg(DISTINCT relowner::regrole::text) FROM pg_class WHERE relowner <> 10),
            (SELECT array_agg(left(note, 12) ORDER BY id) FROM "odd; schema".notes),
            nextval('"odd; schema".notes_id_seq'), convert_from(lo_get(4711), 'UTF8'),
            has_table_privilege('analyst', 'total', 'SELECT'),
            has_table_privilege('declared', '"odd; schema".notes', 'SELECT'),
            has_function_privilege('analyst', 'address(text)', 'EXECUTE')"""
    assert server.query(facts, "shop") == [
        (["shop"], ["\\.\n\\! ls; 'é", "x" * 12], 3, "large", True, True, False)
    ]


@pytest.mark.parametrize(
    ("form", "before"),
    [
        ("plain", b"CREATE INDEX"),
        ("plain", b"xxxxx"),
        ("plain", b"RETURN tidy"),
        ("custom", None),
        ("gzip", None),
    ],
)
def test_a_truncated_dump_loads_nothing(server, dumps, run, form, before):
    dump = dumps[form]
    with pytest.raises(StepFailed, match=r"cut off.*\nnothing was loaded"):
        run(dump[: dump.index(before) if before else -20])
    assert server.query(OBJECTS, "shop") == [(0,)]


@pytest.mark.privileges
@pytest.mark.parametrize(
    ("line", "error"),
    [
        (r"\! touch {file}", r"meta-command \\!"),
        (r"SELECT 1 \g | touch {file}", r"meta-command \\g"),
        (r"\connect shop postgres", r"meta-command \\connect"),
        ("RESET ROLE; COPY t TO PROGRAM 'touch {file}';", "permission denied"),
        (
            "SET ROLE NONE; SET SESSION AUTHORIZATION postgres; ALTER ROLE shop SUPERUSER;",
            "permission denied",
        ),
        ("DO $$ BEGIN SET ROLE postgres; END $$;", "permission denied"),
        ("CREATE EXTENSION file_fdw;", r"add file_fdw to the setting databases\.shop\.extensions"),
        ("COMMIT; SELECT 1/0;", "line 2: SELECT 1/0: division by zero"),
        ("ROLLBACK;", "would end the load's transaction"),
    ],
)
def test_a_dump_has_only_the_owners_rights(server, run, line, error):
    file = server.folder / "touched"
    with pytest.raises(StepFailed, match=f"{error}.*\nnothing was loaded"):
        run(f"CREATE TABLE t ();\n{line.format(file=file)}\n".encode())
    assert (file.exists(), server.query(OBJECTS, "shop")) == (False, [(0,)])


def test_a_revoke_without_effect_is_reported(run):
    output = run(
        b"CREATE TABLE t (); REVOKE ALL ON t FROM PUBLIC; REVOKE SELECT ON pg_stat_statements FROM PUBLIC;"
    )
    [line] = output.splitlines()[1:]
    assert line == 'left out a privilege: no privileges could be revoked for "pg_stat_statements"'


def test_a_failed_load_leaves_existing_sequences_alone(server, run):
    run(b"CREATE SEQUENCE ids; SELECT pg_catalog.setval('public.ids', 50, true);")
    with pytest.raises(StepFailed, match="division by zero"):
        run(b"SELECT pg_catalog.setval('public.ids', 7, true); SELECT 1/0;")
    assert server.query("SELECT nextval('ids')", "shop") == [(51,)]


@pytest.mark.parametrize(
    ("dump", "database", "error"),
    [
        (b"", "shop", "has no statements"),
        (b"SELECT 1;", "absent", "there is no database 'absent'"),
        (b"SELECT 1;", "postgres", "a superuser owns 'postgres'"),
        (b"\x28\xb5\x2f\xfd\x00", "shop", "compressed with zstd"),
        ("SELECT 1;".encode("utf-16"), "shop", "UTF-16"),
        (gzip.compress(b"PGDMP\x01\x63\x00" + bytes(1 << 20)), "shop", "a newer pg_dump"),
        (b"--\n-- PostgreSQL database cluster dump\n" + bytes(1 << 22), "shop", "several databases"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_what_cannot_be_loaded_gets_one_error(run, dump, database, error):
    with pytest.raises(StepFailed, match=f"{error}.*\nnothing was loaded"):
        run(dump, database)


def test_ctrl_c_ends_the_statement_and_loads_nothing(server, run, default_signals, capsys):
    sleeping = "SELECT FROM pg_stat_activity WHERE wait_event = 'PgSleep'"
    threading.Thread(
        target=lambda: (await_row(server, sleeping), os.kill(os.getpid(), signal.SIGINT))
    ).start()
    with pytest.raises(KeyboardInterrupt):
        run(b"CREATE TABLE t (); SELECT pg_sleep(60);")
    assert (server.query(sleeping), server.query(OBJECTS, "shop")) == ([], [(0,)])
    assert "nothing was loaded" in capsys.readouterr().err
