"""On a real PostgreSQL: databases, roles, extensions and passwords follow the settings, each written once."""

from __future__ import annotations

import math
import time
from collections.abc import Iterator
from contextlib import closing
from dataclasses import replace

import psycopg2
import psycopg2.extensions
import pytest

from ha.base.settings import Secrets
from ha.databases import create_and_alter as databases
from ha.databases import pending_statements
from ha.databases.create_and_alter import Databases
from ha.databases.declared import Database, Declared, DeclaredSource, Role
from ha.databases.platform_roles import ensure_tables
from ha.databases.role_secrets import RoleSecrets
from ha.databases.scram import ITERATIONS, verifier_of
from ha.loader.session import Session
from ha.move import state as move_state
from ha.net.kubernetes import KubernetesApi
from ha.postgres.monitoring.status import NodeStatus
from ha.quorum.record import Epoch
from ha.status.model import Pending
from ha.tests.local_postgres import Postgres

PRIMARY = NodeStatus("postgres-1", "primary", primary_in_epoch=Epoch(4))
ODD = "o'd\"d %s {} -é"
"""A name and a password that need every kind of quoting."""
DECLARED = Declared(
    {"shop": Database("shop", ("pg_trgm", "no_such")), ODD: Database(ODD, locale="C.utf8")},
    {
        "shop": Role("db-shop", databases=("shop",)),
        ODD: Role("db-odd", databases=(ODD,), member_of=("pg_monitor",), connections=3),
    },
    {},
)


class Settings(DeclaredSource):
    """A source of settings that the test can change."""

    def __init__(self) -> None:
        self._now, self.current_at = DECLARED, math.inf


class World:
    """The primary's reconciler, with the passwords from the roles' Secrets."""

    def __init__(self, postgres: Postgres) -> None:
        self.postgres, self.settings = postgres, Settings()
        self.secrets = RoleSecrets(KubernetesApi(), Secrets())
        self.databases = Databases(self.settings, self.secrets, postgres.connect)
        self.say(shop="s1", **{ODD: ODD})

    def say(self, **passwords: str) -> None:
        self.secrets._known = {**self.secrets._known, **passwords}

    def follow(self, declared: Declared | None = None) -> None:
        self.settings._now = declared or self.settings._now
        self.databases._due_at = 0
        self.databases.follow(PRIMARY)

    def query(self, statement: str, dbname: str = "postgres") -> list[tuple[object, ...]]:
        return self.postgres.query(statement, dbname)

    def lets_in(self, user: str, password: str, dbname: str) -> str:
        """Try to log in, and return `yes` or the server's error."""
        try:
            self.postgres.log_in(user, password, dbname).close()
        except psycopg2.OperationalError as error:
            return str(error).strip().rsplit("FATAL:  ", 1)[-1]
        return "yes"


@pytest.fixture
def world(postgres: Postgres, monkeypatch: pytest.MonkeyPatch) -> Iterator[World]:
    # Use the locale of Debian's minimal images, and support a PostgreSQL without scram_iterations.
    monkeypatch.setattr(pending_statements, "LOCALE", "C.utf8")
    monkeypatch.setattr(databases, "new_verifier", verifier)
    world = World(postgres)
    world.query("CREATE DATABASE repmgr")
    yield world
    world.databases.close()
    for database in ("repmgr", "shop", ODD):
        world.query('DROP DATABASE IF EXISTS "{}" WITH (FORCE)'.format(database.replace('"', '""')))
    for role in ("shop", ODD):
        world.query('DROP ROLE IF EXISTS "{}"'.format(role.replace('"', '""')))


def verifier(connection: psycopg2.extensions.connection, user: str, password: str) -> str:
    return psycopg2.extensions.encrypt_password(password, user, connection, "scram-sha-256")


def test_the_periodic_check_keeps_its_session_and_replaces_a_terminated_one(world: World) -> None:
    opened: list[psycopg2.extensions.connection] = []

    def connect(dbname: str) -> psycopg2.extensions.connection:
        opened.append(world.postgres.connect(dbname))
        return opened[-1]

    world.databases._connect = connect
    for _ in range(3):
        world.follow(Declared({}, {}, {}))
    [session] = opened
    world.query(f"SELECT pg_terminate_backend({session.info.backend_pid}, 10000)")
    for _ in range(2):
        world.follow()
    assert [bool(each.closed) for each in opened] == [True, False]
    world.databases.follow(NodeStatus("postgres-1", "standby"))
    assert opened[-1].closed


