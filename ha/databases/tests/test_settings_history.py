"""An installation's rights depend on its settings, and not on their history. PostgreSQL judges the rights.

One server follows a random sequence of settings files, while an administrator grants rights by SQL and lends the
databases to another owner. After each file, a second server is installed from that file alone. It then gets the same
manual grants, and the roles and databases whose entries were deleted, without any right: the agent never drops those.
"""

from __future__ import annotations

import json
import random
from contextlib import closing
from itertools import pairwise

import pytest

from ha.databases import deleted_entries, pending_statements, role_attributes
from ha.databases.declared import Declared
from ha.databases.tests.settings_sequences import (
    GROUPS,
    LIMIT,
    ROLES,
    SETTINGS,
    places,
    sequence,
)
from ha.databases.tests.test_create_and_alter import World
from ha.databases.tests.test_role_attributes import CLEAN
from ha.tests.image_postgres import image_postgres
from ha.tests.local_postgres import rows
from kube_flask.synth.constructs.role_secrets import databases_json

pytestmark = pytest.mark.full

QUICK, STEPS = (31, 29, 36), 12
RESTRICTIONS = {"private_schemas", "private_tables", "owner"}
"""Removing one of these settings is meant to give a right. So is removing `login` or `connections`."""
OF_LOGIN = {"LOGIN", "SESSIONS"}
NAMES = f"unnest(ARRAY{[*ROLES, 'stock']}) name JOIN pg_roles r ON rolname = name"
OWNERS = "SELECT datname, datdba::regrole::text FROM pg_database WHERE oid >= 16384 AND datname <> 'repmgr'"
OF_CLUSTER = f"""
SELECT name, what, object FROM {NAMES}, LATERAL (
    SELECT what, '' FROM (VALUES ('LOGIN', rolcanlogin), ('CREATEDB', rolcreatedb), ('CREATEROLE', rolcreaterole),
        ('REPLICATION', rolreplication), ('SUPERUSER', rolsuper), ('BYPASSRLS', rolbypassrls),
        ('SESSIONS', rolconnlimit NOT BETWEEN 0 AND {LIMIT})) attributes (what, has) WHERE has
    UNION ALL SELECT 'SET', unnest(setconfig) FROM pg_db_role_setting WHERE setrole = r.oid
    UNION ALL SELECT what, g.rolname FROM pg_roles g, unnest('{{MEMBER,MEMBER WITH ADMIN OPTION}}'::text[]) what
        WHERE g.oid <> r.oid AND pg_has_role(r.oid, g.oid, what)
    UNION ALL SELECT what, datname FROM pg_database d, unnest('{{CONNECT,CREATE,TEMP}}'::text[]) what
        WHERE has_database_privilege(r.oid, d.oid, what)
) rights (what, object)
"""
OF_TABLES = f"""
SELECT name, what, current_database() || '.' || c.oid::regclass
FROM {NAMES}, pg_class c, unnest('{{SELECT,INSERT,UPDATE,DELETE,TRUNCATE,REFERENCES,TRIGGER}}'::text[]) what
WHERE c.oid >= 16384 AND relkind = 'r' AND has_schema_privilege(r.oid, relnamespace, 'USAGE')
    AND has_table_privilege(r.oid, c.oid, what)
"""
TABLES = "CREATE SCHEMA IF NOT EXISTS audit; ALTER SCHEMA audit OWNER TO {0}; " + "; ".join(
    f"CREATE TABLE IF NOT EXISTS {name} (); ALTER TABLE {name} OWNER TO {{0}}"
    for name in ("public.orders", "public.pay", "audit.log")
)
GRANTS = {
    "CONNECT": "GRANT CONNECT ON DATABASE {1} TO {0}",
    "MEMBER": "GRANT {1} TO {0}",
    **{one: f"ALTER ROLE {{0}} {one}" for one in ("CREATEDB", "CREATEROLE", "REPLICATION")},
}


class Installation(World):
    """A server and its agent, with an application whose tables belong to the owner of their database."""

    def __init__(self, postgres):
        super().__init__(postgres)
        self.session = postgres.connect()
        for (statement,) in self.query(CLEAN):
            self.query(statement)
        self.query("CREATE DATABASE repmgr")
        self.query("CREATE ROLE migrator")
        self.owners = {}

    def close(self):
        self.databases.close()
        self.session.close()

    def query(self, statement, dbname="postgres"):
        return rows(self.session, statement) if dbname == "postgres" else super().query(statement, dbname)

    def apply(self, declared):
        self.settle(declared)
        if lent := [database for database, owner in self.query(OWNERS) if owner == "migrator"]:
            for database in lent:
                self.query(f"ALTER DATABASE {database} OWNER TO {self.owners[database]}")
            self.settle(declared)
        self.migrate()
        self.settle(declared)

    def settle(self, declared):
        for _ in range(5):
            self.databases._failed, self.databases._watch._due_at = {}, 0
            self.follow(declared)
            if self.databases._settled and not self.databases._watch.stale:
                return
        pytest.fail(f"the agent does not finish: {self.databases.problems}")

    def migrate(self):
        owners = dict(self.query(OWNERS))
        for database, owner in owners.items() - self.owners.items():
            self.query(TABLES.format(owner), database)
        self.owners = owners

    def rights(self):
        """Return each role's rights as (role, what, object)."""
        of_tables = (one for database in self.owners for one in self.query(OF_TABLES, database))
        return {*self.query(OF_CLUSTER), *of_tables}

    def grant(self, manual):
        for role, what, target in manual:
            self.query(GRANTS[what].format(role, target))

    def add_deleted(self, other):
        """Create the roles and databases that only the other installation has."""
        query = f"SELECT name FROM {NAMES}"
        deleted = other.owners.keys() - self.owners.keys()
        for (role,) in set(other.query(query)) - set(self.query(query)):
            self.query(f"CREATE ROLE {role} {'LOGIN' * (role in map(other.owners.get, deleted))}")
        for database in deleted:
            self.query(f"CREATE DATABASE {database} OWNER {other.owners[database]}")
            self.query(f"REVOKE CONNECT ON DATABASE {database} FROM PUBLIC")
        self.migrate()


