"""Until a move has switched, port 6432 leads to a source without the module, and still loses and leaks no state."""

import ctypes
import io
import subprocess
import threading
from contextlib import closing
from dataclasses import replace

import psycopg2
import psycopg2._psycopg
import pytest

from ha.module.tests.pooled import create_shop, execute, libpq, parse, pipeline, ports_of, value
from ha.pgpool.move_relay import Destination
from ha.pgpool.move_route import RelayProcess, next_redirects
from ha.pgpool.move_tunnel import Source
from ha.tests.local_postgres import free_port, rows
from ha.tests.waiting import until

pytestmark = pytest.mark.full
HERE, NAMES_THE_PORT = "127.0.0.1", "use port 5432 for this, or 5434"
RESETS = "server_reset_query_always"
FUNCTIONS = """
SET ROLE shop;
CREATE FUNCTION enter(id text) RETURNS text LANGUAGE sql AS $$SELECT set_config('hidden.tenant', id, false)$$;
CREATE FUNCTION seed() RETURNS void LANGUAGE sql AS 'SELECT setseed(0.5)';
CREATE FUNCTION link(name text, target text) RETURNS text LANGUAGE sql
AS 'SELECT CASE WHEN name IS NULL THEN dblink_connect(target) ELSE dblink_connect(name, target) END';
CREATE FUNCTION take() RETURNS bool LANGUAGE sql AS 'SELECT pg_try_advisory_lock(1)';
CREATE FUNCTION put(key text) RETURNS text LANGUAGE sql AS $$SELECT set_config('app.' || key, '7', false)$$;
CREATE FUNCTION put_locally(key text) RETURNS text LANGUAGE sql AS $$SELECT set_config('app.' || key, '7', true)$$;
CREATE PROCEDURE put_dynamically(key text) LANGUAGE plpgsql AS $$BEGIN EXECUTE format('SET app.%s = 7', key); END$$;
CREATE FUNCTION on_visit() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN PERFORM put('visit'); RETURN NULL; END$$;
CREATE PROCEDURE run(command text) LANGUAGE plpgsql AS 'BEGIN EXECUTE command; END';
CREATE TABLE guests (n int PRIMARY KEY);
CREATE TABLE visits (n int REFERENCES guests ON DELETE CASCADE);
CREATE TRIGGER note AFTER INSERT OR DELETE ON visits EXECUTE FUNCTION on_visit();
CREATE VIEW putting AS SELECT put('view');
CREATE VIEW configuring AS SELECT set_config('app.' || current_user, '7', false);
CREATE TABLE public.amounts AS SELECT 1::int AS n;
CREATE TABLE acme.amounts AS SELECT 1::float4 AS n;
CREATE TABLE "Acme".amounts AS SELECT 1::bigint AS n;
RESET ROLE;
CREATE ROLE outsider; GRANT outsider TO shop;
REVOKE EXECUTE ON FUNCTION dblink_get_connections FROM PUBLIC; GRANT EXECUTE ON FUNCTION dblink_get_connections TO shop
"""


@pytest.fixture(scope="module")
def source(servers):
    with servers.primary(with_module=False) as server:
        create_shop(server)
        server.query(FUNCTIONS, "shop")
        yield server


@pytest.fixture(scope="module")
def tunnel(source):
    port = free_port()
    relay = RelayProcess(port)
    relay.lead_to(Destination(), Source(HERE, source.port, "disable"))
    try:
        with open("/proc/net/unix") as sockets:
            until(lambda: (sockets.seek(0), f"source/.s.PGSQL.{port}" in sockets.read())[1], 30)
        yield port
    finally:
        relay.stop()


def follow(ports, route):
    ports.pooler.redirects = next_redirects(ports.pooler.redirects, route, {"shop": "secret"})
    ports.pooler.set_upstream(HERE, [])


def switch(ports):
    ports.pooler.pause(1)
    until(lambda: not ports.pooler.busy())
    follow(ports, {})
    ports.pooler.resume()


@pytest.fixture
def ports(shop, source, tunnel, monkeypatch):
    """Yield a PgBouncer whose clients share one connection to the source."""
    monkeypatch.setattr("ha.pgpool.move_route.RELAY_PORT", tunnel)
    monkeypatch.setattr("ha.pgpool.pgbouncer_limits.Limiter.pool_size", 1)
    with ports_of(shop, move={}) as found:
        follow(found, {"databases": {"shop": "shop"}, "roles": ["shop"]})
        yield replace(found, server=source)