def test_each_application_logs_in_to_its_own_database_only(world: World) -> None:
    world.follow()
    assert world.lets_in("shop", "s1", "shop") == world.lets_in(ODD, ODD, ODD) == "yes"
    assert "permission denied for database" in world.lets_in("shop", "s1", ODD)
    assert "permission denied for database" in world.lets_in(ODD, ODD, "shop")
    assert world.query("SELECT 1 FROM pg_extension WHERE extname = 'pg_trgm'", "shop") == [(1,)]
    why = (
        "database shop, extension no_such: is not in the image; name its Debian package in postgres.packages"
    )
    assert world.databases.problems == (why,)
    world.databases.follow(replace(PRIMARY, role="standby", primary_in_epoch=None))
    assert world.databases.problems == ()


def test_where_nothing_has_changed_nothing_is_written(world: World) -> None:
    world.follow()
    before = world.query("SELECT pg_current_wal_insert_lsn()")
    for _ in range(3):
        world.follow()
    [(written,)] = world.query(f"SELECT pg_current_wal_insert_lsn() - '{before[0][0]}'::pg_lsn")
    assert int(str(written)) < 1000, "the server's own remarks of running transactions are smaller"


def test_a_changed_secret_waits_a_minute_for_clients_and_a_password_set_by_hand_stays(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    world.follow()
    with closing(world.postgres.log_in("shop", "s1", "shop")):
        world.say(shop="s2")
        world.follow()
        assert world.lets_in("shop", "s1", "shop") == "yes"
        now = time.monotonic()
        monkeypatch.setattr(time, "monotonic", lambda: now + 61)
        world.follow()
        assert world.lets_in("shop", "s2", "shop") == "yes"
    world.query("ALTER ROLE shop PASSWORD 'by hand'")
    world.follow()
    assert world.lets_in("shop", "by hand", "shop") == "yes"
    world.say(shop="s3")
    monkeypatch.setattr(time, "monotonic", lambda: now + 200)
    world.follow()
    world.follow()
    monkeypatch.setattr(time, "monotonic", lambda: now + 300)
    world.follow()
    assert world.lets_in("shop", "s3", "shop") == "yes"


def test_a_verifier_with_too_few_iterations_keeps_its_salt(world: World) -> None:
    world.follow()
    world.query(f"ALTER ROLE shop PASSWORD '{verifier_of('s1', b'of a release', 1)}'")
    with closing(world.postgres.log_in("shop", "s1", "shop")):
        world.follow()
    stored = world.query("SELECT rolpassword FROM pg_authid WHERE rolname = 'shop'")
    assert stored == [(verifier_of("s1", b"of a release", ITERATIONS),)]
    assert world.lets_in("shop", "s1", "shop") == "yes"


def test_a_password_from_a_restored_dump_is_replaced(world: World) -> None:
    world.follow()
    with closing(world.postgres.log_in("shop", "s1", "shop")):
        world.query("ALTER ROLE shop NOLOGIN PASSWORD 'of another server'")
        world.databases.take_back({"shop", "somebody"})
        world.databases.follow(PRIMARY)
        assert world.lets_in("shop", "s1", "shop") == "yes"
    world.query("ALTER ROLE shop PASSWORD 'by hand'")
    world.follow()
    assert world.lets_in("shop", "by hand", "shop") == "yes"


def test_undeclared_objects_stay_and_a_dropped_database_is_recreated_after_a_minute(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    world.follow()
    world.follow(Declared({}, {}, {}))
    assert world.lets_in("shop", "s1", "shop") == "yes"
    world.query("DROP DATABASE shop")
    world.follow(DECLARED)
    assert "does not exist" in world.lets_in("shop", "s1", "shop")
    now = time.monotonic()
    monkeypatch.setattr(time, "monotonic", lambda: now + 61)
    world.follow()
    assert world.lets_in("shop", "s1", "shop") == "yes"
    assert world.query("SELECT 1 FROM pg_extension WHERE extname = 'pg_trgm'", "shop") == [(1,)]
    assert "permission denied for database" in world.lets_in(ODD, ODD, "shop")


OWN = """
CREATE ROLE monitor; CREATE SCHEMA repmgr; CREATE TABLE repmgr.nodes (node_id int);
REVOKE EXECUTE ON FUNCTION pg_is_in_recovery, pg_read_file(text) FROM PUBLIC
"""
ROWS = {
    "repmgr.nodes": "(7)",
    "kube_flask.epochs": "(7, 'postgres-7')",
    "kube_flask.applied": "('role', 'shop', '', 7, '{}')",
    "kube_flask.parameters": "('work_mem', '7MB')",
    "kube_flask.lineages": "('7')",
    "kube_flask.restore_tests": "(now(), '7')",
    "kube_flask.backed_up": "('7', '')",
}
"""A row for each of the agents' tables, including the tables that a dump would create if they did not exist yet."""
MAY = "SELECT has_function_privilege('monitor', 'pg_is_in_recovery()', 'EXECUTE'),"
MAY_NOT = "has_function_privilege('monitor', 'pg_read_file(text)', 'EXECUTE')"


def test_rows_from_a_dump_of_another_cluster_are_discarded(world: World) -> None:
    world.query(OWN, "repmgr")
    try:
        for _ in range(2):
            with closing(world.postgres.connect("repmgr")) as session:
                ensure_tables(session)
        for table, row in ROWS.items():
            insert = f"INSERT INTO {table} VALUES {row}"
            # pg_dump begins every script with this statement.
            world.query(f"SET check_function_bodies = false; {insert}", "repmgr")
            assert world.query(f"SELECT count(*) FROM {table}", "repmgr") == [(0,)]
            world.query(insert, "repmgr")
            assert world.query(f"SELECT count(*) FROM {table}", "repmgr") == [(1,)]
        assert world.query(f"{MAY} {MAY_NOT}", "repmgr") == [(True, False)]
    finally:
        world.query("DROP DATABASE repmgr WITH (FORCE)")
        world.query("DROP ROLE monitor")


def test_a_move_that_is_removed_before_its_switch_stays_closed_and_is_reported(world: World) -> None:
    def warnings(phase: str, *moving: str) -> list[str]:
        with closing(world.postgres.connect("repmgr")) as home:
            move_state.load(Session(home))
            move_state.save(Session(home), move_state.State("move", {"shop": "old"}, phase))
        world.follow(replace(shop, moving=moving))
        return [one.partition(":")[0] for one in world.databases.problems]

    shop = Declared({"shop": Database("shop")}, {"shop": DECLARED.roles["shop"]}, {})
    world.follow(shop)
    world.query("ALTER ROLE shop NOLOGIN")
    assert warnings("following", "shop") == []
    assert warnings("following") == ["database shop"]
    assert "not permitted to log in" in world.lets_in("shop", "s1", "shop")
    assert warnings("switched") == []


def observe_statements(monkeypatch: pytest.MonkeyPatch, observe) -> None:
    run = databases._run

    def observed(session, statement):
        run(session, statement)
        observe(statement.text)

    monkeypatch.setattr(databases, "_run", observed)


SHOP = Declared({"shop": Database("shop")}, {"shop": Role("db-shop"), ODD: Role("db-odd")}, {})


def test_a_new_database_is_pending_and_never_open_to_other_roles(world: World, monkeypatch) -> None:
    world.follow(replace(SHOP, databases={}))
    seen = []
    observe_statements(
        monkeypatch, lambda _: seen.append((world.lets_in(ODD, ODD, "shop"), world.databases.pending.first))
    )
    world.follow(SHOP)
    assert seen
    assert all(answer != "yes" and pending == ("database shop",) for answer, pending in seen)
    assert (world.lets_in("shop", "s1", "shop"), world.databases.pending.count) == ("yes", 0)


def test_an_interrupted_creation_is_finished(world: World, monkeypatch) -> None:
    def crash(text: str) -> None:
        if text.startswith("CREATE DATABASE"):
            raise SystemExit

    observe_statements(monkeypatch, crash)
    with pytest.raises(SystemExit):
        world.follow(SHOP)
    world.follow()
    assert world.lets_in("shop", "s1", "shop") == "yes"
    assert "permission denied" in world.lets_in(ODD, ODD, "shop")


def test_a_database_that_a_user_has_closed_stays_closed(world: World) -> None:
    world.query("CREATE DATABASE shop CONNECTION LIMIT 0")
    world.follow(SHOP)
    assert "too many connections" in world.lets_in("shop", "s1", "shop")


def test_only_what_keeps_a_role_from_logging_in_is_an_obstacle(world: World) -> None:
    world.say(shop="")
    world.follow(replace(DECLARED, databases={"shop": Database("shop", locale="no_such")}, digest="a"))
    pending = world.databases.pending
    assert (pending.settings, pending.count) == ("a", 0)
    assert [message.partition(":")[0] for message in pending.obstacles] == ["database shop", "role shop"]
    world.say(shop="s1")
    world.follow(replace(DECLARED, digest="b"))
    assert "no_such" in world.databases.problems[0]
    assert world.databases.pending == Pending("b")


def test_an_error_that_keeps_new_settings_from_being_applied_is_reported(world: World) -> None:
    world.follow(replace(SHOP, digest="a"))
    world.query("ALTER TABLE kube_flask.applied RENAME said TO gone", "repmgr")
    world.follow(replace(SHOP, digest="a"))
    assert world.databases.pending == Pending("a")
    world.follow(replace(SHOP, digest="b"))
    assert '"said" does not exist' in world.databases.pending.obstacles[0]
    world.query("ALTER TABLE kube_flask.applied RENAME gone TO said", "repmgr")
    world.follow(replace(SHOP, digest="b"))
    assert world.databases.pending == Pending("b")