@pytest.fixture
def servers():
    with image_postgres() as one, image_postgres() as other:
        for server in (one, other):
            # A sequence has hundreds of logins, which would take most of its time.
            server.query(f"SET scram_iterations = 1; ALTER ROLE postgres PASSWORD '{server.password}'")
        yield one, other


def with_groups(role, rights):
    return {role} | {group for one, what, group in rights if (one, what) == (role, "MEMBER")}


def compare(rights, of_new, declared):
    """The rights are those of a new installation. A deleted role keeps its connection limit, and may lack its login."""
    assert rights - of_new == set(), "more than in a new installation"
    less = {one for one in of_new - rights if one[0] in declared.roles or one[1] not in OF_LOGIN}
    assert less == set(), "less than in a new installation"


def check_removal(step, previous, before, after, declared):
    if RESTRICTIONS.intersection(step.removed[2:3]):
        return
    assert {one for one in after - before if one[1] not in OF_LOGIN} == set(), "a removal added rights"
    old, new = previous.file["roles"], step.file["roles"]
    changed = {name for name in old if old[name] != new.get(name)}
    changed |= {role for role, _, _ in before} - declared.roles.keys()
    lost = {one for one in before - after if not with_groups(one[0], before) & changed}
    assert lost == set(), "a removal took rights from a role that it did not concern"


def check_other_owner(installation, declared):
    """Give the databases to an undeclared role, until the agent has seen the next file.

    That role joins the former owners, because `access` gives no more than a database's owner has.
    """
    for database, owner in installation.owners.items():
        installation.query(f"GRANT {owner} TO migrator; ALTER DATABASE {database} OWNER TO migrator")
    before = installation.rights()
    installation.settle(declared)
    assert before - installation.rights() == set(), "the agent revoked rights although no setting changed"


def manual_grant(chance, installation, rights):
    """Return a right that a role lacks, and that the settings can also give."""
    targets = {"CONNECT": sorted(installation.owners), "MEMBER": GROUPS[len(ROLES) :]}
    roles = sorted({role for role, _, _ in rights})
    every = [(role, what, one) for role in roles for what in GRANTS for one in targets.get(what, [""])]
    return chance.choice([one for one in every if one not in rights])


def check_sequence(servers, seed):
    chance, manual, previous, before = random.Random(seed), set(), None, set()
    with closing(Installation(servers[0])) as old:
        for step in sequence(seed, STEPS):
            print(f"removed {step.removed}" if step.removed else "changed", step.file, "by SQL:", manual)
            declared = Declared.parse({"databases.json": json.dumps(databases_json(step.settings))})
            old.apply(declared)
            # PostgreSQL merges a role's CONNECT into its ownership of the database.
            manual -= {(owner, "CONNECT", database) for database, owner in old.owners.items()}
            rights = old.rights()
            assert manual - rights == set(), "the agent revoked an administrator's grants"
            if step.removed:
                check_removal(step, previous, before, rights, declared)
            with closing(Installation(servers[1])) as new:
                new.apply(declared)
                new.add_deleted(old)
                new.grant(manual)
                compare(rights, new.rights(), declared)
            if chance.random() < 0.5:
                manual.add(manual_grant(chance, old, rights))
                old.grant(manual)
            previous, before = step, old.rights()
            if chance.random() < 0.25:
                check_other_owner(old, declared)


def check_quick_sequences(servers):
    for seed in QUICK:
        check_sequence(servers, seed)


@pytest.fixture(autouse=True)
def no_collations(monkeypatch):
    monkeypatch.setattr(pending_statements, "IMPORT", "SELECT")


@pytest.mark.privileges
def test_the_rights_are_those_of_a_new_installation(servers):
    check_quick_sequences(servers)


@pytest.mark.parametrize("seed", range(100, 120))
def test_more_sequences(servers, seed):
    check_sequence(servers, seed)


FAULTS = {
    "a deleted role keeps its login": (deleted_entries, "no_login", lambda *_: ()),
    "a deleted role keeps its groups": (deleted_entries, "memberships", lambda *_: ()),
    "a deleted role keeps its attributes": (deleted_entries, "withdrawals", lambda *_: ()),
    "another owner ends the access": (role_attributes, "_has_access", lambda *_: False),
}
"""The faults of earlier releases."""


@pytest.mark.parametrize("fault", FAULTS)
def test_the_quick_sequences_find_a_known_fault(servers, monkeypatch, fault):
    monkeypatch.setattr(*FAULTS[fault])
    with pytest.raises(AssertionError, match=r"added rights|more than in a new|no setting changed"):
        check_quick_sequences(servers)


@pytest.mark.privileges
def test_the_quick_sequences_take_every_setting_away():
    taken = set()
    for seed in QUICK:
        files = [set(places(step.file)) for step in sequence(seed, STEPS)]
        for before, after in pairwise(files):
            taken |= {(path[0], path[2]) for path in before - after if len(path) == 3}
    assert set(SETTINGS) - taken == set(), "choose other seeds, or add a valid value to WORDS"
