"""On a real PostgreSQL: `roles.NAME.access` covers present and future objects, and disturbs no application."""

from __future__ import annotations

import math
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import replace
from typing import Any

import psycopg2
import pytest

from ha.databases import access_watch, create_and_alter, object_grants
from ha.databases.access import group_name
from ha.databases.access_catalog import RESTORED, read_objects
from ha.databases.access_rules import PRIVILEGES, Target
from ha.databases.declared import Database, Declared, Role
from ha.databases.tests.test_create_and_alter import World, world
from ha.loader.ownership import read_ownership
from ha.loader.session import Session
from ha.move import state

__all__ = ["world"]
pytestmark = [pytest.mark.full, pytest.mark.privileges]

OBJECTS = """
CREATE SCHEMA {0}; CREATE TABLE {0}.t (id serial, a int); CREATE VIEW {0}.v AS TABLE {0}.t;
CREATE MATERIALIZED VIEW {0}.m AS TABLE {0}.t;
CREATE TABLE {0}.p (a int) PARTITION BY LIST (a); CREATE TABLE {0}.p1 PARTITION OF {0}.p DEFAULT
"""
READS = ("TABLE {}.t", "TABLE {}.v", "TABLE {}.m", "TABLE {}.p", "TABLE {}.p1", "SELECT * FROM {}.t_id_seq")
WRITES = ("INSERT INTO {}.t (a) VALUES (1)", "UPDATE {}.v SET a = 2", "DELETE FROM {}.p1")
NEVER = ("TRUNCATE {}.t", "CREATE TABLE {}.mine ()", "TABLE pg_authid")
ODD = '"o\'d""d %s {}"'
WRITERS = '"kube_flask.write.shop"'
MENTIONS = """
SELECT count(*) FROM pg_shdepend WHERE deptype = 'a' AND pg_get_userbyid(refobjid) ^@ 'kube_flask.'
"""


def declared(level: str = "", **private: tuple[str, ...]) -> Declared:
    report = Role(databases=("shop",), access={"shop": level} if level else {})
    return Declared(
        {"shop": Database("shop", **private)}, {"shop": Role(databases=("shop",)), "report": report}, {}
    )


@pytest.fixture
def shop(world: World, monkeypatch: pytest.MonkeyPatch) -> Iterator[World]:
    # One run then completes the grants, however slow the machine is.
    monkeypatch.setattr(object_grants, "BUDGET_S", math.inf)
    monkeypatch.setattr(access_watch, "REST_FACTOR", 0)
    world.follow(declared())
    run(world, "shop", OBJECTS.format("old"))
    yield world
    world.query("DROP DATABASE shop WITH (FORCE)")
    world.query("DROP DATABASE IF EXISTS copy")
    for (role,) in world.query("SELECT oid::regrole FROM pg_roles WHERE rolname !~ '^(pg_|postgres$|shop$)'"):
        world.query(f"DROP ROLE {role}")


def run(world: World, role: str, statement: str) -> None:
    world.query(f"SET ROLE {role}; {statement}", "shop")


def allowed(world: World, schema: str, role: str = "report") -> tuple[str, ...]:
    """Return the statements that the role may run in the schema."""
    found = []
    with closing(world.postgres.connect("shop")) as session, session.cursor() as cursor:
        cursor.execute(f"SET ROLE {role}")
        for statement in (*READS, *WRITES, *NEVER):
            try:
                cursor.execute(statement.format(schema))
                found.append(statement)
            except psycopg2.errors.InsufficientPrivilege:
                pass
    return tuple(found)


def test_each_level_covers_present_and_future_objects_until_it_is_removed(shop: World) -> None:
    run(shop, "shop", OBJECTS.format(ODD))
    assert allowed(shop, "old") == ()
    for level, expected in (("read", READS), ("write", READS + WRITES), ("read", READS), ("", ())):
        shop.follow(declared(level))
        new = f"s{time.monotonic_ns()}"
        run(shop, "shop", OBJECTS.format(new))
        assert [allowed(shop, schema) for schema in ("old", ODD, new)] == [expected] * 3
        assert shop.databases.problems == ()
    assert shop.query(MENTIONS) == shop.query("SELECT count(*) FROM pg_default_acl", "shop") == [(0,)]


