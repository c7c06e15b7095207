"""A move says "equal" only for an equal copy, announces what it changes, and harms nothing on the source."""

from contextlib import closing
from dataclasses import replace

import psycopg2
import pytest

from ha.databases.declared import Database
from ha.move.initial_copy import InitialCopy
from ha.move.scope import MoveError, Session
from ha.move.source import LOGIN_S
from ha.move.tests.servers import ADMIN_PASSWORD, refusal, server, until
from ha.move.tests.test_move_with_servers import LEDGER, LEFTOVERS, at_step
from ha.tests.local_postgres import rows

pytestmark = pytest.mark.full

DOCS = """
CREATE TABLE docs (id int PRIMARY KEY, tenant text); INSERT INTO docs VALUES (1, 'a'), (2, 'b');
ALTER TABLE docs ENABLE ROW LEVEL SECURITY; CREATE POLICY p ON docs USING (tenant = 'a'); GRANT ALL ON docs TO shop
"""
CHANGES = (
    "ALTER TABLE prices ALTER amount TYPE bigint USING amount * 100",
    "REVOKE USAGE ON SCHEMA public FROM PUBLIC",
    "ALTER TABLE child INHERIT prices",
    "CREATE SCHEMA later",
    "COMMENT ON TABLE prices IS 'in cents'",
    "ALTER DEFAULT PRIVILEGES FOR ROLE shop GRANT SELECT ON TABLES TO report",
    "ALTER DATABASE shop SET timezone = 'Asia/Tokyo'",
    "ALTER ROLE report SET work_mem = '5MB'",
    "GRANT CREATE ON DATABASE shop TO report",
    "GRANT SELECT (amount) ON prices TO report",
    "GRANT SELECT ON prices TO report",
    "ALTER TABLE prices ALTER amount SET STATISTICS 7",
    "CREATE STATISTICS both_columns ON id, amount FROM prices",
    "CREATE COLLATION bytes (locale = 'C')",
    "CREATE CAST (varchar AS uuid) WITH INOUT",
    "ALTER SEQUENCE ledger_id_seq CACHE 5",
    "ALTER SEQUENCE ledger_id_seq OWNED BY NONE",
    "ALTER INDEX prices_pkey SET (fillfactor = 50)",
)
NO_CHANGES = (
    "TRUNCATE prices",
    "VACUUM FULL prices",
    "VACUUM (FREEZE, ANALYZE)",
    "CREATE TEMPORARY TABLE scratch (a serial PRIMARY KEY)",
    "ALTER ROLE postgres SET work_mem = '5MB'",
    "GRANT SELECT ON prices TO report",
)
PRICES = f"""{LEDGER}; CREATE TABLE prices (id int PRIMARY KEY, amount bigint); INSERT INTO prices VALUES (1, 5);
CREATE TABLE child (id int PRIMARY KEY, amount bigint)"""


def as_role(side, role, statement):
    with closing(side.log_in(role)) as session:
        return rows(session, statement)


def with_extensions(move, *names):
    move.declared = replace(move.declared, databases={"shop": Database("shop", names)})


def test_a_new_owner_that_would_gain_rights_blocks_the_move(move):
    move.source.sql(f"""{DOCS}; CREATE TABLE rates (id int PRIMARY KEY); GRANT SELECT ON rates TO shop;
        CREATE TABLE shared (id int PRIMARY KEY); GRANT ALL ON shared TO shop""")
    blockers = move.blockers()
    assert "public.docs belongs to an administrator and would go to shop, which would then skip" in blockers
    assert "ALTER TABLE public.rates OWNER TO shop" in blockers
    assert "shared" not in blockers
    move.source.sql("ALTER TABLE docs OWNER TO report; ALTER TABLE rates OWNER TO shop")
    assert any(
        "shop becomes the owner of" in one and "public.shared" in one for one in move.until_ready()["notes"]
    )
    assert move.switch()["equal"]
    assert as_role(move.target, "shop", "SELECT id FROM docs") == [(1,)]
    as_role(move.target, "shop", "REINDEX TABLE shared")