def shown(session, name):
    # The name is in no statement, from which the tunnel could learn it.
    return value(session, f"SELECT coalesce(current_setting(reverse('{name[::-1]}'), true), '')")


@pytest.mark.parametrize(
    ("statement", "name"),
    [
        ('SET search_path = "Acme", public', "search_path"),
        ("BEGIN; SET statement_timeout = '5min'; COMMIT", "statement_timeout"),
        ("SET ROLE report", "role"),
        ("SET TimeZone = 'Asia/Tokyo'", "timezone"),
        ("SET SESSION CHARACTERISTICS AS TRANSACTION READ ONLY", "default_transaction_read_only"),
        ("SET default_transaction_isolation = serializable", "default_transaction_isolation"),
        (f"SET app.tenant = 'Żółw''s;=%41{'x' * 500}'", "app.tenant"),
        ("SELECT set_config('App.User', '7', false)", "app.user"),
        ("SELECT enter('7')", "hidden.tenant"),
    ],
    ids=lambda text: text[:30],
)
def test_a_setting_stays_with_its_client_also_after_the_switch(ports, shop, statement, name):
    mine, other, plain = ports.pooled(application_name="Mine"), ports.pooled(), ports.direct()
    before = shown(plain, name)
    for session in (mine, plain):
        rows(session, statement)
    expected = [shown(plain, name), before, "Mine"]
    assert expected[0] != before

    def seen():
        return [shown(mine, name), shown(other, name), shown(mine, "application_name")]

    assert seen() == seen() == expected
    ports.replace_connections()
    assert seen() == expected
    switch(ports)
    assert value(mine, "SELECT inet_server_port()") == shop.port
    assert seen() == seen() == expected


def test_no_reset_is_needed_after_the_switch_even_if_replication_came_first(ports):
    ports.pooled(replication="database").close()
    mine, other = ports.pooled(), ports.pooled()
    switch(ports)
    assert {row["key"]: row["value"] for row in ports.pooler.execute("SHOW CONFIG")}[RESETS] == "0"
    rows(mine, "SET search_path = acme")
    assert [value(session, "TABLE who") for session in (other, mine, other)] == ["public", "acme", "public"]


@pytest.mark.parametrize(
    "statement",
    [
        "SELECT set_config('app.' || 'key', '7', false)",
        "DO 'BEGIN EXECUTE ''SET app.'' || ''key = 7''; END'",
        "SELECT put('key')",
        "CALL put_dynamically('key')",
        "INSERT INTO visits VALUES (NULL)",
        "CALL run('SET app.' || 'key = 7')",
        "DELETE FROM guests",
        "TABLE putting",
        "TABLE configuring",
        f"SELECT length('{'x' * 2_000_000}'), put('key')",
    ],
    ids=lambda text: text[:30],
)
def test_a_setting_whose_name_is_computed_is_refused(ports, statement):
    mine, other = ports.pooled(), ports.pooled()
    with pytest.raises(psycopg2.Error, match=f"name is computed.*{NAMES_THE_PORT}"):
        rows(mine, statement)
    assert shown(other, "app.key") == ""


def test_a_computed_name_in_a_prepared_statement_is_refused_unless_it_is_local(ports):
    mine = ports.pooled()
    parse(mine, "set", "SELECT set_config('app.' || $1, '7', $2)")
    assert execute(mine, "set", "key", "true") == "7"
    with pytest.raises(psycopg2.Error, match=f"name is computed.*{NAMES_THE_PORT}"):
        execute(mine, "set", "key", "false")


def test_a_function_that_is_newer_than_the_connection_counts(ports):
    mine, create = (
        ports.pooled(),
        "CREATE OR REPLACE FUNCTION late() RETURNS text LANGUAGE sql AS $$SELECT {}$$",
    )
    assert value(mine, "SELECT 1") == 1
    rows(ports.direct(), create.format("set_config('late.name', '7', false)"))
    rows(mine, "SELECT late()")
    assert shown(mine, "late.name") == "7"
    rows(ports.direct(), create.format("put('key')"))
    with pytest.raises(psycopg2.Error, match=f'"late" may leave.*{NAMES_THE_PORT}'):
        rows(mine, "SELECT late()")


def test_an_event_trigger_counts_only_for_ddl(ports):
    mine = ports.pooled()
    ports.server.query(
        "CREATE FUNCTION on_ddl() RETURNS event_trigger LANGUAGE plpgsql AS $$BEGIN PERFORM put('ddl'); END$$;"
        " CREATE EVENT TRIGGER on_ddl ON ddl_command_end EXECUTE FUNCTION on_ddl()",
        "shop",
    )
    try:
        assert value(mine, "SELECT 1") == 1
        with pytest.raises(psycopg2.Error, match=f"name is computed.*{NAMES_THE_PORT}"):
            rows(mine, "DROP TABLE IF EXISTS absent")
    finally:
        ports.server.query("DROP FUNCTION on_ddl CASCADE", "shop")


