"""Each client of PgBouncer keeps its own SETs and login options, with a real PgBouncer and real servers."""

import subprocess
import threading
from contextlib import closing

import psycopg2
import psycopg2.errors
import pytest

from ha.module.tests.pooled import create_shop, execute, parse, ports_of, value
from ha.pgpool.pgbouncer_settings import login_options
from ha.tests.local_postgres import await_row, rows

pytestmark = pytest.mark.full
PID = "SELECT pg_backend_pid()"
WHO = "TABLE who"
OPTIONS = {
    "datestyle": "ISO,DMY",
    "client_encoding": "LATIN1",
    "timezone": "Asia/Tokyo",
    "standard_conforming_strings": "on",
    "application_name": "Billing",
    "intervalstyle": "iso_8601",
    "search_path": '"Acme",public',
    "statement_timeout": "7s",
    "lock_timeout": "8s",
    "idle_in_transaction_session_timeout": "9s",
    "transaction_timeout": "10s",
    "default_transaction_isolation": "serializable",
    "client_min_messages": "error",
    "extra_float_digits": "-1",
    "bytea_output": "escape",
    "work_mem": "5MB",
    "jit": "off",
}


@pytest.mark.parametrize(
    ("statement", "query"),
    [
        ("SET search_path = acme", WHO),
        ("SELECT set_config('search_path', '', false)", "SHOW search_path"),
        ("SET search_path = 'a;b'", "SHOW search_path"),
        ("SET statement_timeout = '90s'", "SHOW statement_timeout"),
        ("SET ROLE report", "SELECT current_user"),
        ("SET exit_on_error = on", "SHOW exit_on_error"),
        ("SET app.tenant = 'Żółw ''%41;=\\'", "SELECT nullif(current_setting('app.tenant', true), '')"),
        (f"SET app.tenant = '{'x' * 5600}'", "SELECT nullif(current_setting('app.tenant', true), '')"),
        ("SET TIME ZONE INTERVAL '-03:30' HOUR TO MINUTE", "SELECT '2027-01-01 UTC'::timestamptz::text"),
        ("SET SESSION CHARACTERISTICS AS TRANSACTION READ ONLY", "SHOW transaction_read_only"),
        ("BEGIN; SET work_mem = '9MB'; SET LOCAL work_mem = '8MB'; COMMIT", "SHOW work_mem"),
        ("DO $$ BEGIN SET random_page_cost = 1.25; COMMIT; END $$", "SHOW random_page_cost"),
        ("UPDATE pg_settings SET setting = 'ISO, YMD' WHERE name = 'DateStyle'", "SHOW datestyle"),
    ],
    ids=lambda text: text[:30],
)
def test_a_set_stays_with_its_client(ports, statement, query):
    mine, other, plain = ports.pooled(), ports.pooled(), ports.direct()
    default = value(plain, query)
    for session in (mine, plain):
        rows(session, statement)
    assert value(plain, query) != default
    assert value(mine, PID) == value(other, PID)
    for _ in range(2):
        assert value(other, query) == value(ports.pooled(), query) == default
        assert value(mine, query) == value(plain, query)
        ports.replace_connections()
    rows(mine, "DISCARD ALL")
    assert value(other, query) == value(mine, query) == default


@pytest.mark.parametrize(
    "statement",
    [
        "SELECT set_config('pg_trgm.similarity_threshold', '0.5', false)",
        "SELECT set_limit(0.5)",
        "CALL half()",
    ],
)
def test_a_function_that_changes_a_setting_again_is_noticed(ports, statement):
    half = "CREATE OR REPLACE PROCEDURE half() LANGUAGE sql AS 'SET pg_trgm.similarity_threshold = 0.5'"
    rows(ports.direct(), f"CREATE EXTENSION IF NOT EXISTS pg_trgm; {half}")
    mine, other = ports.pooled(), ports.pooled()
    for client in (mine, other):
        rows(client, "SELECT set_limit(0.25)")
    rows(mine, statement)
    assert [value(one, "SELECT show_limit()") for one in (other, mine)] == [0.25, 0.5]


def test_a_set_that_is_rolled_back_is_not_kept(ports):
    mine = ports.pooled()
    rows(mine, "BEGIN; SET search_path = acme; ROLLBACK")
    ports.replace_connections()
    assert value(mine, WHO) == "public"


@pytest.mark.parametrize("at_login", [False, True])
def test_tenants_whose_names_differ_only_in_case(ports, at_login):
    clients = {}
    for name in ("Acme", "ACME", "acme"):
        clients[name] = ports.pooled(options=f'-c search_path="{name}"' if at_login else "")
        rows(clients[name], "SELECT" if at_login else f'SET search_path = "{name}"')
    for name, client in [*clients.items()] * 2:
        assert value(client, WHO) == name