def test_a_materialized_view_gets_only_the_rows_that_its_owner_sees(move):
    move.source.sql(f"""{DOCS}; ALTER TABLE docs OWNER TO report; SET ROLE shop;
        CREATE MATERIALIZED VIEW z AS SELECT id FROM docs; CREATE MATERIALIZED VIEW a AS TABLE z;
        CREATE MATERIALIZED VIEW empty AS TABLE z WITH NO DATA""")
    move.until_ready()
    assert move.target.sql("TABLE a") == [(1,)]
    assert "has not been populated" in refusal(lambda: move.target.sql("TABLE empty"))


def test_the_copied_tables_and_partitions_have_statistics(move):
    move.source.sql("""SET ROLE shop; CREATE TABLE "A, b" (id int PRIMARY KEY) PARTITION BY RANGE (id);
        CREATE TABLE part PARTITION OF "A, b" DEFAULT; CREATE TABLE plain (id int PRIMARY KEY);
        INSERT INTO part VALUES (1); INSERT INTO plain VALUES (1)""")
    move.until_ready()
    assert {("A, b",), ("part",), ("plain",)} <= set(move.target.sql("SELECT tablename FROM pg_stats"))


def test_row_security_is_forced_only_by_a_switch_that_succeeds(move, monkeypatch):
    def fail():
        raise MoveError("late")

    move.source.sql(f"SET ROLE shop; {DOCS}; ALTER TABLE docs FORCE ROW LEVEL SECURITY")
    move.until_ready()
    at_step(move, monkeypatch, "sequences copied", fail)
    with pytest.raises(MoveError, match="late"):
        move.mover.command("switch")
    at_step(move, monkeypatch, "", fail)
    move.source.sql("INSERT INTO docs VALUES (3, 'b')")
    move.run_until(lambda status: status["ready"] and len(move.target.sql("TABLE docs")) == 3)
    assert (move.switch()["equal"], move.context.state.copies) == (True, 1)
    assert as_role(move.target, "shop", "SELECT id FROM docs") == [(1,)]


def test_every_change_of_the_schema_is_seen_and_nothing_else(move):
    move.source.sql(PRICES)
    move.until_ready()
    [database] = move.context.memory.replica.databases
    digests = {database.digest}
    with closing(move.source.connect()) as connection, closing(move.source.connect()) as other:
        admin = Session(connection)
        admin.rows("SET search_path = pg_catalog")
        assert database.read_digest(admin) in digests
        for statement in CHANGES:
            rows(other, statement)
            assert database.read_digest(admin) not in digests, statement
            digests.add(database.read_digest(admin))
        for statement in NO_CHANGES:
            rows(other, statement)
            assert database.read_digest(admin) in digests, statement


def test_a_rewritten_column_is_copied_again(move):
    move.source.sql(PRICES)
    move.until_ready()
    move.source.sql(CHANGES[0])
    with pytest.raises(MoveError, match="not ready"):
        move.mover.command("switch")
    move.context.memory.retry_at = 0
    move.until_ready()
    assert move.switch()["equal"]
    assert move.target.sql("SELECT amount FROM prices") == [(500,)]


def test_a_change_here_refuses_the_switch_and_is_named_by_the_comparison(move):
    move.source.sql(f"{LEDGER}; ALTER ROLE shop SET work_mem = '5MB'")
    move.until_ready()
    move.target.sql("""COMMENT ON TABLE ledger IS 'x'; GRANT SELECT ON ledger TO PUBLIC;
        GRANT UPDATE (note) ON ledger TO report; ALTER SCHEMA public OWNER TO report;
        ALTER DATABASE shop SET timezone = 'Asia/Tokyo'; ALTER ROLE shop IN DATABASE shop RESET ALL""")
    with pytest.raises(MoveError, match="has changed here"):
        move.mover.command("switch")
    move.mover.command("compare")
    assert move.run_until(lambda status: status["differences"] is not None)["differences"] == [
        "database shop: only the target has comment table ledger in public",
        "database shop: the owner of schema public differs",
        "database shop: the privileges on table public.ledger differ",
        "database shop: the privileges on table public.ledger (note) differ",
        "database shop: the parameter TimeZone differs",
        "database shop: the parameter work_mem differs",
    ]