def test_a_removed_role_loses_the_access_and_keeps_manual_grants(shop: World) -> None:
    run(shop, "shop", "GRANT USAGE ON SCHEMA old TO report; GRANT SELECT ON old.t TO report")
    shop.follow(declared("write"))
    shop.query('CREATE ROLE other IN ROLE "kube_flask.write.shop"')
    shop.follow(Declared({}, {}, {}))
    assert (allowed(shop, "old"), allowed(shop, "old", "other")) == (READS[:1], READS + WRITES)


def test_the_objects_of_other_roles_are_covered_as_far_as_the_owner_may_use_them(shop: World) -> None:
    shop.query("CREATE EXTENSION pg_buffercache; GRANT SELECT ON pg_buffercache TO shop", "shop")
    shop.follow(declared("write"))
    shop.query("CREATE ROLE other; GRANT CONNECT, CREATE ON DATABASE shop TO other")
    shop.follow()
    for role, expected in (("other", READS + WRITES), ("postgres", READS)):
        schema = f"of_{role}"
        run(shop, role, OBJECTS.format(schema))
        assert allowed(shop, schema) == ()
        shop.follow()
        assert allowed(shop, schema) == ()
        assert f"leaves out {schema}.m and 3 more, which the database's owner" in shop.databases.problems[0]
        for what in ("SCHEMA", "ALL TABLES IN SCHEMA", "ALL SEQUENCES IN SCHEMA"):
            run(shop, role, f"GRANT ALL ON {what} {schema} TO shop")
        shop.follow()
        assert (allowed(shop, schema), shop.databases.problems) == (expected, ())
    assert not may(shop, "SELECT", "pg_buffercache")


def may(world: World, privilege: str, table: str, database: str = "shop") -> bool:
    return world.query(f"SELECT has_table_privilege('report', '{table}', '{privilege}')", database) == [
        (True,)
    ]


@pytest.mark.parametrize("database_owner", ["shop", "postgres"])
def test_no_reader_gets_a_password_verifier(shop: World, database_owner: str) -> None:
    shop.query(f"ALTER DATABASE shop OWNER TO {database_owner}")
    shop.query("CREATE ROLE other IN ROLE shop, pg_read_all_data; GRANT CONNECT ON DATABASE shop TO other")
    shop.follow(declared("read"))
    run(shop, "other", "CREATE VIEW old.members AS TABLE pg_authid")
    lookup = (
        "FUNCTION admin.f() RETURNS text SECURITY DEFINER RETURN (SELECT max(rolpassword) FROM pg_authid)"
    )
    shop.query(f"CREATE SCHEMA admin; CREATE VIEW public.v AS TABLE pg_authid; CREATE {lookup}", "shop")
    for _ in ("default privileges", "the next check"):
        for statement in ("TABLE old.members", "TABLE public.v", "SELECT admin.f()"):
            with pytest.raises(psycopg2.errors.InsufficientPrivilege):
                run(shop, "report", statement)
        shop.follow()
    assert allowed(shop, "old") == READS


def test_tables_that_no_default_privilege_covers_get_theirs_at_the_next_check(shop: World) -> None:
    shop.follow(declared("write"))
    shop.query("CREATE ROLE other IN ROLE shop; CREATE ROLE temporary IN ROLE shop")
    shop.query("CREATE TABLE old.restored (); ALTER TABLE old.restored OWNER TO shop", "shop")
    run(shop, "other", OBJECTS.format("first"))
    shop.follow()
    run(shop, "other", OBJECTS.format("second"))
    assert allowed(shop, "first") == allowed(shop, "second") == READS + WRITES
    assert may(shop, "INSERT", "old.restored")
    shop.query("DROP ROLE temporary")


def test_a_manual_revoke_stays(shop: World) -> None:
    shop.follow(declared("write"))
    run(shop, "shop", f"CREATE TABLE old.secret (); REVOKE ALL ON old.secret FROM {WRITERS}")
    run(shop, "shop", f"REVOKE DELETE ON old.p1 FROM {WRITERS}")
    shop.query("CREATE ROLE other; GRANT CONNECT ON DATABASE shop TO other")
    shop.follow()
    assert not may(shop, "SELECT", "old.secret")
    assert (allowed(shop, "old"), shop.databases.problems) == (READS + WRITES[:2], ())


@pytest.mark.parametrize("meanwhile", ["no access", "another owner"])
def test_a_manual_revoke_outlasts_a_time_without_privileges(shop: World, meanwhile: str) -> None:
    shop.follow(declared("write"))
    run(shop, "shop", f"REVOKE DELETE ON old.p1 FROM {WRITERS}")
    if meanwhile == "another owner":
        shop.query("ALTER TABLE old.p1 OWNER TO postgres", "shop")
    shop.follow(declared("" if meanwhile == "no access" else "write"))
    shop.follow()
    assert not may(shop, "SELECT", "old.p1")
    shop.query("ALTER TABLE old.p1 OWNER TO shop", "shop")
    shop.follow(declared("write"))
    assert allowed(shop, "old") == READS + WRITES[:2]


