"""At PgBouncer's port a statement works as on a plain PostgreSQL, or fails with an error that names port 5432."""

import random

import psycopg2
import psycopg2.errors
import pytest

from ha.base.failpoints import Failpoints
from ha.module.tests.pooled import FATAL_ERROR, execute, libpq, parse, pipeline, ports_of, statuses_of, value
from ha.pgpool.pgbouncer_settings import connect_query
from ha.tests.local_postgres import rows

pytestmark = pytest.mark.full
NAMES_THE_PORT = r"\A[^\n]*use port 5432"
LEFT = """
SELECT (SELECT count(*) FROM pg_class WHERE relnamespace = pg_my_temp_schema())
     + (SELECT count(*) FROM pg_proc WHERE pronamespace = pg_my_temp_schema())
     + (SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND pid = pg_backend_pid())
     + (SELECT count(*) FROM pg_listening_channels())
     + (SELECT count(*) FROM pg_cursors)
     + (SELECT count(*) FROM pg_prepared_statements WHERE from_sql)
"""
STORE = "INSERT INTO public.orders VALUES (-7)"
CATCH = "DO $$ BEGIN BEGIN {}; EXCEPTION WHEN OTHERS THEN NULL; END; END $$"


def run_all(session, script):
    """Send each part between two bars as a query of its own, and return the last rows."""
    return [rows(session, one) for one in script.split("|")][-1]


@pytest.mark.parametrize(
    "script",
    [
        "LISTEN news",
        "DO $$ BEGIN LISTEN news; END $$",
        "CREATE TEMP TABLE mine () | TABLE mine",
        "CREATE TEMP TABLE IF NOT EXISTS mine AS SELECT 1 | CREATE TEMP TABLE IF NOT EXISTS mine (n int)",
        f"BEGIN | {STORE} | CREATE TEMP TABLE orders () ON COMMIT DELETE ROWS | COMMIT",
        "CREATE TABLE IF NOT EXISTS acme.elsewhere () | CREATE TEMP TABLE elsewhere ()",
        "SET temp_buffers = '64MB'",
        "CREATE FUNCTION pg_temp.mine() RETURNS int RETURN 1",
        "DO $$ BEGIN CREATE TEMP TABLE orders (); COMMIT; END $$",
        "SELECT pg_advisory_lock(1)",
        f"{STORE}; SELECT pg_try_advisory_lock_shared(1, 2)",
        f"BEGIN | {STORE} | SELECT pg_advisory_xact_lock(1), pg_advisory_lock(1) | COMMIT",
        "BEGIN | SELECT pg_advisory_lock(1) | ROLLBACK",
        "BEGIN | SELECT pg_advisory_lock(1) | PREPARE TRANSACTION 'x'",
        "PREPARE mine AS SELECT 1 | EXECUTE mine",
        "DECLARE mine CURSOR WITH HOLD FOR SELECT 1 | FETCH mine",
        "SELECT nextval('orders_n_seq') | SELECT currval('orders_n_seq')",
        "SELECT nextval('orders_n_seq') | SELECT lastval()",
        "SELECT setseed(0.5) | SELECT random()",
        "SET seed = 0.5 | SELECT random(1, 9)",
        f"CREATE TEMP TABLE mine () | {STORE}; {CATCH.format('PERFORM FROM mine')}",
        "CREATE TEMP TABLE mine () | DO $$ BEGIN BEGIN TRUNCATE mine; EXCEPTION WHEN OTHERS THEN END; "
        f"{STORE}; COMMIT; END $$",
        f"SELECT nextval('orders_n_seq') | {CATCH.format('PERFORM lastval()')}",
        f"PREPARE mine AS SELECT | {CATCH.format("EXECUTE 'EXECUTE mine'")}",
        CATCH.format("LISTEN news"),
        "CREATE TEMP TABLE mine () | SELECT to_regclass('mine')",
        "CREATE TEMP TABLE mine () | DROP TABLE IF EXISTS acme.mine | SELECT to_regclass(concat('pg_temp.', 'mine'))",
        f"{'|'.join(f'CREATE TEMP TABLE t{n:060} ()' for n in range(9))} | SELECT to_regclass('t{8:060}')",
    ],
)
def test_what_would_outlast_a_transaction_fails_and_names_the_other_port(ports, script):
    mine, other = ports.pooled(), ports.pooled()
    with pytest.raises(psycopg2.Error, match=NAMES_THE_PORT):
        run_all(mine, script)
    assert value(mine, "SELECT pg_backend_pid()") == value(other, "SELECT pg_backend_pid()")
    assert value(other, LEFT) == 0
    assert not rows(other, "SELECT random() FROM orders WHERE n = -7")