def test_a_subscriber_of_all_tables_keeps_working(move):
    move.source.sql(f"{LEDGER}; RESET ROLE; CREATE PUBLICATION warehouse FOR ALL TABLES")
    login = psycopg2.extensions.make_dsn(host=move.source.folder, port=move.source.port, dbname="shop")
    with server("SOURCE") as warehouse:
        warehouse.sql("CREATE TABLE ledger (id int PRIMARY KEY, note text)", "postgres")
        warehouse.sql(f"CREATE SUBSCRIPTION feed CONNECTION '{login}' PUBLICATION warehouse", "postgres")
        notes = "\n".join(move.until_ready()["notes"])
        move.source.sql("INSERT INTO ledger DEFAULT VALUES")
        assert move.switch()["equal"]
        until(lambda: len(warehouse.sql("TABLE ledger", "postgres")) == 2)
    assert "replication slot feed gets no changes" in notes
    assert "publication warehouse is not copied" in notes


def test_the_sources_privileges_are_as_before_after_a_move(move):
    move.source.sql(f"{LEDGER}; CREATE SCHEMA closed; CREATE TABLE closed.t (id serial PRIMARY KEY)")
    move.source.sql("REVOKE CONNECT ON DATABASE shop FROM PUBLIC; GRANT CONNECT ON DATABASE shop TO report")
    move.until_ready()
    reader = move.context.state.name
    assert move.source.sql(f"SELECT has_table_privilege('{reader}', 'pg_authid', 'SELECT')") == [(False,)]
    assert move.switch()["equal"]
    assert move.source.sql(LEFTOVERS) == move.target.sql(LEFTOVERS) == []


def test_only_restrictions_on_built_in_objects_are_copied(move):
    move.source.sql("""REVOKE EXECUTE ON FUNCTION pg_sleep FROM PUBLIC; REVOKE SELECT ON pg_locks FROM PUBLIC;
        GRANT EXECUTE ON FUNCTION pg_sleep, pg_read_file(text) TO shop""")
    assert any("pg_read_file" in note for note in move.until_ready()["notes"])
    assert move.target.sql("""
        SELECT has_function_privilege(name, 'pg_sleep'::regproc, 'EXECUTE'),
            has_function_privilege(name, 'pg_read_file(text)', 'EXECUTE'),
            has_table_privilege(name, 'pg_locks', 'SELECT')
        FROM unnest('{shop,report}'::name[]) name""") == [(True, False, False), (False, False, False)]


def test_ordinary_schemas_arrive(move):
    with_extensions(move, "pg_stat_statements", "xml2", "cube", "earthdistance")
    move.source.sql("""
        CREATE SCHEMA ext; CREATE EXTENSION xml2 SCHEMA ext; CREATE EXTENSION cube SCHEMA ext;
        COMMENT ON SCHEMA ext IS 'of an extension'; COMMENT ON SCHEMA public IS 'ours';
        CREATE EXTENSION pg_stat_statements; GRANT ALL ON ALL FUNCTIONS IN SCHEMA public TO shop;
        SET ROLE shop; CREATE TABLE t (id int PRIMARY KEY, hash text, first int, hashes int, r int,
            state varchar(9) CHECK (state IN ('a', 'b')));
        INSERT INTO t VALUES (1, 'h'); CREATE VIEW v AS SELECT id FROM t; CREATE PROCEDURE p(a int) LANGUAGE sql AS '';
        COMMENT ON PROCEDURE p IS 'c'; REVOKE TRUNCATE ON t FROM shop;
        GRANT SELECT ON t TO report WITH GRANT OPTION; SET ROLE report; GRANT SELECT ON t TO PUBLIC""")
    assert any("table t in public" in one and "prints it" in one for one in move.until_ready()["notes"])
    assert move.switch()["equal"]
    granted = """SELECT has_table_privilege('public', 't', 'SELECT'), has_table_privilege('shop', 't', 'TRUNCATE'),
        has_function_privilege('shop', 'pg_stat_statements_reset'::regproc, 'EXECUTE'), ext.xml_valid('<a/>')"""
    assert move.target.sql(granted) == [(True, False, move.source.major >= min(move.target.major, 17), True)]


