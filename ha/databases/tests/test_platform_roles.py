"""Which statements restore the privileges and defaults of the platform's roles."""

from __future__ import annotations

import json
from dataclasses import replace

import pytest

from ha.databases.platform_passwords import ROLES
from ha.databases.platform_roles import GROUPS, Dumps, RoleFacts, due, wanted
from ha.postgres.sessions.platform_sessions import NO_TIMEOUTS

RIGHT = RoleFacts(
    {(role, ""): [f"{name}={value}" for name, value in wanted(role).items()] for role in ROLES},
    {"repmgr": (True, -1, True), "postgres": (True, -1, True)},
    GROUPS,
    agent=True,
)


def changed(role: str, *values: str, database: str = "") -> RoleFacts:
    """Return a catalog state that needs no repair, except that these values are set in one role's defaults."""
    names = tuple(value.split("=")[0] for value in values)
    kept = [value for value in RIGHT.defaults.get((role, database), ()) if not value.startswith(names)]
    return replace(RIGHT, defaults={**RIGHT.defaults, (role, database): [*kept, *values]})


def database(name: str, *facts: object) -> RoleFacts:
    return replace(RIGHT, databases={**RIGHT.databases, name: facts})  # type: ignore[dict-item]


@pytest.mark.parametrize(
    ("facts", "statements"),
    [
        (RIGHT, []),
        (changed("postgres", "statement_timeout=30s"), ["ALTER ROLE postgres SET statement_timeout = '0'"]),
        (changed("monitor", "search_path=app"), ["ALTER ROLE monitor SET search_path = pg_catalog, pg_temp"]),
        (changed("repmgr", "event_triggers=on"), ["ALTER ROLE repmgr SET event_triggers = 'off'"]),
        # People use `postgres` too, so the agent leaves these settings alone.
        (changed("postgres", "search_path=app", "event_triggers=on", "work_mem=64MB"), []),
        (
            changed("monitor", "lock_timeout=1s", "work_mem=1MB", database='a "b"'),
            ['ALTER ROLE monitor IN DATABASE "a ""b""" RESET lock_timeout'],
        ),
        (replace(RIGHT, agent=False), ['ALTER ROLE "kube_flask.agent" SUPERUSER LOGIN']),
        (replace(RIGHT, groups=GROUPS[1:]), ["GRANT pg_monitor TO monitor WITH INHERIT TRUE"]),
        (
            database("postgres", True, -1, False),
            ["GRANT CONNECT ON DATABASE postgres TO monitor, pg_monitor"],
        ),
        (database("repmgr", True, 5, True), ["ALTER DATABASE repmgr CONNECTION LIMIT -1"]),
        (database("repmgr", False, -1, True), ["ALTER DATABASE repmgr ALLOW_CONNECTIONS true"]),
        # The database `postgres` belongs to the users, who may block connections to it.
        (database("postgres", False, 5, True), []),
    ],
)
def test_only_what_is_missing_is_restored(facts: RoleFacts, statements: list[str]) -> None:
    assert list(due(facts)) == statements


def test_an_exporter_gets_only_the_defaults_that_it_lacks() -> None:
    own = {("exporter", ""): ["statement_timeout=3s"], ("exporter", "shop"): ["lock_timeout=1s"]}
    statements = list(due(replace(RIGHT, defaults={**RIGHT.defaults, **own}, watchers=["exporter"])))
    assert "ALTER ROLE \"exporter\" SET default_transaction_isolation = 'read committed'" in statements
    assert len(statements) == len(NO_TIMEOUTS) - 1
    assert not any("statement_timeout" in each or "DATABASE" in each for each in statements)


def test_a_new_server_lacks_everything() -> None:
    told = {
        "defaults": [],
        "databases": {"repmgr": [True, -1, False]},
        "groups": [],
        "agent": None,
        "watchers": [],
    }
    statements = list(due(RoleFacts.read(json.dumps(told))))
    defaults = sum(len(wanted(role)) for role in ROLES)
    assert len(statements) == len(set(statements)) == defaults + len(GROUPS) + 2


OURS = dict.fromkeys(ROLES, "ours")


@pytest.mark.parametrize(
    ("looks", "brought"),
    [
        ([{"shop": "by hand"}], set()),
        ([{"repmgr": "theirs", "shop": "theirs"}], {"shop"}),
        # The check ran when half of the dump was loaded.
        ([{"app": "theirs"}, {"app": "theirs", "postgres": "theirs"}], {"app"}),
        ([{"postgres": "theirs"}, {"shop": "theirs"}], {"shop"}),
        # The password was changed long before the dump.
        ([{"shop": "by hand"}, {"shop": "by hand"}, {"shop": "by hand", "postgres": "theirs"}], set()),
    ],
)
def test_a_dump_is_distinguished_from_a_manual_change(looks: list[dict[str, str]], brought: set[str]) -> None:
    dumps, found = Dumps(), set[str]()
    known = OURS | {"app": "a", "shop": "s"}
    for changes in ({}, {}, *looks, looks[-1]):
        new = dumps.changed_roles(known | changes)
        assert not new & found, "it is told once"
        found |= new
        dumps.leave(known | changes | OURS)
    assert found == brought


def test_the_first_check_never_reports_a_dump() -> None:
    assert Dumps().changed_roles(OURS | {"shop": "s"}) == set()