@pytest.mark.parametrize(
    "script",
    [
        "BEGIN | CREATE TEMP TABLE mine (n serial PRIMARY KEY, t text) ON COMMIT DROP | COMMIT | SELECT 1",
        "BEGIN | CREATE TEMP TABLE mine (n serial) | INSERT INTO mine VALUES (1) | COMMIT | SELECT 1",
        "CREATE TEMP TABLE mine () | DROP TABLE IF EXISTS mine; CREATE TEMP TABLE mine AS SELECT 1; TABLE mine",
        "CREATE TEMP TABLE mine () | CREATE TEMP TABLE IF NOT EXISTS other () ON COMMIT DELETE ROWS",
        "CREATE TEMP TABLE mine AS SELECT 1; DROP TABLE mine; SELECT 1",
        "DO $$ BEGIN CREATE TEMP TABLE mine (); COMMIT; DROP TABLE mine; END $$",
        "DO $$ BEGIN PERFORM pg_advisory_lock(1); COMMIT; PERFORM pg_advisory_unlock(1); END $$",
        "BEGIN | SELECT pg_advisory_xact_lock(1), pg_advisory_lock(2) | SELECT pg_advisory_unlock(2) | COMMIT",
        "BEGIN | PREPARE mine AS SELECT 1 | EXECUTE mine | DEALLOCATE mine | PREPARE mine AS SELECT 2 | COMMIT",
        "BEGIN | DECLARE mine CURSOR WITH HOLD FOR SELECT 1 | FETCH mine | COMMIT",
        "SELECT setseed(0.5) | SELECT setseed(0.25); SELECT random()",
        "SELECT setseed(0.5) | RESET kube_flask.lost_seed | SELECT random() < 1",
        "SELECT nextval('orders_n_seq') = currval('orders_n_seq')",
        "NOTIFY news | UNLISTEN * | SELECT pg_advisory_unlock_all() | CLOSE ALL | DISCARD ALL",
        "BEGIN ISOLATION LEVEL SERIALIZABLE | SET TRANSACTION READ ONLY | COMMIT | SHOW transaction_read_only",
        "VACUUM orders",
        f"CREATE TEMP TABLE mine () | {CATCH.format('PERFORM FROM mine_2')} | SELECT to_regclass('undermine')",
        f"CREATE TEMP TABLE mine () | {CATCH.format('DROP TABLE mine')}",
        f"{CATCH.format('PERFORM FROM mine')} | {CATCH.format('PERFORM 1 / 0')} | SELECT to_regclass('mine')",
        "CREATE TEMP TABLE mine () | DROP TABLE IF EXISTS mine | SELECT to_regclass('mine')",
        "CREATE TEMP TABLE mine () | DISCARD TEMP | SELECT to_regclass('mine')",
        "CREATE TEMP TABLE mine () | SELECT to_regclass('orders'); DROP TABLE IF EXISTS mine",
    ],
)
def test_what_ends_with_its_transaction_works(ports, script):
    assert run_all(ports.pooled(), script) == run_all(ports.direct(), script)
    assert value(ports.pooled(), LEFT) == 0


@pytest.mark.parametrize(
    "script",
    [
        "DO $$ BEGIN CREATE TEMP TABLE mine (); PERFORM pg_advisory_lock(1); COMMIT; PERFORM 1 / 0; END $$",
        "BEGIN | CREATE TEMP TABLE mine () | PREPARE mine AS SELECT 1 | SELECT 1 / 0",
    ],
)
def test_a_failed_transaction_leaves_nothing_and_gets_no_second_error(ports, script):
    mine = ports.pooled()
    with pytest.raises(psycopg2.errors.DivisionByZero):
        run_all(mine, script)
    rows(mine, "ROLLBACK")
    assert value(ports.pooled(), LEFT) == 0