def test_what_only_a_superuser_can_create_is_refused_by_name(move):
    move.source.sql("""
        CREATE CAST (varchar AS uuid) WITH INOUT;
        CREATE FUNCTION tight() RETURNS int LEAKPROOF LANGUAGE sql AS 'SELECT 1';
        CREATE FUNCTION quiet() RETURNS int SET log_statement = none LANGUAGE sql AS 'SELECT 1';
        CREATE TYPE mood AS ENUM ('ok'); CREATE CAST (varchar AS mood) WITH INOUT;
        SET ROLE shop; CREATE TABLE derived (a int, b int GENERATED ALWAYS AS (a) STORED PRIMARY KEY)""")
    if move.source.major >= 14:
        move.source.sql("""CREATE PROCEDURE twin(OUT a int, b int) LANGUAGE sql AS 'SELECT 1';
            CREATE PROCEDURE twin(a int, b int) LANGUAGE sql AS '';""")
    blockers = move.blockers()
    assert ("public.twin(OUT a integer" in blockers) == (move.source.major >= 14)
    for name in ("cast from character varying to uuid", "public.tight()", "public.quiet()", "public.derived"):
        assert name in blockers
    assert "mood" not in blockers


def test_parameters_and_privileges_are_copied_or_reported(move):
    move.source.sql("ALTER SYSTEM SET timezone = 'Asia/Tokyo'")
    move.source.sql("ALTER SYSTEM SET default_transaction_isolation = 'repeatable read'")
    move.target.sql("GRANT shop TO report", "postgres")
    roles = {**move.declared.roles, "report": replace(move.declared.roles["report"], member_of=("shop",))}
    move.declared = replace(move.declared, roles=roles)
    move.source.sql(f"""
        SELECT pg_reload_conf(); CREATE EXTENSION pg_trgm; GRANT shop TO report; ALTER ROLE report SET role = shop;
        ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO report; GRANT CREATE ON DATABASE shop TO report;
        REVOKE TEMPORARY ON DATABASE shop FROM PUBLIC; ALTER DATABASE shop SET temp_tablespaces = fast;
        ALTER DATABASE shop SET auto_explain.log_min_duration = 0; ALTER DATABASE shop SET app.tenant = 'a';
        ALTER DATABASE shop SET pg_trgm.similarity_threshold = 0.5; {LEDGER}""")
    notes = "\n".join(move.until_ready()["notes"])
    for text in (
        "temp_tablespaces = fast",
        "auto_explain.log_min_duration = 0",
        "TimeZone = Asia/Tokyo is set",
    ):
        assert text in notes
    assert move.switch()["equal"]
    names = (
        "timezone transaction_isolation app.tenant pg_trgm.similarity_threshold auto_explain.log_min_duration"
    )
    values = ", ".join(f"current_setting('{name}', true)" for name in names.split())
    assert as_role(move.target, "report", f"SELECT current_user, {values}") == [
        ("shop", "Asia/Tokyo", "repeatable read", "a", "0.5", None)
    ]
    assert move.target.sql("""CREATE TABLE later (); SELECT has_table_privilege('report', 'later', 'SELECT'),
        datacl::text ~ 'report=C', has_database_privilege('public', 'shop', 'TEMP')
        FROM pg_database WHERE datname = 'shop'""") == [(True, True, False)]


def test_a_later_change_of_the_sources_time_zone_refuses_the_switch(move):
    move.until_ready()
    move.source.sql("ALTER SYSTEM SET timezone = 'Asia/Tokyo'")
    move.source.sql("SELECT pg_reload_conf()")
    until(lambda: move.source.sql("SHOW timezone") == [("Asia/Tokyo",)])
    with pytest.raises(MoveError, match="TimeZone differs"):
        move.mover.command("switch")


def test_other_character_classes_block_the_move(move):
    move.source.sql("DROP DATABASE shop", "postgres")
    move.source.sql(
        "CREATE DATABASE shop OWNER shop TEMPLATE template0 LC_COLLATE 'C' LC_CTYPE 'C.UTF-8'", "postgres"
    )
    move.target.sql("CREATE DATABASE shop OWNER shop TEMPLATE template0 LOCALE 'C'", "postgres")
    move.declared = replace(move.declared, databases={"shop": Database("shop", locale="C")})
    assert "Set databases.shop.locale to C.UTF-8" in move.blockers()