def test_a_new_client_never_gets_the_previous_application_name(ports):
    names = {"Billing": "Billing", "billing": "billing", "x" * 200: "", "BILLING": "BILLING", "": ""}
    clients = [(ports.pooled(application_name=given), shown) for given, shown in [*names.items()] * 2]
    for _ in range(2):
        for client, shown in clients:
            assert value(client, "SHOW application_name") == shown
        ports.replace_connections()
    mine = ports.pooled()
    rows(mine, "SET application_name = 'Job'")
    assert mine.info.parameter_status("application_name") == "Job"
    assert value(ports.pooled(application_name="job"), "SHOW application_name") == "job"


def test_every_login_option_is_tested():
    assert {name.lower() for name in login_options(has_module=True)} == OPTIONS.keys()


@pytest.mark.parametrize("is_first", [True, False], ids=["first client", "later client"])
@pytest.mark.parametrize(
    "reset",
    ["RESET ALL", "DISCARD ALL", "RESET {}", "SET {} = DEFAULT", "SELECT set_config('{}', NULL, false)"],
)
def test_login_options_are_kept_and_reset_returns_to_them(ports, is_first, reset):
    def state(session):
        return {name: value(session, f"SHOW {name}").replace(" ", "") for name in OPTIONS}

    options = " ".join(f"-c {name}={given}" for name, given in OPTIONS.items())
    other = ports.pooled()
    if not is_first:
        rows(other, "SET lock_timeout = '8s'; RESET ALL")
    mine, wanted = ports.pooled(options=options), state(ports.direct(options=options))
    assert state(mine) == wanted
    assert state(other) == state(ports.direct()) != wanted
    for name, other_value in (("search_path", "acme"), ("statement_timeout", "1min"), ("timezone", "UTC")):
        rows(mine, f"SET {name} = '{other_value}'")
        ports.replace_connections()
        rows(mine, reset.format(name))
        assert state(mine) == wanted


def test_reset_returns_to_a_login_option_within_the_transaction(ports):
    mine = ports.pooled(options="-c search_path=acme")
    assert value(mine, f"SET search_path = public; RESET ALL; {WHO}") == "acme"


@pytest.mark.parametrize("first", ["SET search_path=acme;", "SET TimeZone='UTC'; SET search_path=acme;"])
def test_a_clients_first_set_is_no_login_option(ports, first):
    mine = ports.pooled()
    rows(mine, first)
    assert value(mine, WHO) == "acme"
    assert value(mine, f"RESET ALL; {WHO}") == "public"


@pytest.mark.parametrize(
    ("theirs", "option", "query"),
    [
        ("SET datestyle = 'ISO, DMY'", "datestyle=ISO", "SHOW datestyle"),
        ("SET client_encoding = LATIN1", "search_path=żółw", "SELECT current_setting('search_path') ~ 'ż'"),
    ],
)
def test_the_previous_client_does_not_change_what_a_login_option_means(ports, theirs, option, query):
    rows(ports.pooled(), theirs)
    assert value(ports.pooled(options=f"-c {option}"), query) == value(
        ports.direct(options=f"-c {option}"), query
    )


def test_the_previous_clients_timeout_does_not_end_the_change_of_clients(ports):
    hasty, mine = ports.pooled(), ports.pooled()
    rows(mine, "SET ROLE report")
    rows(hasty, "SET transaction_timeout = '500ms'")
    admin = ports.opened.enter_context(closing(ports.server.connect("shop")))
    # Setting the role again has to read this table.
    rows(admin, "ALTER ROLE report CONNECTION LIMIT 5")
    rows(admin, "BEGIN; LOCK pg_authid")
    threading.Timer(1, rows, (admin, "COMMIT")).start()
    assert value(mine, "SELECT current_user") == "report"


def test_a_new_default_reaches_old_and_new_clients(ports):
    old = ports.pooled()
    rows(old, "SELECT")
    ports.server.query("ALTER SYSTEM SET lock_timeout = '1min'")
    try:
        ports.server.query("SELECT pg_reload_conf()")
        await_row(ports.server, "SELECT WHERE current_setting('lock_timeout') = '1min'")
        assert value(old, "SHOW lock_timeout") == value(ports.pooled(), "SHOW lock_timeout") == "1min"
    finally:
        ports.server.query("ALTER SYSTEM RESET lock_timeout")
        ports.server.query("SELECT pg_reload_conf()")


def test_too_many_settings_are_refused_before_the_commit(ports):
    mine = ports.pooled()
    rows(mine, f"BEGIN; SET LOCAL app.token = '{'X' * 9000}'; COMMIT; SET search_path = acme")
    with pytest.raises(psycopg2.errors.ProgramLimitExceeded, match="port 5432"):
        rows(mine, f"INSERT INTO public.orders VALUES (-1); SET app.token = '{'x' * 5800}'")
    assert not rows(mine, "SELECT 1 FROM public.orders WHERE n = -1")
    assert value(mine, WHO) == "acme"


