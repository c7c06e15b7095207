"""No superuser session of the platform runs a user's code.

A database owner plants functions that log who calls them. The test then runs every task of the platform that connects
to users' databases, with the platform's own connection code. The server's log shows which functions ran as which role.
"""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Iterator
from contextlib import closing
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import pytest

from ha.base.settings import Settings
from ha.commands import restore_test
from ha.corruption.catalog import Catalog
from ha.databases.create_and_alter import Databases
from ha.databases.declared import Database, Declared, DeclaredSource, Role
from ha.databases.extensions import create_extension
from ha.databases.pending_statements import IMPORT, Change, Item, Statement
from ha.databases.role_secrets import RoleSecrets
from ha.net.kubernetes import KubernetesApi
from ha.postgres import replication
from ha.postgres.config import upkeep
from ha.postgres.data_directory import Volume
from ha.postgres.limits.standby_queries import TableLocks
from ha.postgres.monitoring.status import NodeStatus
from ha.postgres.server import Server
from ha.postgres.sessions import platform_sessions
from ha.postgres.statistics import Statistics
from ha.quorum.record import Epoch
from ha.tests.local_postgres import BINARIES, Postgres, local_postgres
from ha.tests.planted_functions import PLACES

PRIMARY = NodeStatus("postgres-1", "primary", primary_in_epoch=Epoch(4))
OWNERS_CODE = """
SET ROLE shop;
CREATE FUNCTION report(place text) RETURNS int LANGUAGE plpgsql IMMUTABLE
  AS $$BEGIN RAISE WARNING 'planted % runs as %', place, current_user; RETURN 1; END$$;
CREATE FUNCTION on_row() RETURNS trigger LANGUAGE plpgsql
  AS $$BEGIN PERFORM public.report('trigger'); RETURN NEW; END$$;
CREATE FUNCTION on_event() RETURNS event_trigger LANGUAGE plpgsql AS $$BEGIN PERFORM public.report('event'); END$$;

CREATE TABLE items (a int CHECK (a >= report('check')), b text) WITH (autovacuum_enabled = off);
INSERT INTO items VALUES (1, 'one');
CREATE INDEX ON items ((a + report('index'))) WHERE a >= report('predicate');
CREATE STATISTICS sums ON (a + report('statistics')) FROM items;
CREATE POLICY everyone ON items USING (report('policy') = 1);
ALTER TABLE items ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE TRIGGER every_row BEFORE INSERT OR UPDATE OR DELETE ON items FOR EACH ROW EXECUTE FUNCTION on_row();
CREATE MATERIALIZED VIEW totals WITH (autovacuum_enabled = off) AS SELECT report('view') AS a;
CREATE INDEX ON totals ((a + report('view_index')));

-- Overloads that fit the platform's calls better than the real functions do.
CREATE FUNCTION pg_import_system_collations(text) RETURNS int RETURN report('collations');
CREATE FUNCTION bt_index_check(index oid, heapallindexed bool) RETURNS int RETURN report('amcheck');
CREATE FUNCTION current_database() RETURNS name RETURN report('search_path')::text;
CREATE FUNCTION equal(oid, regclass) RETURNS bool RETURN report('operator') = 1;
CREATE OPERATOR = (LEFTARG = oid, RIGHTARG = regclass, FUNCTION = equal);
CREATE FUNCTION cast_items(items) RETURNS json RETURN to_json(report('cast'));
CREATE CAST (items AS json) WITH FUNCTION cast_items AS IMPLICIT;
ALTER DATABASE shop SET search_path = public, pg_catalog;
ALTER DATABASE shop SET constraint_exclusion = on;
RESET ROLE
"""
CALLS = re.compile(r"WARNING: +planted (\w+) runs as (\S+)")
TABLES = "SELECT oid FROM pg_class WHERE relkind IN ('r', 'm', 't') AND oid >= 16384"


class FixedSource(DeclaredSource):
    def __init__(self, declared: Declared) -> None:
        self._now, self.current_at = declared, float("inf")