def test_a_caught_error_fails_its_own_statement_and_a_savepoint_recovers(ports):
    mine = ports.pooled()
    run_all(mine, "CREATE TEMP TABLE mine () | BEGIN | SAVEPOINT before")
    for statement in ("TABLE mine", CATCH.format("PERFORM FROM mine"), "SELECT to_regclass('mine')"):
        with pytest.raises(psycopg2.Error, match=NAMES_THE_PORT):
            rows(mine, statement)
        rows(mine, "ROLLBACK TO before")
    rows(mine, "COMMIT")
    assert value(ports.pooled(), "SELECT to_regclass('mine')") is None
    assert "DEBUG" not in (ports.server.folder / "log").read_text()


def test_the_rollback_of_a_failed_transaction_reports_that_its_advisory_lock_is_gone(ports):
    mine = ports.pooled()
    with pytest.raises(psycopg2.errors.DivisionByZero):
        run_all(mine, "BEGIN | SELECT pg_advisory_lock(1) | SELECT 1 / 0")
    with pytest.raises(psycopg2.Error, match=NAMES_THE_PORT):
        rows(mine, "ROLLBACK")
    assert value(mine, LEFT) == 0


def test_the_error_of_a_rollback_is_its_only_result(ports):
    mine = ports.pooled()
    rows(mine, "BEGIN; SELECT pg_advisory_lock(1)")
    assert statuses_of(mine, "ROLLBACK") == [FATAL_ERROR]


def test_a_held_cursor_whose_fetch_has_failed_is_dropped(ports):
    declare = "BEGIN; DECLARE c NO SCROLL CURSOR WITH HOLD FOR SELECT 1; COMMIT"
    with pytest.raises(psycopg2.Error, match="only scan forward"):
        rows(ports.pooled(), f"{declare}; FETCH 1 c; FETCH BACKWARD 1 c")
    assert value(ports.pooled(), LEFT) == 0


def test_a_client_is_disconnected_if_its_failed_procedure_leaves_a_table_that_hides_another(ports):
    mine = ports.pooled()
    with pytest.raises(psycopg2.OperationalError):
        rows(mine, "DO $$ BEGIN CREATE TEMP TABLE orders (); COMMIT; RAISE 'failed'; END $$")
    assert mine.closed
    assert value(ports.pooled(), LEFT) == 0


@pytest.mark.parametrize(
    "call",
    [
        "pg_create_physical_replication_slot('mine', temporary => true)",
        "pg_create_logical_replication_slot('mine', 'pgoutput', temporary => true)",
        "pg_copy_physical_replication_slot('original', 'mine', true)",
    ],
)
def test_a_temporary_slot_ends_with_its_transaction(ports, call):
    rows(owner := ports.direct(), "SELECT pg_create_physical_replication_slot('original', true, true)")
    rows(ports.pooled(), f"SELECT {call}")
    rows(owner, "SELECT pg_drop_replication_slot('original')")
    assert value(ports.direct(), "SELECT count(*) FROM pg_replication_slots WHERE slot_name = 'mine'") == 0


def test_a_pipeline_that_ends_with_a_rollback_leaves_no_temporary_table(ports):
    pipeline(ports.pooled(), "DO $$ BEGIN CREATE TEMP TABLE mine (); COMMIT; END $$", "BEGIN", "ROLLBACK")
    assert value(ports.pooled(), LEFT) == 0


def test_a_shared_statement_reads_the_clock_again(ports):
    times = set()
    for client in (ports.pooled(), ports.pooled()):
        parse(client, "now", "SELECT 'now'::timestamptz")
        times.add(execute(client, "now"))
    assert len(times) == 2


def test_a_shared_statement_with_other_parameter_types_names_the_other_port(ports):
    for schema in ("one", "two"):
        rows(ports.direct(), f"CREATE SCHEMA {schema}; CREATE TYPE {schema}.state AS ENUM ('new')")
        rows(ports.direct(), f"CREATE TABLE {schema}.jobs (state {schema}.state)")
        client = ports.pooled(options=f"-c search_path={schema}")
        parse(client, "insert", "INSERT INTO jobs VALUES ($1)")
    with pytest.raises(psycopg2.Error, match=NAMES_THE_PORT):
        execute(client, "insert", "new")