def test_pg_dump_works(ports, servers):
    login = f"{ports.pooled().dsn} password=secret"
    dump = [servers.binaries / "pg_dump", "--schema-only", "--no-password", login]
    assert (
        "CREATE TABLE public.visits"
        in subprocess.run(dump, check=True, stdout=subprocess.PIPE, text=True).stdout
    )


@pytest.mark.parametrize(
    "statement", ["SELECT seed(), random()", "SET statement_timeout = '100ms'; SET seed = 0.5"]
)
def test_a_seed_is_refused_and_reaches_no_other_client(ports, statement):
    mine, other, plain = ports.pooled(), ports.pooled(), ports.direct()
    with pytest.raises(psycopg2.Error, match=f"setseed.*{NAMES_THE_PORT}"):
        rows(mine, statement)
    rows(plain, statement)
    assert value(other, "SELECT random()") != value(plain, "SELECT random()")


def test_random_numbers_without_a_seed_work(ports):
    mine = ports.pooled()
    sums = {
        value(mine, f"SELECT sum(random()) FROM generate_series(1, {count})") for count in (1, 1, 2, 100_000)
    }
    assert len(sums) == 4


def link_target(ports):
    return f"'host={HERE} port={ports.server.port} user=shop password=secret'"


@pytest.mark.parametrize("role", ["NONE", "outsider"])
@pytest.mark.parametrize("name", ["NULL", "'named'"])
def test_a_dblink_connection_from_a_function_is_refused(ports, name, role):
    mine, other = ports.pooled(), ports.pooled()
    rows(mine, f"SET ROLE {role}")
    assert value(mine, "SELECT 1") == 1
    with pytest.raises(psycopg2.Error, match=f"dblink.*{NAMES_THE_PORT}"):
        rows(mine, f"SELECT link({name}, {link_target(ports)})")
    assert value(other, "SELECT dblink_get_connections()") is None


def test_dblink_is_found_in_a_schema_that_is_newer_than_the_connection(ports):
    mine = ports.pooled()
    assert value(mine, "SELECT 1") == 1
    ports.server.query("ALTER EXTENSION dblink SET SCHEMA acme", "shop")
    try:
        with pytest.raises(psycopg2.Error, match=f"dblink_connect.*{NAMES_THE_PORT}"):
            rows(mine, f"SELECT acme.dblink_connect({link_target(ports)})")
    finally:
        ports.server.query("ALTER EXTENSION dblink SET SCHEMA public", "shop")


def test_a_dblink_connection_that_its_transaction_closes_works(ports):
    mine = ports.pooled()
    assert value(mine, f"SELECT dblink_connect({link_target(ports)}); SELECT dblink_disconnect()") == "OK"


@pytest.mark.parametrize(
    ("setting", "statement", "values", "reason"),
    [
        ("search_path = acme", "SELECT count(*) FROM amounts WHERE n = $1", ["1"], "other types"),
        ("client_encoding = LATIN1", "SELECT length('é')", [], "another client_encoding"),
        (
            "standard_conforming_strings = off",
            r"SELECT length('\')--')",
            [],
            "another standard_conforming_strings",
        ),
    ],
    ids=["types", "encoding", "backslash"],
)
@pytest.mark.parametrize("scope", ["SET", "BEGIN; SET LOCAL"])
def test_a_shared_statement_with_another_meaning_is_refused(ports, scope, setting, statement, values, reason):
    first, second = ports.pooled(), ports.pooled()
    parse(first, "shared", statement)
    rows(second, f"{scope} {setting}")
    parse(second, "shared", statement)
    with pytest.raises(psycopg2.Error, match=f"{reason}.*{NAMES_THE_PORT}"):
        execute(second, "shared", *values)
    rows(second, "ROLLBACK")
    assert (value(second, "SELECT 2"), execute(first, "shared", *values)) == (2, "1")


