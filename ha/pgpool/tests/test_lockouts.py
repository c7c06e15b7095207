"""Whatever stops a direct login stops a new client of a real pgpool and PgBouncer within 5 s."""

import itertools
import time
from contextlib import ExitStack, closing
from types import SimpleNamespace

import psycopg2
import pytest

from ha.module.tests.conftest import servers, shop  # noqa: F401
from ha.pgpool import recycling
from ha.pgpool.login_rules import MARGIN_S
from ha.pgpool.pgbouncer_control import Upstream
from ha.pgpool.pgbouncer_process import Redirects
from ha.pgpool.recycling import Recycler
from ha.pgpool.tests.local_pgpool import HERE, local_pgpool
from ha.pgpool.tests.test_budget_with_pgbouncer import pooler_for
from ha.tests.local_postgres import rows
from ha.tests.waiting import until

pytestmark = pytest.mark.full
WITHIN_S, REPEATS = 5, 4
NUMBERS = itertools.count()
ROLE, DATABASE = "ALTER ROLE {0} ", "ALTER DATABASE {0} "
GROUP_ONLY = "hba: host all +{0}_group all scram-sha-256\nhost all {0} all reject"
JOIN, LEAVE = "GRANT {0}_group TO {0}", "REVOKE {0}_group FROM {0}"
TRIGGER = """
CREATE TABLE banned (name name);
CREATE FUNCTION refuse() RETURNS event_trigger LANGUAGE plpgsql SECURITY DEFINER
AS 'BEGIN ASSERT session_user NOT IN (TABLE banned); END';
CREATE EVENT TRIGGER refuse ON login EXECUTE FUNCTION refuse()
"""
# The preparation, the lockout, and its reversal. The role has CONNECT only through its group.
OF_THE_ROLE = {
    "NOLOGIN": ("", ROLE + "NOLOGIN", ROLE + "LOGIN"),
    "VALID UNTIL": ("", ROLE + "VALID UNTIL '2020-01-01'", ROLE + "VALID UNTIL 'infinity'"),
    "another password": ("", ROLE + "PASSWORD 'other'", ROLE + "PASSWORD 'secret'"),
    "no password": ("", ROLE + "PASSWORD NULL", ROLE + "PASSWORD 'secret'"),
}
LOCKOUTS = OF_THE_ROLE | {
    "dropped role": ("", "DROP ROLE {0}", "CREATE ROLE {0} LOGIN PASSWORD 'secret' IN ROLE {0}_group"),
    "renamed role": ("", ROLE + "RENAME TO {0}_old", "ALTER ROLE {0}_old RENAME TO {0}"),
    "role's limit": ("", ROLE + "CONNECTION LIMIT 0", ROLE + "CONNECTION LIMIT -1"),
    "role's setting": ("", ROLE + "SET session_preload_libraries = absent", ROLE + "RESET ALL"),
    "database's limit": ("", DATABASE + "CONNECTION LIMIT 0", DATABASE + "CONNECTION LIMIT -1"),
    "closed database": ("", DATABASE + "ALLOW_CONNECTIONS false", DATABASE + "ALLOW_CONNECTIONS true"),
    "CONNECT": ("", "REVOKE ALL ON DATABASE {0} FROM {0}_group", "GRANT ALL ON DATABASE {0} TO {0}_group"),
    "lost group": ("", LEAVE, JOIN),
    "no inheritance": ("", JOIN + " WITH INHERIT false", JOIN + " WITH INHERIT true"),
    "pg_hba": ("", "hba: host all {0} all reject", "hba: "),
    "lost group of pg_hba": (f"GRANT ALL ON DATABASE {{0}} TO {{0}}\0{GROUP_ONLY}", LEAVE, JOIN),
    "renamed group of pg_hba": (GROUP_ONLY, "ALTER ROLE {0}_group RENAME TO {0}_old", None),
    "login trigger": (
        "inside: " + TRIGGER,
        "inside: INSERT INTO banned VALUES ('{0}')",
        "inside: TRUNCATE banned",
    ),
}


