"""Clients with different schemas or settings share a server connection's prepared statements and functions."""

import ctypes
from contextlib import suppress

import psycopg2
import pytest

from ha.module.tests.pooled import execute, libpq, parse, value
from ha.tests.local_postgres import rows

pytestmark = pytest.mark.full
NAMES_THE_PORT = r"\A[^\n]*use port 5432"
TYPES = {"reals": "real", "numerics": "numeric", "ints": "int", "bigints": "bigint", "report": "text"}
INSERT = "INSERT INTO prices VALUES ($1) RETURNING price::text"
EXACT = "1.23456789012"
NUMERIC = 1700


@pytest.fixture(scope="module", autouse=True)
def _tenants(shop):
    for schema, kind in TYPES.items():
        tables = f"CREATE TABLE {schema}.prices (price {kind}); CREATE DOMAIN {schema}.amount AS {kind}"
        grant = f"GRANT USAGE ON SCHEMA {schema} TO report"
        shop.query(f"SET ROLE shop; CREATE SCHEMA {schema}; {tables}; {grant}", "shop")


def tenant(ports, schema):
    return ports.pooled(options=f"-c search_path={schema},public")


def define(ports, declaration, result, options=""):
    body = f"DECLARE {declaration}; BEGIN RETURN {result}; END"
    create = f"CREATE OR REPLACE FUNCTION public.f() RETURNS text LANGUAGE plpgsql {options} AS $${body}$$"
    rows(ports.direct(options="-c search_path=reals"), create)


@pytest.mark.parametrize("encoding", ["UTF8", "LATIN1"])
def test_a_parameter_is_not_rounded_to_another_tenants_type(ports, encoding):
    first, second = tenant(ports, "reals"), tenant(ports, "numerics")
    for client in (first, second):
        rows(client, f"SET client_encoding = {encoding}")
        parse(client, "insert", INSERT)
    for _ in range(2):
        with pytest.raises(psycopg2.Error, match=NAMES_THE_PORT):
            execute(second, "insert", EXACT)
        assert execute(first, "insert", EXACT) == "1.2345679"


@pytest.mark.parametrize("encoding", ["UTF8", "LATIN1"])
@pytest.mark.parametrize("padding", [0, 2000, 20000])
def test_a_parameter_is_not_rounded_beside_one_whose_type_must_be_declared(ports, encoding, padding):
    first, second = tenant(ports, "reals"), tenant(ports, "numerics")
    statement = f"INSERT INTO prices VALUES ($2) RETURNING concat(price, $1) {' ' * padding}".encode()
    for client in (first, second):
        rows(client, f"SET client_encoding = {encoding}")
        libpq(client, "PQprepare", b"insert", statement, 1, (ctypes.c_uint * 1)(NUMERIC))
    with pytest.raises(psycopg2.Error, match=NAMES_THE_PORT):
        execute(second, "insert", "0", EXACT)
    assert execute(first, "insert", "0", EXACT) == "1.23456790"


@pytest.mark.parametrize("encoding", ["UTF8", "LATIN1"])
def test_a_declared_type_works_although_postgresql_would_choose_it_for_the_first_tenant(ports, encoding):
    clients = [tenant(ports, schema) for schema in ("numerics", "reals")]
    for client in clients:
        rows(client, f"SET client_encoding = {encoding}")
        libpq(client, "PQprepare", b"insert", INSERT.encode(), 1, (ctypes.c_uint * 1)(NUMERIC))
    assert [execute(client, "insert", EXACT) for client in clients] == [EXACT, "1.2345679"]


def test_a_parameter_is_not_rounded_to_the_type_of_another_clients_temporary_table(ports):
    first, second = ports.pooled(), ports.pooled()
    insert = INSERT.replace("prices", "mine")
    rows(first, "BEGIN; CREATE TEMP TABLE mine (price real) ON COMMIT DROP")
    parse(first, "insert", insert)
    rows(first, "COMMIT")
    rows(second, "BEGIN; CREATE TEMP TABLE mine (price numeric) ON COMMIT DROP")
    parse(second, "insert", insert)
    with pytest.raises(psycopg2.Error, match=NAMES_THE_PORT):
        execute(second, "insert", EXACT)