def test_a_shared_statement_with_the_same_meaning_works(ports):
    first, second = ports.pooled(), ports.pooled(client_encoding="LATIN1")
    rows(second, 'SET search_path = "Acme"; SET standard_conforming_strings = off')
    # PgBouncer keeps 200 statements on a server connection, and then closes the oldest.
    for number in range(203):
        parse(first, f"filler{number}", f"SELECT $1 + {number}")
    for session in (first, second):
        parse(session, "shared", "SELECT count(*) FROM amounts WHERE n = $1")
    for session in (first, second, first):
        libpq(session, "PQdescribePrepared", b"shared")
        with pytest.raises(psycopg2.Error, match="invalid input syntax"):
            execute(session, "shared", "no number")
        assert execute(session, "shared", "1") == "1"
    rows(first, "DISCARD ALL")
    assert execute(second, "shared", "1") == "1"


@pytest.mark.parametrize(("divisor", "expected"), [("1", [2, 2, 2, 10]), ("0", [7, 11, 11, 10])])
def test_shared_statements_work_in_a_pipeline_also_after_an_error(ports, divisor, expected):
    mine = ports.pooled()
    for name, statement in (("divide", "SELECT 1 / $1"), ("add", "SELECT 1 + $1")):
        parse(mine, name, statement)
    library, connection = ctypes.CDLL(psycopg2._psycopg.__file__), ctypes.c_void_p(mine.pgconn_ptr)
    library.PQgetResult.restype = ctypes.c_void_p
    library.PQenterPipelineMode(connection)
    for name in (b"divide", b"add", b"divide"):
        library.PQsendQueryPrepared(
            connection, name, 1, (ctypes.c_char_p * 1)(divisor.encode()), None, None, 0
        )
    library.PQpipelineSync(connection)
    results = filter(None, (library.PQgetResult(connection) for _ in range(7)))
    assert [library.PQresultStatus(ctypes.c_void_p(result)) for result in results] == expected
    library.PQexitPipelineMode(connection)
    assert execute(mine, "add", "1") == "2"


def test_a_shared_statement_reads_its_literals_with_each_clients_settings(ports):
    hours = []
    for zone in ("UTC", "Asia/Tokyo"):
        session = ports.pooled()
        rows(session, f"SET TimeZone = '{zone}'")
        parse(session, "hour", "SELECT extract(hour FROM timestamptz '2020-01-01 12:00' AT TIME ZONE 'UTC')")
        hours.append(execute(session, "hour"))
    assert hours == ["12", "3"]


def test_a_setting_whose_name_is_a_parameter_stays(ports):
    mine, other = ports.pooled(), ports.pooled()
    parse(mine, "set", "SELECT set_config($1, $2, false)")
    execute(mine, "set", "bound.name", "7")
    assert (shown(other, "bound.name"), shown(mine, "bound.name")) == ("", "7")


@pytest.mark.parametrize("undo", ["RESET search_path", "DISCARD ALL"])
def test_a_setting_can_be_undone(ports, undo):
    mine = ports.pooled(client_encoding="LATIN1")
    rows(mine, "SET search_path = acme")
    assert value(mine, "TABLE who") == "acme"
    rows(mine, undo)
    for statement in ("BEGIN", "SET search_path = acme", "ROLLBACK"):
        rows(mine, statement)
    assert value(mine, "TABLE who") == "public"


@pytest.mark.parametrize(
    "statement",
    [
        "SELECT pg_advisory_lock(1)",
        "SELECT take()",
        "BEGIN; SELECT take(); ROLLBACK",
        "LISTEN news",
        "CREATE TEMP TABLE orders (n int)",
        "PREPARE mine AS SELECT 1",
        "DECLARE mine CURSOR WITH HOLD FOR SELECT 1",
        "SET temp_buffers = 200",
        f"SET app.long = '{'x' * 6000}'",
    ],
    ids=lambda text: text[:30],
)
def test_state_that_cannot_stay_is_refused(ports, statement):
    mine, other = ports.pooled(), ports.pooled()
    with pytest.raises(psycopg2.Error, match=NAMES_THE_PORT):
        rows(mine, statement)
    assert value(other, "TABLE who") == "public"
    until(lambda: not ports.server.query("SELECT FROM pg_locks WHERE locktype = 'advisory'"))


@pytest.mark.parametrize(
    ("end", "outcome", "count"), [("COMMIT", "has committed", 1), ("ROLLBACK", "has ended", 0)]
)
def test_a_refusal_names_the_outcome_and_does_not_look_like_a_lost_connection(ports, end, outcome, count):
    mine = ports.pooled()
    rows(mine, "BEGIN")
    number = value(mine, "INSERT INTO orders DEFAULT VALUES RETURNING n")
    rows(mine, "SELECT take()")
    with pytest.raises(psycopg2.errors.FeatureNotSupported, match=f"the transaction {outcome}"):
        rows(mine, end)
    assert value(mine, f"SELECT count(*) FROM orders WHERE n = {number}") == count