@pytest.mark.parametrize("name", ["", "'mine'"], ids=["unnamed", "named"])
def test_a_connection_of_dblink_lasts_for_one_transaction(ports, name):
    login = f"'host=127.0.0.1 port={ports.server.port} user=shop password=secret'"
    first = f"{name}, " if name else ""
    connect, use = f"SELECT dblink_connect({first}{login})", f"SELECT dblink_exec({first}'RESET ALL')"
    mine, other = ports.pooled(), ports.pooled()
    run_all(mine, f"BEGIN | {connect} | {use} | SELECT dblink_disconnect({name}) | COMMIT")
    with pytest.raises(psycopg2.Error, match=NAMES_THE_PORT):
        rows(mine, connect)
    assert error_of(other, use)
    run_all(mine, f"BEGIN | {connect} | ROLLBACK")
    assert error_of(other, use)
    assert value(mine, "SELECT pg_backend_pid()") == value(other, "SELECT pg_backend_pid()")


def test_a_server_connection_that_could_not_be_marked_serves_no_client(ports):
    ports.server.query("REVOKE USAGE ON LANGUAGE plpgsql FROM PUBLIC", "repmgr")
    try:
        session = ports.direct(dbname="repmgr")
        with pytest.raises(psycopg2.Error):
            rows(session, connect_query(["TimeZone"], except_for=["monitor"])[1:-1].replace("''", "'"))
        assert session.closed
    finally:
        ports.server.query("GRANT USAGE ON LANGUAGE plpgsql TO PUBLIC", "repmgr")


def test_a_direct_session_is_left_alone(ports):
    mine = ports.direct()
    run_all(
        mine, "LISTEN news | CREATE TEMP TABLE mine () | SELECT pg_advisory_lock(1) | PREPARE p AS SELECT"
    )
    assert value(mine, LEFT) == 4
    with pytest.raises(psycopg2.errors.InvalidSqlStatementName, match=r"does not exist\n"):
        rows(mine, "DEALLOCATE unknown")


def test_a_seed_does_not_reach_another_client(ports):
    seeded = value(ports.direct(), "SELECT setseed(0.5); SELECT random()")
    rows(ports.pooled(), "SELECT setseed(0.5)")
    assert value(ports.pooled(), "SELECT random()") != seeded


@pytest.mark.parametrize("free", ["DEALLOCATE {}", "DEALLOCATE ALL", "DO $$ BEGIN DEALLOCATE ALL; END $$"])
def test_deallocate_of_a_drivers_statement_keeps_the_transaction_and_other_clients_statements(ports, free):
    mine, other = ports.pooled(), ports.pooled()
    insert = "INSERT INTO orders DEFAULT VALUES RETURNING n"
    parse(other, "theirs", insert)
    for name in ("first", "second"):
        rows(mine, "BEGIN")
        parse(mine, name, insert)
        stored = execute(mine, name)
        run_all(mine, f"{free.format(name)} | COMMIT")
        assert rows(other, f"SELECT 1 FROM orders WHERE n = {stored}")
        assert execute(other, "theirs")


@pytest.mark.parametrize(
    "theirs", ["SELECT 'theirs'", "SELECT $1::int", "SET search_path = acme", "BEGIN", ""]
)
def test_the_unnamed_statement_is_never_another_clients(ports, theirs):
    mine, other = ports.pooled(), ports.pooled()
    rows(mine, "SELECT")
    rows(other, "SELECT")
    parse(mine, "", "SELECT 'mine'")
    parse(other, "", theirs)
    for use in (
        lambda: execute(mine, ""),
        lambda: execute(mine, "", "x"),
        lambda: libpq(mine, "PQdescribePrepared", b""),
    ):
        with pytest.raises(psycopg2.Error, match=NAMES_THE_PORT):
            use()
    rows(mine, "BEGIN")
    parse(mine, "", "SELECT $1::text")
    assert [execute(mine, "", one) for one in "ab"] == ["a", "b"]


def test_a_shared_statement_with_other_columns_names_the_other_port(ports):
    rows(
        ports.direct(), "CREATE SCHEMA IF NOT EXISTS wide; CREATE OR REPLACE VIEW wide.who AS SELECT 1 a, 2 b"
    )
    mine, other = ports.pooled(), ports.pooled(options="-c search_path=wide")
    parse(mine, "who", "TABLE who")
    parse(other, "who", "TABLE who")
    with pytest.raises(psycopg2.Error, match=NAMES_THE_PORT):
        execute(other, "who")
    assert execute(mine, "who") == "public"