@dataclass
class Platform:
    """A primary with the database `shop`, and the agent's functions that connect to it."""

    postgres: Postgres
    settings: Settings
    server: Server

    def query(self, statement: str, dbname: str = "shop") -> list[Any]:
        with closing(self.server.connect(dbname)) as session, session.cursor() as cursor:
            cursor.execute(statement)
            return [value for (value,) in cursor.fetchall()] if cursor.description else []

    def apply(self, database: Database, **roles: Role) -> Databases:
        source = FixedSource(Declared({"shop": database}, roles, {}))
        databases = Databases(
            source, RoleSecrets(KubernetesApi(), self.settings.secrets), self.server.connect
        )
        databases.follow(PRIMARY)
        databases.close()
        return databases

    def calls(self) -> set[tuple[str, str]]:
        """Return the planted functions that ran since the last call, each with its role."""
        log = self.postgres.folder / "log"
        found = set(CALLS.findall(log.read_text()))
        os.truncate(log, 0)
        return found


@pytest.fixture
def platform(
    settings: Settings, new_database: Callable[[Path], None], monkeypatch: pytest.MonkeyPatch
) -> Iterator[Platform]:
    with local_postgres(new_database) as postgres, closing(postgres.connect()) as admin:
        if admin.server_version < 170000:
            for name in ("event_triggers", "transaction_timeout"):
                monkeypatch.delitem(platform_sessions.SUPERUSER_PARAMETERS, name)
        monkeypatch.setattr(restore_test, "SESSION", {"PGOPTIONS": platform_sessions.options()})
        monkeypatch.setattr(
            replication, "conninfo", lambda *_, user, **__: f"host=127.0.0.1 port={postgres.port} user={user}"
        )
        monkeypatch.setenv("PATH", f"{BINARIES[-1].parent}:{os.environ['PATH']}")
        cursor = admin.cursor()
        cursor.execute(
            "CREATE ROLE repmgr SUPERUSER LOGIN PASSWORD 'hidden'; CREATE ROLE shop; CREATE ROLE heir"
        )
        cursor.execute("CREATE DATABASE repmgr")
        cursor.execute("CREATE DATABASE shop OWNER shop")
        settings = replace(settings, run=postgres.folder, port=postgres.port)
        found = Platform(postgres, settings, Server(settings, Volume(settings.volume), lambda: None))
        found.query(f"SET search_path = public; {OWNERS_CODE}")
        found.calls()
        yield found


def lock_tables_for_a_standby(platform: Platform) -> None:
    tables = frozenset(platform.query(TABLES))
    with closing(
        replication.connect_to(platform.settings, platform.settings.peers[0], 60, "shop")
    ) as session:
        reading = TableLocks(session)
        reading.read(tables)
        assert not reading.is_awaited
        locked = platform.query(f"SELECT relation FROM pg_locks WHERE pid = {session.info.backend_pid}")
        assert tables <= set(locked)


def query_another_instance(platform: Platform) -> None:
    primary = platform.settings.peers[0]
    with closing(replication.connect_to(platform.settings, primary, 60, "shop")) as session:
        session.cursor().execute("SELECT current_database()")


def analyze(platform: Platform) -> None:
    assert not Statistics(platform.server, lambda: PRIMARY).count(lambda: True)


def name_a_corrupt_relation(platform: Platform) -> None:
    [path] = platform.query("SELECT pg_relation_filepath('public.items')")
    assert Catalog(platform.server).relation_name(path) == "shop.public.items"


def import_collations(platform: Platform) -> None:
    platform.server.query(upkeep.IMPORT, dbname="shop")
    # The owner can log in between CREATE DATABASE and this step.
    change = Change(Item("database", "shop"), None, (Statement(IMPORT, database="shop"),))
    with closing(platform.server.connect("repmgr")) as session:
        platform.apply(Database("shop"))._do(session, change)


