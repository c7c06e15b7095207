"""On a real primary and standby: which changes of the settings end a role's login and sessions, and which must not."""

import time
from contextlib import ExitStack, closing
from dataclasses import replace

import psycopg2
import pytest

from ha.databases import create_and_alter, pending_statements
from ha.databases.declared import Database, Declared, Role
from ha.databases.locked_out_sessions import LockedOutSessions
from ha.databases.tests.test_create_and_alter import World, verifier
from ha.postgres.monitoring.status import NodeStatus
from ha.tests.local_postgres import await_row, local_postgres, rows, standby_of

pytestmark = [pytest.mark.full, pytest.mark.privileges]

OWNER, LEAVER = Role("db-shop", databases=("shop",)), Role("db-leaver", databases=("shop",), connections=5)
ENDINGS = {"deleted": {}, "login: false": {"leaver": Role(databases=("shop",), login=False)}}


def declared(owner="shop", **roles):
    return Declared({"shop": Database(owner)}, {owner: OWNER} | roles, {})


class Instances(World):
    """A primary with its agent, and a standby. Every role's password is its name."""

    def __init__(self, primary, standby, stack):
        super().__init__(primary)
        self.stack, self.servers = stack, (primary, standby)
        self.agents = [
            LockedOutSessions(lambda statement, values, one=one: one.query(statement, "repmgr", values))
            for one in self.servers
        ]
        self.say(shop="shop", leaver="leaver", other="other")

    def follow(self, declared=None):
        super().follow(declared)
        self.replay()
        for agent in self.agents:
            agent.terminate()

    def replay(self):
        [(position,)] = self.query("SELECT pg_current_wal_flush_lsn()")
        await_row(self.servers[1], f"SELECT 1 WHERE pg_last_wal_replay_lsn() >= '{position}'")

    def sessions(self, role, database="shop"):
        """Open a session on each instance."""
        self.replay()
        return [self.stack.enter_context(closing(one.log_in(role, role, database))) for one in self.servers]

    def logs_in(self, role):
        return self.lets_in(role, role, "postgres") == "yes"


def are_open(sessions):
    """Return whether each session works. The short sleep lets a signal arrive."""

    def is_open(session):
        try:
            return bool(rows(session, "SELECT pg_sleep(0.05)"))
        except psycopg2.OperationalError:
            return False

    return [is_open(one) for one in sessions]


@pytest.fixture
def world(monkeypatch, new_database):
    monkeypatch.setattr(pending_statements, "LOCALE", "C.utf8")
    monkeypatch.setattr(pending_statements, "IMPORT", "SELECT")
    monkeypatch.setattr(create_and_alter, "new_verifier", verifier)
    monkeypatch.setattr(create_and_alter, "LIMITS", "SET lock_timeout = '100ms'")
    with ExitStack() as stack:
        primary = stack.enter_context(local_postgres(new_database))
        primary.query("CREATE DATABASE repmgr")
        world = Instances(primary, stack.enter_context(standby_of(primary)), stack)
        stack.callback(world.databases.close)
        world.follow(declared(leaver=LEAVER))
        yield world


@pytest.mark.parametrize("ending", ENDINGS)
def test_the_login_and_the_sessions_end_and_the_login_returns_with_the_entry(world, ending):
    theirs, others = world.sessions("leaver") + world.sessions("leaver", "postgres"), world.sessions("shop")
    world.follow(declared(**ENDINGS[ending]))
    assert (world.logs_in("leaver"), are_open(theirs), are_open(others)) == (False, [False] * 4, [True] * 2)
    assert world.databases.problems == ()
    world.follow(declared(leaver=LEAVER))
    again = world.sessions("leaver")
    world.follow()
    assert are_open(again) == [True, True]


