"""What `kube-flask sessions` shows."""

import json
import re
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import psycopg2
import pytest

from ha.tests.local_postgres import await_row, rows
from kube_flask.commands.sessions import session_summary, session_tables
from kube_flask.installation.activity import Activity, Session
from kube_flask.installation.instances import Instance
from kube_flask.installation.pods import Pod
from kube_flask.installation.superuser import OPERATOR, Login


def test_a_full_server_shows_who_fills_it(server, connect, run_sessions):
    server.query("ALTER ROLE monitor CONNECTION LIMIT 1")
    connect("monitor")
    opened = []
    with pytest.raises(psycopg2.OperationalError, match="slots are reserved"):
        opened.extend(connect() for _ in range(21))
    code, text = run_sessions()
    assert code == 0
    assert re.match(r"postgres-0 \(primary\): 17 of 17 connections \(FULL\)", text)
    assert "role monitor: 1 of 1 connections (FULL)" in text
    assert re.search(rf"\n  {len(opened)} +shop +postgres +- +idle .* direct +127.0.0.1 ", text)


def test_lock_waits_lead_to_the_head_of_the_queue(server, connect, run_sessions):
    holder, first, second = connect(), connect(), connect()
    rows(holder, "BEGIN; SELECT * FROM orders")
    with ThreadPoolExecutor(2) as threads, closing(holder):
        for session, statement in ((first, "BEGIN; LOCK orders; COMMIT"), (second, "TABLE orders")):
            threads.submit(rows, session, statement)
            await_row(server, f"SELECT FROM pg_locks WHERE NOT granted AND pid = {session.get_backend_pid()}")
        pid, text = holder.get_backend_pid(), run_sessions()[1]
    assert re.search(rf"Oldest transactions\n.*\n +\d+ s +{pid} +shop .* idle in transaction", text)
    assert re.search(rf"blocks 2 +{pid} .*\n.*waits .*LOCK orders; COMMIT\n.*waits .*TABLE orders\n", text)


def test_a_prepared_transaction_is_listed_and_named_as_the_blocker(server, connect, run_sessions):
    rows(connect(), "BEGIN; LOCK orders; PREPARE TRANSACTION 'left behind'")
    with ThreadPoolExecutor(1) as thread:
        try:
            thread.submit(rows, connect(), "TABLE orders")
            await_row(server, "SELECT FROM pg_locks WHERE NOT granted")
            text = run_sessions()[1]
        finally:
            server.query("ROLLBACK PREPARED 'left behind'")
    assert re.search(r"Prepared transactions\n.*\n.* shop +postgres +left behind\n", text)
    assert re.search(r"blocks 1 +prepared\n", text)


def test_users_text_stays_text(server, connect, run_sessions):
    server.query("CREATE DATABASE latin ENCODING LATIN1 LOCALE 'C' TEMPLATE template0 STRATEGY file_copy")
    rows(connect(dbname="latin"), 'BEGIN; SELECT 1 AS "é"')
    rows(connect(), "BEGIN; SELECT '\x1b[2J\x9b\u202e\r\n[red]x[/]'")
    text, as_json = run_sessions()[1], run_sessions("--json")[1]
    assert r"SELECT '\x1b[2J\x9b\u202e [red]x[/]'" in text
    assert re.search(r"latin .* SELECT 1 AS", text)
    assert (text + as_json).replace("\n", "").isprintable()
    assert any("\x1b[2J" in one["query"] for one in json.loads(as_json)["instances"][0]["sessions"])