class Installation:
    """A new role with a database of the same name, behind both poolers. The recycler runs only in `within`."""

    def __init__(self, server, stack, monkeypatch):
        self.server, self.name = server, f"locked{next(NUMBERS)}"
        self._hba = server.folder / "data/pg_hba.conf"
        self._rules = self._hba.read_text()
        self.change(
            "CREATE ROLE {0}_group; CREATE ROLE {0} LOGIN PASSWORD 'secret' IN ROLE {0}_group\0CREATE DATABASE {0}\0"
            "REVOKE ALL ON DATABASE {0} FROM PUBLIC; GRANT CONNECT ON DATABASE {0} TO {0}_group"
        )
        self.pooler = pooler = stack.enter_context(pooler_for(server, monkeypatch))
        pgpool = local_pgpool(pooler._settings, pooler._run, server.port, {self.name: "secret"})
        port, read_port = stack.enter_context(pgpool)
        self.routes = {
            "direct": {"port": server.port},
            "pgpool": {"port": port},
            "read port": {"port": read_port},
            "split": {"port": port, "application_name": "read-write-split"},
            "PgBouncer": {"port": pooler._pooled.port},
        }
        upstream = Upstream("postgres-0", HERE, 1)
        pooled = SimpleNamespace(
            upstream=upstream, is_held=False, pgbouncer=pooler, reconnect=pooler.reconnect
        )
        self._recycler = Recycler(None, pooled, dict)
        login = {
            "host": HERE,
            "port": server.port,
            "user": "monitor",
            "password": "secret",
            "dbname": "repmgr",
        }
        self._recycler._dsn = lambda _: login
        stack.callback(self._recycler._session.close)

    def change(self, steps):
        """Run the steps, which NUL separates: rules for pg_hba.conf, SQL inside the database, or other SQL."""
        for step in filter(None, steps.format(self.name).split("\0")):
            if step.startswith("hba: "):
                self._hba.write_text(f"{step.removeprefix('hba: ')}\n{self._rules}")
                self.reload()
            else:
                inside = step.startswith("inside: ")
                self.server.query(step.removeprefix("inside: "), self.name if inside else "postgres")

    def reload(self):
        before = self.server.query("SELECT pg_conf_load_time()")
        self.server.query("SELECT pg_reload_conf()")
        until(lambda: self.server.query("SELECT pg_conf_load_time()") != before)

    def log_in(self, route):
        login = {"user": self.name, "dbname": self.name, "password": "secret", "channel_binding": "disable"}
        session = psycopg2.connect(host=HERE, connect_timeout=10, **login, **self.routes[route])
        session.autocommit = True
        return closing(session)

    def admitting(self):
        """Return the routes on which a login succeeds."""
        found = set()
        for route in self.routes:
            try:
                with self.log_in(route) as session:
                    found.add(route)
                    rows(session, "SELECT 1")
            except psycopg2.OperationalError:
                pass
        return found

    def within(self, seconds, condition=lambda: False):
        """Run the recycler at the agent's pace until the condition holds. Return whether it did in time."""
        deadline = time.monotonic() + seconds
        while time.monotonic() < deadline:
            pause_s = self._recycler.check()
            if condition():
                return True
            time.sleep(pause_s)
        return False

    def settle(self):
        """Let the recycler apply the changes so far, so that they cannot hide a later one that it misses."""
        self.within(recycling.ACTIVITY_S + recycling.IDLE_S)
        recycler = self._recycler

        def is_current():
            [(snapshot,)] = self.server.query("SELECT pg_current_snapshot()::text")
            return recycler._snapshot.startswith(snapshot) and not recycler._changed

        assert self.within(2 * WITHIN_S, is_current)


@pytest.fixture
def one(shop, monkeypatch):  # noqa: F811
    with ExitStack() as stack:
        yield Installation(shop, stack, monkeypatch)


def check_lockout(one, preparation, lockout, reversal):
    one.change(preparation)
    one.settle()
    # Repeated, so that a connection that any child process of pgpool had cached would be used.
    for _ in range(REPEATS):
        assert one.admitting() == one.routes.keys()
    one.change(lockout)
    for _ in range(REPEATS):
        assert one.admitting() <= {"PgBouncer"}
    assert one.within(WITHIN_S, lambda: not one.admitting())
    if reversal:
        # The recycler sees nothing of the time in which the role may log in again.
        one.settle()
        one.change(reversal)
        until(lambda: one.admitting() == one.routes.keys(), WITHIN_S)
        one.change(lockout)
        assert one.within(WITHIN_S, lambda: not one.admitting())


@pytest.mark.parametrize("name", LOCKOUTS)
def test_a_lockout_stops_new_clients(one, name):
    check_lockout(one, *LOCKOUTS[name])


@pytest.mark.parametrize("name", OF_THE_ROLE)
def test_a_lockout_stops_a_moved_role_whose_password_is_in_pgbouncers_file(one, name):
    one.pooler.redirects = Redirects({one.name: None}, {one.name: "secret"})
    one.pooler.set_upstream(HERE, [])
    check_lockout(one, *LOCKOUTS[name])


def test_a_moved_role_is_refused_while_it_is_a_superuser(one):
    one.pooler.redirects = Redirects({one.name: None}, {one.name: "secret"})
    one.pooler.set_upstream(HERE, [])
    one.settle()
    assert one.admitting() == one.routes.keys()
    one.change(ROLE + "SUPERUSER")
    assert one.within(WITHIN_S, lambda: one.admitting() == {"direct"})
    one.change(ROLE + "NOSUPERUSER")
    until(lambda: one.admitting() == one.routes.keys(), WITHIN_S)


def test_a_member_of_a_superuser_role_is_admitted(one):
    one.change("ALTER ROLE {0}_group SUPERUSER")
    one.settle()
    assert one.admitting() == one.routes.keys()


@pytest.mark.parametrize("name", OF_THE_ROLE)
def test_open_sessions_go_on(one, name):
    one.settle()
    with ExitStack() as stack:
        sessions = [stack.enter_context(one.log_in(route)) for route in one.routes]
        before = [rows(session, "SELECT pg_backend_pid()") for session in sessions]
        one.change(LOCKOUTS[name][1])
        one.settle()
        assert [rows(session, "SELECT pg_backend_pid()") for session in sessions] == before


def test_a_reload_without_new_rules_and_ordinary_writes_close_no_server_connection(one):
    one.within(MARGIN_S + 1)
    one.reload()
    one.settle()
    with one.log_in("PgBouncer") as session:
        before = rows(session, "SELECT pg_backend_pid()")
        one.reload()
        one.change("inside: CREATE TABLE written AS SELECT 1\0inside: VACUUM FREEZE")
        one.settle()
        assert rows(session, "SELECT pg_backend_pid()") == before


def test_each_reload_counts_on_a_primary_that_cannot_show_the_time_of_its_rules(one):
    one.server.query("ALTER FUNCTION kube_flask.hba_modified RENAME TO absent", "repmgr")
    try:
        check_lockout(one, *LOCKOUTS["pg_hba"])
    finally:
        one.server.query("ALTER FUNCTION kube_flask.absent RENAME TO hba_modified", "repmgr")