def test_a_report_that_crosses_the_end_of_pgbouncers_buffer(ports):
    mine, other = ports.pooled(), ports.pooled()
    for size in range(3700, 4100, 7):
        text = f"{size}{'x' * 300}"
        rows(mine, f"SET app.tenant = '{text}'; SELECT repeat('x', {size})")
        rows(other, "SELECT")
        assert value(mine, "SHOW app.tenant") == text


@pytest.mark.parametrize(
    "text", ["+session_replication_role=replica;", "2role=postgres;", "x", "+a.b=%ff;", "!"]
)
def test_a_text_that_a_client_wrote_gives_it_no_rights(ports, text):
    with pytest.raises(psycopg2.Error, match=r"permission denied|invalid"):
        rows(ports.pooled(), f"SET kube_flask.session_0 = '{text}'")
    with pytest.raises(psycopg2.OperationalError):
        rows(ports.pooled(options=f"-c kube_flask.session_0={text}"), "SELECT")
    assert (
        value(ports.pooled(), "SELECT current_user || current_setting('session_replication_role')")
        == "shoporigin"
    )


@pytest.mark.parametrize(("start", "ignored"), [({}, ""), ({"move": {}}, "extra_float_digits")])
def test_a_login_option_is_ignored_only_if_it_cannot_be_tracked(shop, start, ignored):
    with ports_of(shop, **start) as ports:
        config = {row["key"]: row["value"] for row in ports.pooler.execute("SHOW CONFIG")}
        assert config["ignore_startup_parameters"] == ignored
        digits = value(ports.pooled(options="-c extra_float_digits=3"), "SHOW extra_float_digits")
        assert digits == ("1" if ignored else "3")


def test_a_login_option_does_not_reach_the_password_lookup(ports):
    assert value(ports.pooled(options="-c statement_timeout=5s"), "SHOW statement_timeout") == "5s"
    with pytest.raises(psycopg2.OperationalError, match="authentication failed"):
        ports.pooler.log_in("nobody", "shop", options="-c search_path=x;CREATE/**/TEMP/**/TABLE/**/planted()")
    assert ports.server.query("SELECT 1 FROM pg_class WHERE relname = 'planted'", "repmgr") == []


def test_clients_of_the_platforms_own_database_are_kept_apart_too(ports):
    mine, other = ports.pooled("repmgr"), ports.pooled("repmgr")
    rows(mine, "SET work_mem = '9MB'")
    assert (value(other, "SHOW work_mem"), value(mine, "SHOW work_mem")) == ("4MB", "9MB")


def test_a_privileged_setting(ports):
    body = "BEGIN EXECUTE 'SET session_replication_role = ' || $1; END"
    create = "CREATE OR REPLACE FUNCTION set_mode(text) RETURNS void SECURITY DEFINER LANGUAGE plpgsql"
    ports.server.query(f"{create} AS $${body}$$; GRANT SET ON PARAMETER log_statement TO shop", "shop")
    mine, other = ports.pooled(), ports.pooled()
    with pytest.raises(psycopg2.errors.FeatureNotSupported, match="port 5432"):
        rows(mine, "SELECT set_mode('replica')")
    rows(mine, "SELECT set_mode('replica'), set_mode('origin'); SET log_statement = ddl")
    assert (value(other, "SHOW log_statement"), value(mine, "SHOW log_statement")) == ("none", "ddl")


def test_a_setting_that_needs_the_rights_of_the_logins_default_role(ports):
    ports.server.query("GRANT postgres TO shop WITH INHERIT FALSE; ALTER ROLE shop SET role = postgres")
    try:
        mine = ports.pooled()
        rows(mine, "SET deadlock_timeout = '7s'")
        assert value(ports.pooled(), "SHOW deadlock_timeout") == "1s"
        assert value(mine, "SHOW deadlock_timeout") == "7s"
    finally:
        ports.server.query("ALTER ROLE shop RESET role; REVOKE postgres FROM shop")


def test_what_a_login_trigger_sets_reaches_every_client(ports):
    body = "BEGIN PERFORM set_config('app.login', session_user, false); END"
    function = f"CREATE FUNCTION at_login() RETURNS event_trigger LANGUAGE plpgsql AS $${body}$$"
    ports.server.query(f"{function}; CREATE EVENT TRIGGER t ON login EXECUTE FUNCTION at_login()", "shop")
    try:
        assert [value(ports.pooled(), "SHOW app.login") for _ in range(3)] == ["shop"] * 3
    finally:
        ports.server.query("DROP FUNCTION at_login CASCADE", "shop")


