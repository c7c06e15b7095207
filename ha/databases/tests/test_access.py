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

from ha.databases import create_and_alter, object_grants
from ha.databases.access import group_name
from ha.databases.create_and_alter import Databases
from ha.databases.declared import Database, Declared, Role
from ha.databases.tests.test_create_and_alter import World, postgres, world
from ha.loader.ownership import read_ownership
from ha.loader.session import Session
from ha.move import state

__all__ = ["postgres", "world"]
pytestmark = pytest.mark.full

OBJECTS = """
CREATE SCHEMA {0}; CREATE TABLE {0}.t (id serial, a int); CREATE VIEW {0}.v AS TABLE {0}.t;
CREATE MATERIALIZED VIEW {0}.m AS TABLE {0}.t;
CREATE TABLE {0}.p (a int) PARTITION BY LIST (a); CREATE TABLE {0}.p1 PARTITION OF {0}.p DEFAULT
"""
READS = ("TABLE {}.t", "TABLE {}.v", "TABLE {}.m", "TABLE {}.p", "TABLE {}.p1", "SELECT * FROM {}.t_id_seq")
WRITES = ("INSERT INTO {}.t (a) VALUES (1)", "UPDATE {}.v SET a = 2", "DELETE FROM {}.p1")
NEVER = ("TRUNCATE {}.t", "CREATE TABLE {}.mine ()", "TABLE pg_authid")
ODD = '"o\'d""d %s {}"'
MENTIONS = """
SELECT count(*) FROM pg_shdepend WHERE deptype = 'a' AND pg_get_userbyid(refobjid) ^@ 'kube_flask.'
"""


def declared(level: str = "") -> Declared:
    report = Role(databases=("shop",), access={"shop": level} if level else {})
    return Declared({"shop": Database("shop")}, {"shop": Role(databases=("shop",)), "report": report}, {})


@pytest.fixture
def shop(world: World, monkeypatch: pytest.MonkeyPatch) -> Iterator[World]:
    # One run then completes the grants, however slow the machine is.
    monkeypatch.setattr(object_grants, "BUDGET_S", math.inf)
    world.follow(declared())
    run(world, "shop", OBJECTS.format("old"))
    yield world
    world.query("DROP DATABASE shop WITH (FORCE)")
    world.query("DROP DATABASE IF EXISTS copy")
    world.query('DROP ROLE IF EXISTS report, other, "kube_flask.read.shop", "kube_flask.write.shop"')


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


def test_other_creators_are_covered_and_a_superusers_tables_are_only_readable(shop: World) -> None:
    shop.query("CREATE EXTENSION pg_buffercache", "shop")
    shop.follow(declared("write"))
    shop.query("CREATE ROLE other; GRANT CONNECT, CREATE ON DATABASE shop TO other")
    shop.follow()
    for role, expected in (("other", READS + WRITES), ("postgres", READS)):
        run(shop, role, OBJECTS.format(f"of_{role}"))
        assert allowed(shop, f"of_{role}") == expected
    assert shop.query("SELECT has_table_privilege('report', 'pg_buffercache', 'SELECT')", "shop") == [
        (False,)
    ]


def test_an_idle_agent_and_a_new_primary_open_no_session_in_the_database(shop: World) -> None:
    shop.follow(declared("read"))
    opened: list[str] = []

    def connect(name: str) -> psycopg2.extensions.connection:
        opened.append(name)
        return shop.postgres.connect(name)

    shop.databases.close()
    shop.databases = Databases(shop.settings, shop.secrets, connect)
    for statement in ("VACUUM FREEZE", "CREATE TABLE old.more ()", "ANALYZE"):
        shop.query(statement, "shop")
        shop.follow()
    assert opened == ["repmgr"]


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
    target = object_grants.Target("TABLE", "old.t", False, True, [], int(str(oid)), True)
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
    target = object_grants.Target("TABLE", "old.secret", False, True, [], int(str(oid)), True)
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


def test_long_names_of_databases_get_different_groups() -> None:
    names = {group_name("a" * 57 + last, "write") for last in "bc"}
    assert [len(name) for name in names] == [63, 63]