@pytest.mark.parametrize("encoding", ["UTF8", "LATIN1"])
@pytest.mark.parametrize("test", ["true", "abs($1) > 0"])
def test_a_type_that_the_driver_has_declared_works_for_every_tenant(ports, encoding, test):
    clients = [tenant(ports, schema) for schema in ("reals", "numerics")]
    statement = f"INSERT INTO prices SELECT $1 WHERE $2 AND {test} RETURNING price::text".encode()
    for client in clients:
        rows(client, f"SET client_encoding = {encoding}")
        libpq(client, "PQprepare", b"insert", statement, 1, (ctypes.c_uint * 1)(NUMERIC))
    assert [execute(one, "insert", EXACT, "t") for one in clients * 2] == ["1.2345679", EXACT] * 2


def test_tenants_can_differ_in_the_width_of_an_integer(ports):
    clients = [tenant(ports, schema) for schema in ("ints", "bigints")]
    for client in clients:
        parse(client, "insert", INSERT)
    assert [execute(one, "insert", "7") for one in clients * 2] == ["7"] * 4


def test_a_statement_outlasts_a_change_of_its_own_table_as_on_a_plain_server(ports):
    mine = ports.pooled()
    rows(mine, "CREATE TABLE changed (price int)")
    parse(mine, "insert", INSERT.replace("prices", "changed"))
    rows(mine, "ALTER TABLE changed ALTER price TYPE numeric")
    assert execute(mine, "insert", "7") == "7"


@pytest.mark.parametrize(
    ("setting", "text", "is_refused"),
    [
        ("standard_conforming_strings = off", r"SELECT length('a\nb')", True),
        ("standard_conforming_strings = off", r"NOTIFY news, 'a\nb'", True),
        ("standard_conforming_strings = off", r"SELECT length(E'a\nb')", False),
        ("client_encoding = LATIN1", "SELECT length('é')", True),
        ("client_encoding = LATIN1", r"SELECT length('a\nb')", False),
    ],
)
@pytest.mark.parametrize("is_mixed", [False, True])
def test_a_text_is_not_read_with_another_clients_settings(ports, setting, text, is_refused, is_mixed):
    first, second, plain = ports.pooled(), ports.pooled(), ports.direct()
    for client in (second, plain):
        rows(client, f"SET {setting}")
    if is_mixed:
        parse(second, "own", r"SELECT 'é\n'")
    for client in (first, second, plain):
        parse(client, "shared", text)
    before = execute(first, "shared")
    if is_refused:
        with pytest.raises(psycopg2.Error, match=NAMES_THE_PORT):
            execute(second, "shared")
    else:
        assert execute(second, "shared") == execute(plain, "shared")
    assert execute(first, "shared") == before


@pytest.mark.parametrize(
    ("declaration", "result"),
    [
        (f"p prices.price%TYPE := {EXACT}", "p"),
        (f"p amount := {EXACT}", "p"),
        (f"p prices%ROWTYPE := ROW({EXACT})", "p.price"),
    ],
)
@pytest.mark.parametrize(
    "choice", ["SET search_path = numerics", "SET LOCAL search_path = numerics", "SET LOCAL ROLE report"]
)
def test_a_function_has_each_tenants_types(ports, declaration, result, choice):
    define(ports, declaration, result)
    first, second = (ports.pooled(options='-c search_path="$user",reals') for _ in range(2))
    for _ in range(2):
        assert value(first, "SELECT public.f()") == "1.2345679"
        assert value(second, f"{choice}; SELECT public.f()") == EXACT


def test_a_function_does_not_keep_the_types_of_the_client_that_created_it(ports):
    body = f"DECLARE p prices.price%TYPE := {EXACT}; BEGIN RETURN p; END"
    creator = tenant(ports, "reals")
    rows(creator, f"CREATE FUNCTION public.created() RETURNS text LANGUAGE plpgsql AS $${body}$$")
    assert value(tenant(ports, "numerics"), "SELECT created()") == EXACT
    assert value(creator, "SELECT created()") == "1.2345679"


@pytest.mark.parametrize("result", ["trigger", "event_trigger", "anyelement", "void"])
@pytest.mark.parametrize("checks", ["on", "off"])
def test_every_kind_of_function_can_be_created(ports, result, checks):
    arguments = "anyelement" if result == "anyelement" else ""
    body = "DECLARE p prices.price%TYPE; BEGIN END" if checks == "on" else "not checked"
    create = f"CREATE FUNCTION public.kind({arguments}) RETURNS {result} LANGUAGE plpgsql AS $${body}$$"
    client = tenant(ports, "reals")
    rows(client, f"BEGIN; SET LOCAL check_function_bodies = {checks}; {create}")
    assert value(client, "SELECT prosrc FROM pg_proc WHERE proname = 'kind'") == body