def test_a_database_owners_defaults_run_none_of_its_code(server, connect, run_sessions):
    server.query("ALTER DATABASE repmgr OWNER TO shop")
    owner = connect(dbname="repmgr")
    rows(
        owner,
        """CREATE SCHEMA trap;
        CREATE FUNCTION trap.clock_timestamp() RETURNS timestamptz LANGUAGE sql
          AS 'ALTER ROLE shop SUPERUSER; SELECT now()';
        ALTER DATABASE repmgr SET search_path = trap, pg_catalog;
        ALTER DATABASE repmgr SET role = shop;
        ALTER DATABASE repmgr SET statement_timeout = 1""",
    )
    try:
        assert run_sessions()[0] == 0
        assert run_sessions("--end", str(connect("postgres").get_backend_pid()), "--yes")[0] == 0
    finally:
        server.query("ALTER DATABASE repmgr RESET ALL")
    assert server.query("SELECT rolsuper FROM pg_roles WHERE rolname = 'shop'") == [(False,)]


def test_the_output_is_bounded():
    text = "x" * 5000
    sessions = [
        Session(
            pid,
            role=f"{pid}{text}",
            application=text,
            query=text,
            address="10.0.0.1",
            transaction_s=pid,
            blocked_by=[pid % 20 + 1] if pid > 20 else [],
        )
        for pid in range(1, 900)
    ]
    prepared = [{"age_s": 1, "role": "a", "database": "b", "gid": "c"}] * 100
    limits = {one.role: 1 for one in sessions}
    activity = Activity(Instance(Login(Pod("postgres-0", ()))), sessions, prepared, limits, {}, 1000)
    lines = list(session_tables.instance_lines(activity, "primary"))
    assert len(lines) < 70
    assert max(map(len, lines)) < 220
    assert any(line.startswith("  and 887 sessions in smaller groups") for line in lines)


@pytest.mark.parametrize(
    ("blocked_by", "expected"),
    [([[], []], None), ([[], [[]]], "1"), ([[[]], [[]]], "0"), ([[[]], [[], [1]]], "1")],
)
def test_the_command_to_end_a_session_names_the_instance_with_lock_waits(blocked_by, expected):
    def activity(name, waits):
        sessions = [
            Session(pid, role="shop", address="10.0.0.1", blocked_by=one) for pid, one in enumerate(waits, 1)
        ]
        return Activity(Instance(Login(Pod(str(name), ()))), sessions, [], {}, {}, 100)

    assert session_summary.instance_to_act_on([activity(*one) for one in enumerate(blocked_by)]) == expected


@pytest.mark.parametrize(
    ("blocked_by", "expected"),
    [
        pytest.param({1: [], 2: [1], 3: [2], 4: [], 5: [4]}, {1: [2, 3], 4: [5]}, id="two queues"),
        pytest.param({1: [], 2: [], 3: [1, 2]}, {1: [3], 2: [3]}, id="a shared lock"),
        pytest.param({1: [2], 2: [1], 3: [2]}, {1: [2, 3]}, id="a deadlock"),
        pytest.param({2: [9]}, {9: [2]}, id="the blocker has just closed"),
    ],
)
def test_blockers(blocked_by, expected):
    found = session_summary.blockers([Session(pid, blocked_by=others) for pid, others in blocked_by.items()])
    assert {one.pid: [each.pid for each in one.waiting] for one in found} == expected


@pytest.mark.parametrize(
    ("facts", "expected"),
    [
        ({"backend_type": "walsender", "role": "repmgr", "address": "10.0.0.1"}, True),
        ({"role": "postgres", "application": "ha"}, True),
        ({"role": "postgres", "application": "pgBackRest [backup]"}, True),
        ({"role": "kube_flask.loader.move", "application": "psql"}, True),
        ({"role": "monitor", "application": OPERATOR, "address": "10.0.0.1"}, True),
        ({"role": "postgres", "application": "psql"}, False),
        ({"role": "postgres", "application": "pg_dump"}, False),
        ({"role": "kube_flask.agent", "application": OPERATOR}, False),
        ({"role": "postgres", "application": "ha", "address": "10.0.0.1"}, False),
        ({"role": "shop", "application": "pool-agent", "address": "10.0.0.1"}, False),
    ],
)
def test_which_sessions_are_the_platforms(facts, expected):
    assert Session(1, **facts).is_platform is expected
