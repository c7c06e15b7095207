"""Each object of PostgreSQL's regression database is refused by name before the copy, or arrives equal.

MOVE_REGRESSION_DATA names the data directory of a stopped server on which `make installcheck` has run. It needs the
locale C.UTF-8, the superuser postgres, and `initdb --auth-local=trust --auth-host=md5`.
"""

import os
from dataclasses import replace
from pathlib import Path

import pytest

from ha.databases.declared import Database, Role
from ha.move.tests import servers
from ha.move.tests.servers import refusal
from ha.move.tests.test_starting_points import own_role_statements
from ha.move.traps import TRAPS

DATA = os.environ.get("MOVE_REGRESSION_DATA")
pytestmark = [pytest.mark.full, pytest.mark.skipif(not DATA, reason="MOVE_REGRESSION_DATA is not set")]

REMEDIES = {
    "superuser object": "DROP {} CASCADE",
    "ambiguous procedure": "DROP PROCEDURE {}",
    "large objects": "SELECT lo_unlink(oid) FROM pg_largeobject_metadata",
    "unlogged": "DROP TABLE {} CASCADE",
    "generated key": "DROP TABLE {} CASCADE",
    "no key": "ALTER TABLE {} REPLICA IDENTITY FULL",
    "no equality": "DROP TABLE {} CASCADE",
    "always trigger": "ALTER TABLE {}",
}
IDENTITIES = TRAPS["superuser object"].query.replace(
    "pg_describe_object(catalog, id, 0)",
    "(SELECT replace(replace(type, 'foreign-', 'foreign '), 'function', 'routine') || ' ' || identity"
    " FROM pg_identify_object(catalog, id, 0))",
)


@pytest.fixture
def source_data():
    return Path(DATA)


def test_the_regression_database_arrives_equal(move, monkeypatch):
    def sql(statement):
        return move.source.sql(statement, "regression")

    monkeypatch.setattr(servers, "WITHIN_S", 1200)
    move.config["databases"] = {"shop": "regression"}
    others = [name for (name,) in sql("SELECT rolname FROM pg_roles WHERE rolname ~ '^regress'")]
    for name in others:
        sql(f"ALTER ROLE {name} NOLOGIN NOSUPERUSER")
        move.target.sql(f"CREATE ROLE {name}", "postgres")
        move.passwords[name] = name
    roles = {**move.declared.roles, **{name: Role(databases=("shop",)) for name in others}}
    move.declared = replace(move.declared, databases={"shop": Database("shop")}, roles=roles)
    blockers = move.blockers()
    for text in ("only a superuser can create the", "large objects", "has no usable primary key"):
        assert text in blockers
    for kind, remedy in REMEDIES.items():
        for (name,) in sql(IDENTITIES if kind == "superuser object" else TRAPS[kind].query):
            # An earlier CASCADE may have dropped it. Whatever remains blocks the move below.
            refusal(lambda: sql(remedy.format(name)))  # noqa: B023
    sql(own_role_statements()[-1])
    status = move.run_until(lambda now: now["ready"] or now["blockers"] or now["restarted_because"])
    assert status["ready"], status
    assert status["tables"] > 300
    monkeypatch.setattr("ha.move.commands.fits_verifier", lambda *_: True)
    assert move.switch()["equal"]