def test_a_generated_column_that_gets_other_values_is_a_difference(move):
    move.source.sql("""SET ROLE shop; CREATE FUNCTION f(int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT 1';
        CREATE TABLE t (id int PRIMARY KEY, g int GENERATED ALWAYS AS (f(id)) STORED); INSERT INTO t VALUES (1);
        CREATE OR REPLACE FUNCTION f(int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT 2'""")
    found = move.run_until(lambda status: status["differences"] is not None)["differences"]
    assert found == ["database shop: the rows of public.t differ"]


@pytest.mark.parametrize(
    "right",
    [
        "CREATE ROLE writers IN ROLE shop; ALTER ROLE batch NOINHERIT; GRANT writers TO batch",
        "GRANT UPDATE (note) ON ledger TO PUBLIC",
    ],
)
def test_a_role_that_could_write_after_the_switch_blocks_the_move(move, right):
    move.source.sql(f"CREATE ROLE batch LOGIN; {LEDGER}; RESET ROLE; {right}")
    assert "the role batch could still write" in move.blockers()
    move.source.sql("ALTER ROLE batch NOLOGIN")
    move.until_ready()
    move.source.sql("ALTER ROLE batch LOGIN")
    with pytest.raises(MoveError, match="the role batch could still write"):
        move.mover.command("switch")


def test_the_roles_of_a_managed_service_do_not_block_the_move(move):
    verifier = psycopg2.extensions.encrypt_password(ADMIN_PASSWORD, "master", None, "md5")
    move.source.sql("ALTER SYSTEM SET max_slot_wal_keep_size = -1")
    move.source.sql(f"""
        SELECT pg_reload_conf(); CREATE ROLE cloudsqlsuperuser LOGIN; CREATE ROLE rds_superuser;
        CREATE ROLE cloudsqlagent LOGIN IN ROLE cloudsqlsuperuser; GRANT cloudsqlsuperuser TO shop;
        CREATE ROLE master LOGIN CREATEROLE REPLICATION PASSWORD '{verifier}'
            IN ROLE cloudsqlsuperuser, pg_read_all_stats, pg_signal_backend;
        GRANT shop, report TO master WITH ADMIN OPTION; ALTER DATABASE shop OWNER TO cloudsqlsuperuser;
        GRANT EXECUTE ON FUNCTION pg_replication_origin_create(text) TO cloudsqlsuperuser;
        ALTER SCHEMA public OWNER TO cloudsqlsuperuser; {LEDGER}; GRANT ALL ON ledger TO rds_superuser, master""")
    move.config.update(user="master", allow_unlimited_slot=True)
    notes = "\n".join(move.until_ready()["notes"])
    for text in ("master, rds_superuser", "pg_replication_origin_create", "could fill the source's disk"):
        assert text in notes
    assert move.switch()["equal"]
    assert move.source.sql(LEFTOVERS) == []


def test_a_slow_login_on_the_source_does_not_start_the_copy_again(move, monkeypatch):
    copy_table = InitialCopy._copy_table

    def slowly(*arguments):
        with closing(move.source.connect()) as session:
            for statement in (f"ALTER SYSTEM SET pre_auth_delay = {LOGIN_S + 1}", "SELECT pg_reload_conf()"):
                rows(session, statement)
            try:
                copy_table(*arguments)
            finally:
                for statement in ("ALTER SYSTEM RESET pre_auth_delay", "SELECT pg_reload_conf()"):
                    rows(session, statement)
                until(lambda: move.source.sql("SHOW pre_auth_delay") == [("0",)])

    monkeypatch.setattr(InitialCopy, "_copy_table", slowly)
    move.source.sql(LEDGER)
    status = move.run_until(lambda status: status["ready"] or status["restarted_because"])
    assert status["restarted_because"] == ""


def test_a_change_that_cannot_be_applied_starts_the_copy_again(move):
    move.source.sql(f"""{LEDGER};
        CREATE TABLE ev (id int PRIMARY KEY, entry int REFERENCES ledger) PARTITION BY HASH (id);
        CREATE TABLE ev0 PARTITION OF ev FOR VALUES WITH (MODULUS 1, REMAINDER 0)""")
    move.until_ready()
    move.source.sql("TRUNCATE ledger, ev")
    assert (
        "keeps failing at one change"
        in move.run_until(lambda status: status["restarted_because"])["restarted_because"]
    )
    move.context.memory.retry_at = 0
    move.until_ready()
    assert move.switch()["equal"]
