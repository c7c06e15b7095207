"""On random schemas, PostgreSQL judges what `read` and `write` can really do.

Every row has its own number. The test notes which numbers are secret when it inserts them, and then lets each role
read and change every relation. It does not use the agent's rules.
"""

from __future__ import annotations

import itertools
import random
from contextlib import closing, suppress
from dataclasses import dataclass, replace

import psycopg2.errors
import pytest

from ha.databases.declared import Role
from ha.databases.tests.test_access import declared, grant_as_release_0_14, shop, world

__all__ = ["shop", "world"]
pytestmark = pytest.mark.full

SETUP = """
DROP SCHEMA old CASCADE; CREATE ROLE ci IN ROLE shop, pg_read_all_data; CREATE ROLE vendor;
CREATE SCHEMA open AUTHORIZATION shop; CREATE SCHEMA private AUTHORIZATION shop; CREATE SCHEMA admin;
GRANT ALL ON SCHEMA open TO vendor
"""
COLUMNS = "(id int, tenant text)"
CHANGES = (
    "UPDATE {} SET id = id RETURNING id",
    "DELETE FROM {} RETURNING id",
    "INSERT INTO {} VALUES (0, 'a') RETURNING id",
)
REFUSALS = (
    *(psycopg2.errors.InsufficientPrivilege, psycopg2.errors.WrongObjectType),
    *(psycopg2.errors.ObjectNotInPrerequisiteState, psycopg2.errors.CheckViolation),
)


@dataclass
class Relation:
    """`is_due`: the declared access must cover it. `is_plain`: also any view of it."""

    name: str
    is_due: bool
    is_plain: bool
    is_table: bool = True