def test_an_extensions_parameter_that_the_client_only_reads_is_not_set_for_it(ports):
    mine, other = ports.pooled(), ports.pooled()
    rows(mine, "DO 'BEGIN END'; SET plpgsql.print_strict_params = on")
    for _ in range(2):
        assert value(mine, "SELECT current_setting('plpgsql.variable_conflict')") == "error"
    assert [shown(session, "plpgsql.print_strict_params") for session in (other, mine)] == ["off", "on"]


def test_the_extended_protocol_is_refused_too(ports):
    mine = ports.pooled()
    parse(mine, "lock", "SELECT pg_try_advisory_lock($1)")
    with pytest.raises(psycopg2.Error, match=NAMES_THE_PORT):
        execute(mine, "lock", "1")


def test_the_use_of_a_dropped_value_names_the_port(ports):
    mine = ports.pooled()
    rows(mine, "INSERT INTO orders DEFAULT VALUES")
    with pytest.raises(psycopg2.Error, match=NAMES_THE_PORT):
        rows(mine, "SELECT lastval()")
    parse(mine, "", "SELECT 1")
    with pytest.raises(psycopg2.Error, match=NAMES_THE_PORT):
        execute(mine, "")


@pytest.mark.parametrize(
    "statement",
    [
        "SELECT pg_advisory_xact_lock(1)",
        "SELECT take(), pg_advisory_unlock(1)",
        "CREATE TEMP TABLE mine (n int) ON COMMIT DROP",
        "PREPARE mine AS SELECT 1; DEALLOCATE mine",
        "DEALLOCATE pdo_stmt_00000001",
        "NOTIFY news",
        "SELECT put_locally('key'), set_config('request.' || 'role', 'guest', true)",
        "SELECT 'put(1)', $$set_config(name, value, false)$$ -- visits",
        r"SELECT E'\' setseed(1)', 'LISTEN; SET a.b = 1' -- setseed(1)",
        f"SELECT '{'x' * 3_000_000}', generate_series(1, 3)",
        "SELECT generate_series(1, 100000)",
    ],
    ids=lambda text: text[:30],
)
def test_what_ends_with_its_transaction_works(ports, statement):
    mine = ports.pooled()
    rows(mine, "BEGIN")
    number = value(mine, "INSERT INTO orders DEFAULT VALUES RETURNING n")
    rows(mine, statement)
    rows(mine, "COMMIT")
    assert value(mine, f"SELECT count(*) FROM orders WHERE n = {number}") == 1


def test_a_pipeline_keeps_its_settings(ports):
    mine = ports.pooled()
    pipeline(mine, "SET search_path = acme", "SET work_mem = '5MB'")
    ctypes.CDLL(psycopg2._psycopg.__file__).PQexitPipelineMode(ctypes.c_void_p(mine.pgconn_ptr))
    assert (value(mine, "TABLE who"), shown(mine, "work_mem")) == ("acme", "5MB")


def test_copy_works_also_after_a_failed_one(ports):
    mine, copy = ports.pooled(), "COPY public.orders FROM STDIN"
    rows(mine, "TRUNCATE orders; SET search_path = acme")
    with closing(mine.cursor()) as cursor:
        for _ in range(10):
            with pytest.raises(psycopg2.DataError):
                cursor.copy_expert(copy, io.StringIO("no number\n" + "1\n" * 500_000))
        cursor.copy_expert(copy, io.StringIO("1\n" * 50_000))
    library, connection = ctypes.CDLL(psycopg2._psycopg.__file__), ctypes.c_void_p(mine.pgconn_ptr)
    libpq(mine, "PQexecParams", copy.encode(), 0, None, None, None, None, 0)
    library.PQputCopyData(connection, b"2\n", 2)
    library.PQputCopyEnd(connection, None)
    libpq(mine, "PQgetResult")
    libpq(mine, "PQgetResult")
    assert rows(mine, "SELECT count(*), min(text) FROM public.orders, who") == [(50_001, "acme")]


def test_a_cancel_request_reaches_the_source(ports):
    mine = ports.pooled()

    def cancel():
        until(lambda: ports.server.query("SELECT FROM pg_stat_activity WHERE wait_event = 'PgSleep'"))
        mine.cancel()

    threading.Thread(target=cancel).start()
    with pytest.raises(psycopg2.errors.QueryCanceled):
        rows(mine, "SELECT pg_sleep(20)")
    assert value(mine, "SELECT 1") == 1