@pytest.mark.parametrize("ending", ENDINGS)
def test_an_open_transaction_does_not_keep_the_login(world, ending):
    blocker, _ = world.sessions("leaver")
    blocker.cursor().execute("BEGIN; ALTER ROLE leaver PASSWORD 'mine'")
    world.follow(declared(**ENDINGS[ending]))
    assert are_open([blocker]) == [False]
    world.databases._failed = {}
    world.follow()
    assert (world.logs_in("leaver"), world.databases.problems) == (False, ())


def test_a_new_primary_locks_no_role_out_before_it_has_read_the_settings(world):
    sessions = world.sessions("leaver")
    world.settings.current_at = time.monotonic()
    world.databases.follow(NodeStatus("postgres-1", "standby"))
    world.follow(declared())
    assert (world.lets_in("leaver", "leaver", "shop"), are_open(sessions)) == ("yes", [True, True])
    assert world.databases.problems == (create_and_alter.UNCONFIRMED,)
    world.settings.current_at = time.monotonic()
    world.follow()
    assert (world.logs_in("leaver"), world.databases.problems) == (False, ())


def test_a_role_that_was_closed_with_sql_keeps_its_sessions_until_its_deletion_and_stays_closed(world):
    sessions = world.sessions("leaver")
    world.query("ALTER ROLE leaver NOLOGIN")
    world.follow()
    assert are_open(sessions) == [True, True]
    world.follow(declared())
    assert are_open(sessions) == [False, False]
    world.follow(declared(leaver=LEAVER))
    assert "not permitted to log in" in world.lets_in("leaver", "leaver", "shop")


def test_an_administrator_can_take_over_a_deleted_role(world):
    world.follow(declared())
    world.query("ALTER ROLE leaver LOGIN PASSWORD 'leaver'")
    sessions = world.sessions("leaver", "postgres")
    world.follow()
    assert (world.logs_in("leaver"), are_open(sessions), world.databases.problems) == (True, [True, True], ())


def test_a_role_that_an_earlier_release_deleted_is_only_reported(world):
    sessions = world.sessions("leaver", "postgres")
    world.query("DELETE FROM kube_flask.applied WHERE kind = 'declared'", "repmgr")
    world.follow(declared())
    assert (world.logs_in("leaver"), are_open(sessions)) == (True, [True, True])
    [report] = world.databases.problems
    world.query(report.partition("run as postgres: ")[2])
    world.follow()
    assert (world.logs_in("leaver"), are_open(sessions), world.databases.problems) == (False, [False] * 2, ())
    world.follow(declared(leaver=LEAVER))
    assert world.logs_in("leaver")


def test_the_owner_of_a_deleted_database_keeps_its_login_until_an_entry_of_its_own_is_deleted(world):
    sessions = world.sessions("shop")
    world.follow(Declared({}, {}, {}))
    assert (world.logs_in("shop"), are_open(sessions), world.databases.problems) == (True, [True, True], ())
    assert not world.logs_in("leaver")
    world.follow(Declared({}, {"shop": Role("db-shop")}, {}))
    world.follow(Declared({}, {}, {}))
    assert (world.logs_in("shop"), are_open(sessions)) == (False, [False, False])


def test_a_replaced_owner_without_an_entry_loses_its_login(world):
    world.follow(declared("other"))
    assert (world.logs_in("shop"), world.logs_in("other")) == (False, True)


def test_closing_a_created_database_ends_only_the_sessions_that_public_admitted(world):
    world.follow(declared(leaver=LEAVER, shop=replace(OWNER, attributes=("CREATEDB",))))
    world.query("CREATE DATABASE mine OWNER shop")
    owners, strangers = world.sessions("shop", "mine"), world.sessions("leaver", "mine")
    elsewhere = world.sessions("leaver")
    world.follow()
    assert (are_open(owners + elsewhere), are_open(strangers)) == ([True] * 4, [False] * 2)
    world.query("GRANT CONNECT ON DATABASE mine TO leaver")
    guests = world.sessions("leaver", "mine")
    world.query("REVOKE CONNECT ON DATABASE mine FROM leaver")
    world.follow()
    assert are_open(guests) == [True, True]