class Schema:
    """Creates random tables and views."""

    def __init__(self, seed, cursor):
        self.random, self.run = random.Random(seed), cursor.execute
        self.numbers, self.has_exclusions = itertools.count(1), seed % 2 == 0
        self.relations, self.private_tables = [], []
        self.secret, self.of_members = set(), set()

    def name(self):
        schema = self.random.choice(["open"] * 6 + ["private", "admin"])
        name = f"{schema}.r{next(self.numbers)}"
        if self.has_exclusions and self.random.random() < 0.08:
            self.private_tables.append(name)
        return name

    def is_private(self, name):
        return name in self.private_tables or (self.has_exclusions and name.startswith("private."))

    def add_tables(self):
        """Add a table, alone or with two levels of partitions or children. One of them may have a policy."""
        owner = self.random.choice(["shop"] * 4 + ["ci", "vendor", "postgres"])
        shape = self.random.choice(["alone", "partitions", "children"])
        names = [self.name() for _ in range(1 if shape == "alone" else 3)]
        for parent, name in zip([None, *names], names, strict=False):
            of_parent = (
                f"PARTITION OF {parent} DEFAULT" if shape == "partitions" else f"() INHERITS ({parent})"
            )
            by = "PARTITION BY LIST (tenant)" if shape == "partitions" and name != names[-1] else ""
            self.run(f"CREATE TABLE {name} {of_parent if parent else COLUMNS} {by}")
            self.run(f"ALTER TABLE {name} OWNER TO {owner}")
        # The rows are in the last table, and so can be seen through all of them.
        a, b = next(self.numbers), next(self.numbers)
        self.run(f"INSERT INTO {names[-1]} VALUES ({a}, 'a'), ({b}, 'b')")
        is_shared = owner in ("shop", "ci") or self.random.random() < 0.5
        if is_shared and owner not in ("shop", "ci"):
            self.run(f"GRANT SELECT ON {', '.join(names)} TO shop")
        secured = self.random.choice(names) if self.random.random() < 0.4 else None
        if secured:
            self.secure(secured)
            self.secret.add(b)
        if is_private := any(map(self.is_private, names)):
            self.secret |= {a, b}
        if owner == "ci":
            self.of_members |= {a, b}
        for name in names:
            is_due = (
                is_shared and not is_private and secured in (None, name) and not name.startswith("admin.")
            )
            self.relations.append(Relation(name, is_due, is_due and not secured, owner in ("shop", "ci")))

    def secure(self, table):
        self.run(
            f"ALTER TABLE {table} ENABLE ROW LEVEL SECURITY; CREATE POLICY a ON {table} USING (tenant = 'a')"
        )
        if self.random.random() < 0.6:
            self.run(f"ALTER TABLE {table} FORCE ROW LEVEL SECURITY")
        if self.random.random() < 0.4:
            self.run(f"CREATE POLICY everything ON {table} TO shop USING (true)")

    def add_view(self):
        name, owner = self.name(), self.random.choice(["shop"] * 3 + ["ci", "postgres"])
        sources = self.random.sample(self.relations, self.random.choice([1, 1, 2]))
        kind = self.random.choice(
            ["VIEW {}", "VIEW {}", "VIEW {} WITH (security_invoker)", "MATERIALIZED VIEW {}"]
        )
        query = " UNION ALL ".join(f"TABLE {one.name}" for one in sources)
        no_data = "WITH NO DATA" if kind.startswith("MATERIALIZED") else ""
        self.run(f"CREATE {kind.format(name)} AS {query} {no_data}; ALTER TABLE {name} OWNER TO {owner}")
        if no_data:
            try:
                self.run(f"REFRESH MATERIALIZED VIEW {name}")
            except psycopg2.errors.InsufficientPrivilege:
                self.run(f"DROP MATERIALIZED VIEW {name}")
                return
        if owner == "postgres" and self.random.random() < 0.5:
            self.run(f"GRANT SELECT ON {name} TO shop")
        is_due = owner == "ci" or (owner == "shop" and self.owner_reads(name))
        is_due &= all(one.is_plain for one in sources) and not (
            self.is_private(name) or name.startswith("admin.")
        )
        self.relations.append(Relation(name, is_due, is_due, is_table=False))

    def owner_reads(self, name):
        return self.rows("shop", f"SELECT id FROM {name}") is not None

    def rows(self, role, statement):
        """Return the numbers that a statement returns to a role, or None if it is refused. It is rolled back."""
        try:
            with suppress(*REFUSALS):
                self.run(f"BEGIN; SET LOCAL ROLE {role}; {statement}")
                return {number for (number,) in self.run.__self__.fetchall()}
            return None
        finally:
            self.run("ROLLBACK")

    def settings(self):
        private_schemas = ("private",) if self.has_exclusions else ()
        found = declared("read", private_schemas=private_schemas, private_tables=tuple(self.private_tables))
        return replace(
            found, roles={**found.roles, "etl": Role(databases=("shop",), access={"shop": "write"})}
        )

    def judge(self):
        reads = {one.name: f"SELECT id FROM {one.name}" for one in self.relations}
        of_owner = set().union(*(self.rows("shop", read) or () for read in reads.values()))
        visible = (of_owner | self.of_members) - self.secret
        for one in self.relations:
            for role in ("report", "etl"):
                seen = self.rows(role, reads[one.name])
                assert (seen or set()) <= visible, f"{role} reads too much in {one.name}"
                assert seen or not one.is_due, f"{role} cannot read {one.name}"
                assert seen is None or not self.is_private(one.name), f"{role} reads the private {one.name}"
            for change in (change.format(one.name) for change in CHANGES):
                assert self.rows("report", change) is None, f"report can run {change}"
                changed = self.rows("etl", change)
                assert (changed or set()) <= visible | {0}, f"etl reaches too much with {change}"
                assert changed or not (one.is_due and one.is_table), f"etl cannot run {change}"


@pytest.mark.parametrize("seed", range(12))
def test_each_role_can_do_what_is_declared_and_no_more(shop, seed):
    with closing(shop.postgres.connect("shop")) as session, session.cursor() as cursor:
        cursor.execute(SETUP)
        schema = Schema(seed, cursor)
        for batch in range(2):
            for _ in range(6):
                schema.add_tables()
            for _ in range(12):
                schema.add_view()
            if batch == 0 and seed % 3 == 0:
                grant_as_release_0_14(shop, "read")
            shop.follow(schema.settings())
            schema.judge()