def test_a_shared_statement_reads_its_literals_with_each_clients_settings(ports):
    clients = {zone: ports.pooled(options=f"-c timezone={zone}") for zone in ("UTC", "Asia/Tokyo")}
    for client in clients.values():
        parse(client, "epoch", "SELECT extract(epoch FROM '1970-01-02'::timestamptz)::int")
    assert [execute(one, "epoch") for one in [*clients.values()] * 2] == ["86400", "54000"] * 2
    assert execute(clients["UTC"], "epoch") == "86400"
    rows(clients["UTC"], "BEGIN; SET LOCAL timezone = 'Asia/Tokyo'")
    assert execute(clients["UTC"], "epoch") == "54000"
    rows(clients["UTC"], "ROLLBACK")
    assert execute(clients["UTC"], "epoch") == "86400"


def test_a_shared_statement_is_planned_with_each_clients_parameters(ports):
    clients = {tenant: ports.pooled() for tenant in "ab"}
    rows(
        ports.direct(),
        "CREATE OR REPLACE FUNCTION tenant() RETURNS text IMMUTABLE RETURN current_setting('app.t')",
    )
    for tenant, client in clients.items():
        rows(client, f"SET app.t = {tenant}")
        parse(client, "tenant", "SELECT tenant()")
    assert [execute(one, "tenant") for one in [*clients.values()] * 2] == ["a", "b"] * 2


def test_a_shared_statement_is_checked_with_each_clients_role(ports):
    owner, reporter = ports.pooled(), ports.pooled()
    rows(owner, "CREATE OR REPLACE FUNCTION acme.secret() RETURNS text RETURN 'secret'")
    for client in (owner, reporter):
        parse(client, "secret", "SELECT acme.secret()")
    rows(reporter, "SET ROLE report")
    assert execute(owner, "secret") == "secret"
    with pytest.raises(psycopg2.Error, match="permission denied for schema acme"):
        execute(reporter, "secret")


def test_a_shared_statement_reads_an_interval_with_a_local_style(ports):
    mine = ports.pooled()
    parse(mine, "hours", "SELECT (extract(epoch FROM '-1 2:00:00'::interval) / 3600)::int")
    rows(mine, "BEGIN; SET LOCAL intervalstyle = sql_standard")
    assert execute(mine, "hours") == "-26"
    rows(mine, "ROLLBACK")
    assert execute(mine, "hours") == "-22"


@pytest.mark.parametrize("kind", ["database", "true"])
@pytest.mark.parametrize("is_first", [True, False], ids=["first client", "later client"])
def test_a_replication_connection_works_and_leaves_the_clients_apart(ports, kind, is_first):
    if not is_first:
        rows(ports.pooled(), "SELECT")
    assert rows(ports.pooled(replication=kind), "IDENTIFY_SYSTEM")
    mine, other = ports.pooled(), ports.pooled()
    rows(mine, "SET search_path = acme")
    assert (value(other, WHO), value(mine, WHO)) == ("public", "acme")


def test_pg_dump_gives_the_same_dump(servers, ports):
    def dump(port):
        login = f"host=127.0.0.1 port={port} user=shop password=secret sslmode=disable"
        command = [servers.binaries / "pg_dump", "--restrict-key=key", login]
        return subprocess.run(command, check=True, capture_output=True, text=True).stdout

    assert dump(ports.pooled().info.port) == dump(ports.server.port)
    assert value(ports.pooled(), WHO) == "public"


def test_a_client_that_logged_in_before_the_primary_had_the_module_inherits_nothing(servers):
    with servers.primary(with_module=False) as old, servers.primary() as new:
        create_shop(old)
        create_shop(new)
        [(verifier,)] = old.query("SELECT rolpassword FROM pg_authid WHERE rolname = 'shop'")
        new.query("ALTER ROLE shop PASSWORD %s", values=(verifier,))
        with ports_of(old) as ports:
            ports.pooler.needs_reset = True
            ports.pooler.set_upstream("127.0.0.1", [])
            early = ports.pooled()
            rows(ports.pooled(), "SET search_path = acme")
            assert value(early, WHO) == "public"
            ports.move_to(new)
            late = ports.pooled(options="-c search_path=acme")
            for _ in range(3):
                assert value(late, WHO) == "acme"
                ports.await_idle()
                assert value(early, WHO) == "public"
                ports.await_idle()
            assert value(early, "SHOW port") == str(new.port)


@pytest.mark.parametrize("start", [{"move": {}}, {"needs_reset": True}], ids=["move", "earlier release"])
def test_login_options_that_a_server_without_the_module_would_ignore_are_refused(shop, start):
    with (
        ports_of(shop, **start) as ports,
        pytest.raises(psycopg2.OperationalError, match="unsupported startup"),
    ):
        ports.pooled(options="-c statement_timeout=5s")