def test_what_an_older_release_revoked_is_no_manual_revoke(shop: World) -> None:
    shop.follow(declared("write"))
    shop.query(f"DROP OWNED BY {WRITERS}; REVOKE {WRITERS} FROM report", "shop")
    shop.query("DELETE FROM kube_flask.applied WHERE kind IN ('access', 'grants')", "repmgr")
    shop.query(f"GRANT {WRITERS} TO report")
    shop.follow()
    shop.follow()
    assert allowed(shop, "old") == READS + WRITES


def test_an_owner_in_the_group_does_not_raise_the_limit(shop: World) -> None:
    shop.query("CREATE SCHEMA admin; CREATE VIEW public.v AS TABLE pg_authid", "shop")
    shop.query("CREATE ROLE other IN ROLE shop, pg_read_all_data")
    run(shop, "other", "CREATE VIEW old.members AS TABLE pg_authid")
    grant_as_release_0_14(shop, "write")
    shop.query(f"GRANT {WRITERS} TO shop")
    shop.follow(declared("write"))
    assert not any(may(shop, "SELECT", view) for view in ("public.v", "old.members"))
    assert shop.query("SELECT has_schema_privilege('report', 'admin', 'USAGE')", "shop") == [(False,)]
    assert allowed(shop, "old") == READS + WRITES


def test_a_member_lends_no_privilege_of_its_other_roles(shop: World) -> None:
    shop.query("CREATE ROLE hr; CREATE ROLE other IN ROLE shop, hr; CREATE ROLE plain IN ROLE shop")
    shop.query("CREATE TABLE public.pay (a int); GRANT SELECT ON public.pay TO hr", "shop")
    for role in ("other", "plain"):
        run(shop, role, OBJECTS.format(role))
    shop.follow(declared("read"))
    shop.follow()
    run(shop, "other", "CREATE VIEW old.pay AS TABLE public.pay")
    assert (may(shop, "SELECT", "old.pay"), allowed(shop, "other")) == (False, READS)
    shop.follow()
    for role, source in (("other", "public.pay"), ("plain", "old.t")):
        run(
            shop,
            role,
            f"CREATE FUNCTION {role}.f() RETURNS int SECURITY DEFINER RETURN (SELECT a FROM {source})",
        )
    shop.follow()
    with pytest.raises(psycopg2.errors.InsufficientPrivilege):
        run(shop, "report", "SELECT other.f()")
    assert allowed(shop, "plain") == READS


def test_a_private_table_stays_private_under_another_name(shop: World) -> None:
    shop.follow(declared("write", private_tables=("old.t", "old.p", "old.m")))
    run(shop, "shop", "ALTER TABLE old.t RENAME TO was; CREATE TABLE old.t ()")
    run(shop, "shop", "ALTER TABLE old.p DETACH PARTITION old.p1")
    shop.follow()
    assert not any(may(shop, "SELECT", table) for table in ("old.t", "old.was", "old.v", "old.p1"))
    assert "leaves out old.p1 and 1 more, which was private" in shop.databases.problems[0]
    run(shop, "shop", f"GRANT SELECT ON old.p1 TO {WRITERS}")
    shop.follow(declared("write", private_tables=("old.t", "old.m")))
    assert [may(shop, "DELETE", table) for table in ("old.p", "old.p1", "old.was")] == [True, True, False]


def test_a_restored_table_keeps_its_privileges_in_a_closed_schema(shop: World) -> None:
    def privileges() -> object:
        return shop.query("SELECT relacl FROM pg_class WHERE oid = 'old.t'::regclass", "shop")

    shop.follow(declared("read"))
    before = privileges()
    shop.query('CREATE ROLE "kube_flask.restore.1"')
    shop.query('REVOKE ALL ON SCHEMA old FROM "kube_flask.read.shop", "kube_flask.read-granted.shop"', "shop")
    shop.query('ALTER SCHEMA old OWNER TO "kube_flask.restore.1"', "shop")
    for then in (f"COMMENT ON SCHEMA old IS '{RESTORED}'", "COMMENT ON SCHEMA old IS NULL"):
        shop.follow()
        shop.follow()
        assert (privileges(), allowed(shop, "old"), shop.databases.problems) == (before, (), ())
        if "NULL" not in then:
            shop.query("ALTER SCHEMA old OWNER TO shop", "shop")
        shop.query(then, "shop")
    shop.follow()
    assert allowed(shop, "old") == READS