def create_extensions_and_change_the_owner(platform: Platform) -> None:
    assert not platform.apply(Database("heir", ("amcheck", "citext"))).problems


def grant_and_revoke_declared_access(platform: Platform) -> None:
    for access, expected in (({"shop": "write"}, True), ({}, False)):
        assert not platform.apply(Database("shop"), report=Role(access=access)).problems
        assert platform.query("SELECT has_table_privilege('report', 'public.items', 'INSERT')") == [expected]


def run_the_restore_test(platform: Platform) -> None:
    platform.query("CREATE TABLE kube_flask.heartbeat AS SELECT now() AS at", "repmgr")
    # Checking the catalog of another database would only take time.
    platform.query("ALTER DATABASE template1 ALLOW_CONNECTIONS false")
    restore_test.RestoreTest(platform.settings).check(platform.postgres.folder, platform.server.connect)


@pytest.mark.privileges
@pytest.mark.parametrize(
    "places", [pytest.param({}, id="some"), pytest.param(PLACES, id="everywhere", marks=pytest.mark.full)]
)
def test_no_superuser_session_runs_a_users_code(platform: Platform, places: dict[str, str]) -> None:
    platform.query(";".join(("SET ROLE shop; SET search_path = public", *places.values())))
    platform.calls()
    # Only PostgreSQL 17 can turn event triggers off for a session, and has login triggers.
    if "event_triggers" in platform_sessions.SUPERUSER_PARAMETERS:
        for event in ("ddl_command_start", "login"):
            platform.query(f"CREATE EVENT TRIGGER on_{event} ON {event} EXECUTE FUNCTION public.on_event()")
    calls = set()
    for task in (
        lock_tables_for_a_standby,
        query_another_instance,
        analyze,
        name_a_corrupt_relation,
        import_collations,
        grant_and_revoke_declared_access,
        create_extensions_and_change_the_owner,
        run_the_restore_test,
    ):
        task(platform)
        calls |= {(task.__name__, place, role) for place, role in platform.calls()}
    assert {call for call in calls if call[2] != "shop"} == set()
    # ANALYZE and amcheck switch to the table's owner. Their calls also prove that the planted functions do log.
    assert {("analyze", "index", "shop"), ("run_the_restore_test", "index", "shop")} <= calls


def test_an_extension_is_refused_if_its_script_would_see_a_users_code(platform: Platform) -> None:
    # xml2 is neither trusted nor relocatable.
    [problem] = platform.apply(Database("shop", ("xml2", "pg_buffercache"))).problems
    assert "extension xml2: the script of xml2 runs as a superuser and could call function public." in problem
    in_public = "SELECT extname FROM pg_extension WHERE extnamespace = 'public'::regnamespace ORDER BY 1"
    assert platform.query(in_public) == ["pg_buffercache"]
    platform.query("DROP OWNED BY shop CASCADE")
    assert not platform.apply(Database("shop", ("xml2", "earthdistance"))).problems
    assert platform.query(in_public) == ["cube", "earthdistance", "pg_buffercache", "xml2"]


def test_a_relocatable_extensions_script_does_not_see_the_users_schema(platform: Platform) -> None:
    # This event trigger logs the search path of the statements in the script.
    platform.query(
        "CREATE FUNCTION public.log_path() RETURNS event_trigger LANGUAGE plpgsql"
        " AS $$BEGIN RAISE WARNING 'path: %', current_schemas(false); END$$;"
        "CREATE EVENT TRIGGER log_path ON ddl_command_start WHEN TAG IN ('CREATE FUNCTION')"
        " EXECUTE FUNCTION public.log_path()"
    )
    with closing(platform.postgres.connect("shop")) as session:
        session.cursor().execute("SET search_path = pg_catalog")
        create_extension(session, "pg_buffercache")
    paths = re.findall(r"WARNING: +path: (.*)", (platform.postgres.folder / "log").read_text())
    assert paths
    assert not any("public" in path for path in paths)
