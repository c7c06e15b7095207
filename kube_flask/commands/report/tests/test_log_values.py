"""A real server's log loses every value of a user, and keeps what a bug report needs."""

import subprocess
from contextlib import closing, suppress
from io import StringIO

import psycopg2
import pytest

from ha.tests.image_programs import image_program
from ha.tests.local_postgres import await_session, free_port, local_postgres
from kube_flask.commands.report.log_values import without_users_values

VALUES = ("Alice", "4111111111111111")
STATEMENTS = (
    "CREATE TEMP TABLE cards (holder text PRIMARY KEY CHECK (holder <> 'Alice B'), number int)",
    "INSERT INTO cards VALUES ('Alice'), ('Alice')",
    "INSERT INTO cards VALUES ('Alice B')",
    "SELECT 'Alice'::int",
    "SELECT '4111111111111111'::int",
    "SELECT Alice",
    "SELECT 1 / 0,\n'x\nAlice\n\nLOG:  Alice'",
    "DO $$BEGIN RAISE 'no credit for Alice' USING HINT = 'call Alice'; END$$",
    "DO $$BEGIN RAISE WARNING 'Alice is late'; END$$",
    "DO $$BEGIN EXECUTE 'Alice'; END$$",
    "SELECT 1 / 0, 'x\rAlice'",
    "PREPARE slow AS SELECT 'Alice'; EXECUTE slow",
)


def login(port):
    return {"host": "127.0.0.1", "port": port, "user": "shop", "password": "pw", "dbname": "postgres"}


@pytest.mark.parametrize("prefix", ["%m [%p] %q%u@%d %a ", "%t "], ids=["default", "own"])
def test_no_value_is_left_in_a_real_log(new_database, prefix):
    slow = (
        "log_min_duration_statement=0",
        "shared_preload_libraries=auto_explain",
        "auto_explain.log_min_duration=0",
    )
    with local_postgres(new_database, f"log_line_prefix={prefix}", *slow) as server:
        server.query("CREATE ROLE shop LOGIN PASSWORD 'pw'")
        with pytest.raises(psycopg2.OperationalError):
            server.log_in("shop", "pw", "missing")
        with pytest.raises(psycopg2.OperationalError):
            psycopg2.connect(**login(server.port), options="-c work_mem=Alice")
        server.query("ALTER SYSTEM SET search_path = 'Alice'")
        server.query("SELECT pg_reload_conf()")
        with closing(server.log_in("shop", "pw", "postgres")) as session:
            session.autocommit = True
            for statement in STATEMENTS:
                with suppress(psycopg2.Error):
                    session.cursor().execute(statement)
            with pytest.raises(psycopg2.DataError):
                session.cursor().copy_expert("COPY cards FROM STDIN", StringIO("Alice\t4111111111111111\n"))
        log = (server.folder / "log").read_text()
    shared = without_users_values(log)
    assert [value for value in VALUES if value in log] == list(VALUES)
    assert [value for value in VALUES if value.lower() in shared.lower()] == []
    for kept in (
        "LOG:  database system is ready to accept connections",
        'FATAL:  database "missing" does not exist',
        "ERROR:  duplicate key value violates unique constraint [left out]",
        "ERROR:  division by zero\n",
    ):
        assert kept in shared


@pytest.mark.full
def test_no_value_is_left_in_pgbouncers_log(new_database):
    program, port = image_program("pgpool", "pgbouncer"), free_port()
    with local_postgres(new_database) as server:
        server.query("CREATE ROLE shop LOGIN PASSWORD 'pw'")
        users, settings, file = (server.folder / name for name in ("users", "pgbouncer.ini", "pooler.log"))
        users.write_text('"shop" "pw"')
        settings.write_text(
            f"[databases]\npostgres = host=127.0.0.1 port={server.port}\n[pgbouncer]\nlisten_addr = 127.0.0.1\n"
            f"listen_port = {port}\nunix_socket_dir =\nauth_type = scram-sha-256\nauth_file = {users}\n"
        )
        with (
            file.open("w") as output,
            subprocess.Popen([program, settings], user=settings.parent.owner(), stderr=output) as pooler,
        ):
            try:
                await_session(lambda: psycopg2.connect(**login(port))).close()
                for options in ("-c app.customer=Alice", "-c timezone=Alice"):
                    with (
                        pytest.raises(psycopg2.Error),
                        closing(psycopg2.connect(**login(port), options=options)) as one,
                    ):
                        one.cursor().execute("SELECT 1")
            finally:
                pooler.kill()
        log = file.read_text()
    shared = without_users_values(log)
    assert ("Alice" in log, "Alice" in shared) == (True, False), shared
    assert "closing because: unsupported startup parameter" in shared


@pytest.mark.parametrize(
    ("log", "shared"),
    [
        ("\tAlice'\n\tAlice\nrest", "rest"),
        (
            "[7] shop@shop a LOG:  duration: 1 ms  statement: SELECT 'Alice'",
            "[7] shop@shop a LOG:  duration [left out]",
        ),
        ("[1] DETAIL:  Failed process was running: SELECT 'Alice'", "[1] DETAIL:  [left out]"),
        (
            'pid 9: LOG:  Error from backend: statement: "Alice"',
            "pid 9: LOG:  Error from backend: statement: [left out]",
        ),
        ("[7] LOG:  duration: 1 ms  execute S_1: SELECT 'Alice'", "[7] LOG:  duration: [left out]"),
        ("[8] LOG:  cron job 1 starting: CALL bill('Alice')", "[8] LOG:  cron job 1 starting: [left out]"),
        (
            'pid 9: LOG:  Unable to parse the query: "Alice"',
            "pid 9: LOG:  Unable to parse the query: [left out]",
        ),
        (
            "12:00:00 INFO ha.statistics ANALYZE failed: no credit DETAIL: Key (holder)=(Alice)",
            "12:00:00 INFO ha.statistics ANALYZE failed: no credit DETAIL: [left out]",
        ),
    ],
    ids=["cut", "slow", "crash", "pgpool", "prepared", "pg_cron", "pgpool's parser", "agent"],
)
def test_other_sources_of_values(log, shared):
    assert without_users_values(log) == shared


@pytest.mark.parametrize(
    "log",
    [
        "12:00:00 WARNING ha.actions: decision restart: epoch 3 has 5 voting instances\n",
        '[7] repmgr@[unknown] postgres-1 ERROR:  replication slot "node_2" does not exist',
        "[8] PANIC:  invalid page 3\n[8] CONTEXT:  WAL redo at 0/3000028 for Heap/INSERT: off: 3",
    ],
    ids=["agent", "standby", "replay"],
)
def test_the_platforms_own_messages_stay(log):
    assert without_users_values(log) == log