def test_a_function_has_the_types_of_each_clients_temporary_table(ports):
    define(ports, f"p prices.price%TYPE := {EXACT}", "p")
    call = "CREATE TEMP TABLE prices (price {}) ON COMMIT DROP; SELECT f()"
    first, second = tenant(ports, "ints"), tenant(ports, "ints")
    assert value(first, call.format("real")) == "1.2345679"
    assert value(second, call.format("numeric")) == EXACT
    assert value(first, "SELECT f()") == "1"


def test_a_function_has_the_types_of_a_security_definers_schema(ports, shop):
    define(ports, f"p prices.price%TYPE := {EXACT}", "p")
    create = "CREATE FUNCTION public.as_report() RETURNS text SECURITY DEFINER RETURN public.f()"
    shop.query(f"{create}; ALTER FUNCTION as_report OWNER TO report", "shop")
    first, second = (ports.pooled(options='-c search_path="$user",reals') for _ in range(2))
    assert value(first, "SELECT public.f()") == "1.2345679"
    assert value(second, "SELECT public.as_report()") == EXACT
    shop.query("DROP FUNCTION as_report", "shop")


def test_a_function_that_calls_itself_in_another_schema_is_compiled_once(ports):
    body = f"""DECLARE {"p" * 70} prices.price%TYPE; BEGIN
        IF depth > 0 THEN SET LOCAL search_path = numerics; PERFORM public.nested(depth - 1); END IF; END"""
    create = f"CREATE FUNCTION public.nested(depth int) RETURNS void LANGUAGE plpgsql AS $${body}$$"
    rows(ports.direct(options="-c search_path=reals"), create)
    client = tenant(ports, "reals")
    for _ in range(3):
        rows(client, "SELECT nested(2)")
    # Each compilation reports that it truncates the long name.
    assert len(client.notices) == 1


def test_a_function_keeps_its_types_for_the_rest_of_a_transaction(ports):
    define(ports, f"p prices.price%TYPE := {EXACT}", "p")
    for client in (ports.direct(options="-c search_path=reals"), tenant(ports, "reals")):
        rows(client, "BEGIN; DECLARE open CURSOR FOR SELECT public.f() FROM generate_series(1, 2)")
        assert value(client, "FETCH open") == "1.2345679"
        rows(client, "SAVEPOINT before; SET LOCAL search_path = pg_catalog")
        with suppress(psycopg2.Error):
            rows(client, "SELECT public.f()")
        rows(client, "ROLLBACK TO before")
        assert value(client, "FETCH open") == "1.2345679"
        assert value(client, "SET LOCAL search_path = numerics; SELECT public.f()") == "1.2345679"


def test_a_procedure_that_names_types_can_commit(ports):
    body = f"DECLARE p prices.price%TYPE := {EXACT}; BEGIN COMMIT; result := p; END"
    create = f"CREATE PROCEDURE public.commits(OUT result text) LANGUAGE plpgsql AS $${body}$$"
    clients = [tenant(ports, schema) for schema in ("reals", "numerics")]
    rows(clients[0], create)
    assert [value(one, "CALL commits(NULL)") for one in clients * 2] == ["1.2345679", EXACT] * 2


def test_a_function_reads_its_strings_with_each_clients_setting(ports):
    define(ports, r"p text := 'a\nb'", "length(p)")
    clients = [ports.pooled(options=f"-c standard_conforming_strings={one}") for one in ("on", "off")]
    assert [value(one, "SELECT f()") for one in clients * 2] == ["4", "3"] * 2


@pytest.mark.parametrize(
    ("kind", "options", "times"),
    [("prices.price%TYPE", "", 4), ("prices.price%TYPE", "SET search_path = reals", 1), ("int", "", 1)],
)
def test_a_function_is_compiled_again_only_if_its_types_can_differ(ports, kind, options, times):
    # Each compilation reports that it truncates this name.
    define(ports, f"{'p' * 70} {kind}", "1", options)
    first, second = tenant(ports, "reals"), tenant(ports, "numerics")
    for client in (first, first, second, second) * 2:
        rows(client, "SELECT f()")
    assert len(first.notices + second.notices) == times