def test_locks_that_use_up_a_run_are_reported(shop: World, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(object_grants, "BUDGET_S", 0)
    with closing(shop.postgres.connect("shop")) as session, session.cursor() as migration:
        migration.execute("BEGIN; GRANT USAGE ON SCHEMA public TO shop")
        shop.follow(declared("read"))
        assert "waits for a transaction that is changing public" in shop.databases.problems[0]


def test_a_dropped_group_gets_its_privileges_again(shop: World) -> None:
    shop.follow(declared("write"))
    shop.query(f"DROP OWNED BY {WRITERS}; DROP ROLE {WRITERS}", "shop")
    shop.follow()
    assert allowed(shop, "old") == READS + WRITES


def test_an_upgrade_takes_only_the_excess_and_keeps_a_manual_revoke(
    shop: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    shop.query("CREATE SCHEMA admin; CREATE TABLE admin.t (); CREATE TABLE old.restored ()", "shop")
    run(shop, "shop", "CREATE TABLE old.secret ()")
    grant_as_release_0_14(shop, "write")
    shop.query(f"REVOKE ALL ON old.secret FROM {WRITERS}; ALTER TABLE old.restored OWNER TO shop", "shop")
    change, meanwhile = object_grants._change, set()

    def observed(cursor: Any, target: Target, statements: str) -> bool:
        is_done = change(cursor, target, statements)
        meanwhile.add(allowed(shop, "old"))
        return is_done

    monkeypatch.setattr(object_grants, "_change", observed)
    shop.follow(declared("write"))
    shop.follow()
    shop.query("CREATE TABLE public.later ()", "shop")
    assert meanwhile == {READS + WRITES}
    assert not any(may(shop, "SELECT", table) for table in ("admin.t", "public.later", "old.secret"))
    assert may(shop, "INSERT", "old.restored")


def grant_as_release_0_14(world: World, level: str) -> None:
    """Grant a level on every object and by default, and record that as the release without a ledger did."""
    group = f'"{group_name("shop", level)}"'
    world.query(f"CREATE ROLE {group} ROLE report")
    with closing(world.postgres.connect("shop")) as session, session.cursor() as cursor:
        for role, of_role in (("shop", level), ("postgres", "read")):
            for keyword, privileges in PRIVILEGES[of_role].items():
                grant = f"GRANT {', '.join(privileges)} ON"
                cursor.execute(f"ALTER DEFAULT PRIVILEGES FOR ROLE {role} {grant} {keyword}S TO {group}")
        for one in read_objects(cursor, "shop"):
            if not one.is_internal:
                privileges = PRIVILEGES["read" if one.is_superusers else level][one.keyword]
                cursor.execute(f"GRANT {', '.join(privileges)} ON {one.keyword} {one.name} TO {group}")
    spec = f"json_build_object('groups', json_build_object('{level}', '{group}'::regrole::oid::bigint))"
    row = f"'grants', 'shop', '', oid, {spec} FROM pg_database WHERE datname = 'shop'"
    world.query(f"INSERT INTO kube_flask.applied SELECT {row}", "repmgr")


@pytest.mark.parametrize("access", [{"copy": "read"}, {}])
def test_a_clone_loses_the_groups_of_its_source(shop: World, access: dict[str, str]) -> None:
    shop.follow(declared("write"))
    shop.query("CREATE DATABASE copy TEMPLATE shop OWNER shop")
    report = Role(databases=("shop", "copy"), access={"shop": "write", **access})
    databases = {"shop": Database("shop"), "copy": Database("shop")}
    shop.follow(Declared(databases, {**declared().roles, "report": report}, {}))
    shop.query("SET ROLE shop; CREATE TABLE old.later ()", "copy")
    for table in ("old.t", "old.later"):
        assert (may(shop, "SELECT", table, "copy"), may(shop, "INSERT", table, "copy")) == (
            bool(access),
            False,
        )
    assert allowed(shop, "old") == READS + WRITES


def test_exclusions_hold_from_the_start_and_end_with_their_setting(shop: World) -> None:
    shop.follow(declared("write", private_schemas=("new",), private_tables=("old.t",)))
    assert allowed(shop, "old") == ("TABLE {}.p", "TABLE {}.p1", "DELETE FROM {}.p1")
    assert "private_schemas names new, which the database does not have" in shop.databases.problems[0]
    run(shop, "shop", OBJECTS.format("new"))
    assert allowed(shop, "new") == ()
    shop.follow(replace(declared("write"), databases={}))
    assert (allowed(shop, "new"), shop.databases.problems) == ((), ())
    shop.follow(declared("write"))
    assert allowed(shop, "old") == allowed(shop, "new") == READS + WRITES


def test_a_new_partition_or_view_never_bypasses_row_level_security(shop: World) -> None:
    shop.follow(declared("read"))
    run(shop, "shop", "ALTER TABLE old.p ENABLE ROW LEVEL SECURITY")
    shop.follow()
    run(
        shop,
        "shop",
        "CREATE TABLE old.p2 PARTITION OF old.p FOR VALUES IN (2); CREATE VIEW old.w AS TABLE old.p",
    )
    for _ in ("default privileges", "the next check"):
        assert not any(may(shop, "SELECT", table) for table in ("old.p1", "old.p2", "old.w"))
        shop.follow()
    assert "leaves out old.w, which would bypass row-level security" in shop.databases.problems[0]
    run(shop, "shop", "ALTER VIEW old.w SET (security_invoker = on)")
    shop.follow()
    assert (may(shop, "SELECT", "old.w"), shop.databases.problems) == (True, ())


def test_a_detached_partition_does_not_bypass_row_level_security(shop: World) -> None:
    run(shop, "shop", "CREATE TABLE old.p2 PARTITION OF old.p FOR VALUES IN (2)")
    run(shop, "shop", "ALTER TABLE old.p ENABLE ROW LEVEL SECURITY")
    shop.follow(declared("read"))
    run(
        shop,
        "shop",
        "ALTER TABLE old.p DETACH PARTITION old.p1; ALTER TABLE old.p DISABLE ROW LEVEL SECURITY",
    )
    shop.follow()
    shop.follow()
    assert [may(shop, "SELECT", table) for table in ("old.p1", "old.p2")] == [False, True]
    assert "leaves out old.p1, which would bypass row-level security" in shop.databases.problems[0]
    run(shop, "shop", "ALTER TABLE old.p1 ENABLE ROW LEVEL SECURITY")
    shop.follow()
    assert (may(shop, "SELECT", "old.p1"), shop.databases.problems) == (True, ())


def test_only_a_changed_catalog_is_read_again(shop: World, monkeypatch: pytest.MonkeyPatch) -> None:
    shop.follow(declared("read"))
    shop.follow()
    reads = []
    monkeypatch.setattr(object_grants, "read_objects", lambda *both: reads.append(1) or read_objects(*both))
    for statement in (
        "INSERT INTO old.t (a) VALUES (1); CREATE TEMP TABLE more (); ANALYZE old.t",
        "TRUNCATE old.t; REFRESH MATERIALIZED VIEW old.m",
    ):
        shop.query(statement, "shop")
        shop.follow()
    assert reads == []
    run(shop, "shop", "CREATE TABLE old.more ()")
    shop.follow()
    assert reads == [1]


def test_without_access_the_agent_opens_no_session_in_the_database(shop: World) -> None:
    for level in ("read", ""):
        shop.follow(declared(level))
    opened: list[str] = []
    shop.databases._connect = lambda name: opened.append(name) or shop.postgres.connect(name)
    shop.follow()
    assert opened == []


def test_a_migration_neither_delays_the_agent_nor_hides_its_tables(
    shop: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(create_and_alter, "AGAIN_S", 0)
    # Without the agent's general lock timeout, a wait ends in another error.
    monkeypatch.setattr(create_and_alter, "LIMITS", "SET statement_timeout = '60s'")
    with closing(shop.postgres.connect("shop")) as session, session.cursor() as migration:
        migration.execute(
            "SET ROLE shop; BEGIN; ALTER TABLE old.t ADD b int; ALTER SEQUENCE old.t_id_seq RESTART"
        )
        shop.follow(declared("read"))
        assert "waits for a transaction that is changing old." in shop.databases.problems[0]
        run(shop, "report", "TABLE old.p")
        migration.execute("COMMIT")
        shop.follow()
        assert (allowed(shop, "old"), shop.databases.problems) == (READS, ())
        migration.execute(f"BEGIN; {OBJECTS.format('hidden')}")
        shop.follow(declared("write"))
        migration.execute("COMMIT")
    shop.follow()
    assert allowed(shop, "hidden") == READS + WRITES


def test_a_concurrent_alter_table_waits_for_the_grant_and_succeeds(shop: World) -> None:
    [(oid,)] = shop.query("SELECT 'old.t'::regclass::oid", "shop")
    target = Target("TABLE", "old.t", oid=int(str(oid)), kind="r")
    migrations = []

    class Interrupted(psycopg2.extensions.cursor):
        def execute(self, query: Any, values: Any = None) -> None:
            if query == "COMMIT":
                migrations.append(thread.submit(run, shop, "shop", "ALTER TABLE old.t ADD b int"))
                while not shop.query("SELECT 1 FROM pg_locks WHERE NOT granted"):
                    assert not migrations[0].done()
            super().execute(query, values)

    with ThreadPoolExecutor(1) as thread, closing(shop.postgres.connect("shop")) as session:
        cursor = session.cursor(cursor_factory=Interrupted)
        assert object_grants._change(cursor, target, "GRANT SELECT ON old.t TO report")
    assert migrations[0].exception() is None


def test_a_table_that_took_the_name_of_another_gets_no_privilege(shop: World) -> None:
    shop.query("CREATE TABLE old.secret ()", "shop")
    [(oid,)] = shop.query("SELECT 'old.t'::regclass::oid", "shop")
    target = Target("TABLE", "old.secret", oid=int(str(oid)), kind="r")
    with closing(shop.postgres.connect("shop")) as session:
        assert not object_grants._change(session.cursor(), target, "GRANT INSERT ON old.secret TO report")
    assert shop.query("SELECT relacl FROM pg_class WHERE relname = 'secret'", "shop") == [(None,)]


def test_many_objects_take_several_runs(shop: World, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(object_grants, "BUDGET_S", 0)
    shop.follow(declared("read"))
    assert allowed(shop, "old") != READS
    for _ in range(10):
        shop.follow()
        assert shop.databases.problems == ()
    assert allowed(shop, "old") == READS


def test_a_group_that_an_ordinary_role_controls_gets_nothing(shop: World) -> None:
    shop.query('CREATE ROLE other; CREATE ROLE "kube_flask.read.shop" ADMIN other')
    shop.follow(declared("read"))
    assert "an ordinary role controls the role kube_flask.read.shop" in shop.databases.problems[0]
    assert shop.query(MENTIONS) == [(0,)]


def test_a_database_restored_without_the_privileges_gets_them(
    shop: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(create_and_alter, "RESTORED_S", 0)
    shop.query("CREATE DATABASE copy TEMPLATE shop OWNER shop")
    shop.follow(declared("read"))
    shop.query("DROP DATABASE shop")
    shop.query("ALTER DATABASE copy RENAME TO shop")
    assert allowed(shop, "old") == ()
    shop.follow()
    assert allowed(shop, "old") == READS


def test_a_moving_database_has_no_such_privileges_until_the_switch(shop: World) -> None:
    def ownership() -> object:
        with closing(shop.postgres.connect("shop")) as session:
            return [one._replace(grants=set(one.grants)) for one in read_ownership(Session(session))]

    before = ownership()
    shop.follow(declared("read"))
    assert ownership() != before
    shop.follow(replace(declared("read"), moving=("shop",)))
    with closing(shop.postgres.connect("repmgr")) as session:
        home = Session(session)
        state.load(home)
        for phase in ("following", "switched"):
            assert ownership() == before
            state.save(home, state.State("move", {"shop": "theirs"}, phase))
            shop.follow()
    assert allowed(shop, "old") == READS


@pytest.mark.parametrize(
    ("phase", "moved", "is_granted"),
    [
        ("following", "blog", True),
        ("switched", "blog", True),
        ("checking", "blog", False),
        ("stopped", "blog", False),
        ("switched", "of_an_earlier_move", False),
    ],
)
def test_a_database_that_is_declared_too_late_to_move_gets_its_privileges(shop, phase, moved, is_granted):
    with closing(shop.postgres.connect("repmgr")) as session:
        home = Session(session)
        state.load(home)
        state.save(home, state.State("move", {moved: moved}, phase))
    shop.follow(replace(declared("read"), moving=("blog", "shop")))
    assert (allowed(shop, "old") == READS) == is_granted


def test_long_names_of_databases_get_different_groups() -> None:
    names = {group_name("a" * 57 + last, "write") for last in "bc"}
    assert [len(name) for name in names] == [63, 63]