CHANGES = (
    *("SET search_path = acme", 'SET search_path = "Acme", public', 'SET LOCAL search_path = "ACME"'),
    *(
        "SET statement_timeout = '{n}min'",
        "SET lock_timeout = DEFAULT",
        "SET TIME ZONE {n}",
        "SET work_mem = '{n}MB'",
    ),
    *(
        "SET app.tenant = '{n}'",
        "SELECT set_config('app.tenant', repeat('A', {n} * 30), false)",
        "SET ROLE report",
    ),
    *(
        "SET application_name = 'app {n}'",
        "SET datestyle = 'ISO, YMD'",
        "SET default_transaction_read_only = on",
    ),
    *(
        "RESET ROLE",
        "RESET ALL",
        "RESET search_path",
        "RESET timezone",
        "SELECT 1 / 0",
        "SAVEPOINT s",
        "ROLLBACK TO s",
    ),
    *(
        "CREATE TEMP TABLE t{n} ()",
        "CREATE TEMP TABLE t{n} () ON COMMIT DROP",
        "LISTEN news",
        "SELECT setseed(0.{n})",
    ),
    *("SELECT pg_advisory_lock_shared({n})", "SELECT pg_advisory_xact_lock_shared({n})"),
    *(
        "PREPARE p{n} AS SELECT",
        "DECLARE c{n} CURSOR WITH HOLD FOR SELECT",
        "SELECT nextval('public.orders_n_seq')",
    ),
)
SETTINGS = """
SELECT array_agg(name || replace(setting, ' ', '') ORDER BY name), current_user,
       coalesce(current_setting('app.tenant', true), '')
FROM pg_settings WHERE context = 'user' AND name NOT LIKE 'tcp%'
"""
LOGINS = ("", "-c search_path=acme", "-c timezone=Asia/Tokyo -c lock_timeout=9s", "-c application_name=x")


def draw_transaction(draw):
    statements = [draw.choice(CHANGES).format(n=draw.randint(1, 9)) for _ in range(draw.randint(1, 4))]
    if draw.random() < 0.5:
        return statements[:1]
    return ["BEGIN", *statements, draw.choice(["COMMIT", "COMMIT", "ROLLBACK"])]


def error_of(session, statement):
    try:
        rows(session, statement)
    except psycopg2.Error as error:
        return error
    return None


def run_on_both(pooled, plain, transaction):
    """Run a transaction at both ports. What the pooled one refuses fails in the plain one too, as an ordinary error."""
    for statement in transaction:
        error = error_of(pooled, statement)
        if error and "use port 5432" in str(error):
            error_of(plain, "ROLLBACK" if statement in ("COMMIT", "ROLLBACK") else "SELECT 1 / 0")
        else:
            assert type(error_of(plain, statement)) is type(error), statement
    rows(plain, "DEALLOCATE ALL; CLOSE ALL; DISCARD TEMP")


def compare_with_plain_sessions(ports, seed):
    """Draw transactions for two clients of one server connection, each of which has a twin on a plain connection."""
    draw = random.Random(seed)
    clients = [(ports.pooled(options=one), ports.direct(options=one)) for one in draw.choices(LOGINS, k=2)]
    for _ in range(40):
        run_on_both(*draw.choice(clients), transaction := draw_transaction(draw))
        for pooled, plain in draw.sample(clients, draw.randint(0, 2)):
            assert rows(pooled, SETTINGS) == rows(plain, SETTINGS), transaction
            assert value(pooled, LEFT) == 0, transaction
            assert error_of(pooled, "SELECT lastval()"), transaction
    assert len({value(pooled, "SELECT pg_backend_pid()") for pooled, _ in clients}) == 1


@pytest.mark.parametrize("first_seed", [0, 10, 20])
def test_drawn_transactions_leave_no_state_of_one_client_in_the_other(ports, first_seed):
    for seed in range(first_seed, first_seed + 10):
        compare_with_plain_sessions(ports, seed)


def test_the_drawn_transactions_find_a_leak_if_pgbouncer_does_not_mark_its_connections(shop):
    with (
        ports_of(shop, failpoints=Failpoints({"pooled-mark-off": True})) as ports,
        pytest.raises(AssertionError),
    ):
        compare_with_plain_sessions(ports, 0)
