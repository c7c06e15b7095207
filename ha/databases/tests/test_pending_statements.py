"""Which statements follow from the settings, the catalog and what was applied last."""

from __future__ import annotations

from dataclasses import replace

import pytest

from ha.databases.declared import TODO, Database, Declared, Role
from ha.databases.pending_statements import (
    Catalog,
    Change,
    DatabaseFacts,
    Item,
    RoleFacts,
    due,
    lost,
    refused,
)
from ha.databases.scram import verifier_of
from ha.databases.tests.test_platform_passwords import CHEAP, NORMALIZED, PLAIN

SHOP = Declared(
    {"shop": Database("shop", ("pg_trgm",), "de_DE.UTF-8")},
    {"shop": Role("db-shop", databases=("shop",)), "report": Role("db-report", member_of=("pg_monitor",))},
    {},
)
PREDEFINED = {"pg_monitor": RoleFacts(1)}
NOTHING = Catalog(PREDEFINED, {})
ROLES = PREDEFINED | {"shop": RoleFacts(11, PLAIN), "report": RoleFacts(12, PLAIN)}
THERE = Catalog(ROLES, {"shop": DatabaseFacts(21, "shop", "de_DE.UTF-8")})
ATTRIBUTES = {"connections": 0, "replication": False}
APPLIED = {
    Item("role", "shop"): (11, ATTRIBUTES),
    Item("role", "report"): (12, ATTRIBUTES),
    Item("password", "shop"): (11, {"verifier": PLAIN}),
    Item("password", "report"): (12, {"verifier": PLAIN}),
    Item("member", "report", "pg_monitor"): (12, {"of": 1, "granted": True}),
    Item("database", "shop"): (21, {"owner": "shop"}),
    Item("user", "shop", "shop"): (21, {"of": 11}),
    Item("closed", "shop"): (21, {}),
    Item("extension", "shop", "pg_trgm"): (21, {}),
}
MEMBER = {"report": RoleFacts(12, PLAIN, member_of=["pg_monitor"])}
DONE = replace(THERE, roles=ROLES | MEMBER, applied=APPLIED)
PASSWORDS = {"shop": "plain", "report": "plain"}


def said(steps: list[Change]) -> list[str]:
    """Return the pending statements as plain SQL."""
    return [
        statement.text.format(*statement.names, *statement.texts)
        for step in steps
        for statement in step.statements
    ]


def changed(declared: Declared = SHOP, **roles: Role) -> Declared:
    return replace(declared, roles={**declared.roles, **roles})


def test_nothing_is_due_when_all_is_applied() -> None:
    assert due(SHOP, PASSWORDS, DONE) == []
    assert due(SHOP, {}, DONE) == []


def test_new_objects_are_created_in_dependency_order() -> None:
    assert said(due(SHOP, PASSWORDS, NOTHING)) == ["CREATE ROLE shop LOGIN", "CREATE ROLE report LOGIN"]
    roles = Catalog({name: replace(one, verifier=None) for name, one in ROLES.items()}, {})
    steps = due(SHOP, PASSWORDS, roles)
    assert [step.item.name for step in steps if step.password] == ["shop", "report"]
    assert said(steps) == [
        "GRANT pg_monitor TO report",
        "CREATE DATABASE shop OWNER shop TEMPLATE template0 LOCALE_PROVIDER libc LOCALE de_DE.UTF-8"
        " ALLOW_CONNECTIONS false CONNECTION LIMIT 0",
        "REVOKE CONNECT ON DATABASE shop FROM PUBLIC",
        "ALTER DATABASE shop ALLOW_CONNECTIONS true CONNECTION LIMIT -1",
        "SELECT pg_import_system_collations('pg_catalog')",
    ]
    assert said(due(SHOP, PASSWORDS, THERE)) == [
        "GRANT pg_monitor TO report",
        "GRANT CONNECT ON DATABASE shop TO shop",
        "REVOKE CONNECT ON DATABASE shop FROM PUBLIC",
        "CREATE EXTENSION IF NOT EXISTS pg_trgm CASCADE",
    ]


REPORT, OWN = SHOP.roles["report"], SHOP.databases["shop"]


@pytest.mark.parametrize(
    ("declared", "statements"),
    [
        (changed(report=replace(REPORT, connections=5)), ["ALTER ROLE report CONNECTION LIMIT 5"]),
        (changed(report=replace(REPORT, replication=True)), ["ALTER ROLE report REPLICATION"]),
        (changed(report=replace(REPORT, member_of=())), ["REVOKE pg_monitor FROM report"]),
        (changed(report=replace(REPORT, member_of=("pg_monitor", "shop"))), ["GRANT shop TO report"]),
        (changed(report=replace(REPORT, databases=("shop",))), ["GRANT CONNECT ON DATABASE shop TO report"]),
        (
            replace(SHOP, databases={"shop": replace(OWN, owner="report")}),
            ["ALTER DATABASE shop OWNER TO report", "GRANT CONNECT ON DATABASE shop TO shop"],
        ),
        (
            replace(SHOP, databases={"shop": replace(OWN, extensions=("pg_trgm", "ltree"))}),
            ["CREATE EXTENSION IF NOT EXISTS ltree CASCADE"],
        ),
        (replace(SHOP, databases={"shop": replace(OWN, extensions=())}), []),
        (Declared({}, {}, {}), []),
    ],
    ids=[
        "limit",
        "replication",
        "leaves",
        "joins",
        "user",
        "owner",
        "extension",
        "fewer",
        "nothing declared",
    ],
)
def test_only_what_has_changed_in_the_settings_is_altered(declared: Declared, statements: list[str]) -> None:
    assert said(due(declared, PASSWORDS, DONE)) == statements


def test_manual_changes_stay() -> None:
    by_hand = replace(
        DONE,
        roles=ROLES | {"report": RoleFacts(12, NORMALIZED, can_login=False)},
        databases={"shop": DatabaseFacts(21, "report", "de_DE.UTF-8")},
    )
    assert due(SHOP, PASSWORDS, by_hand) == []


def test_a_manually_granted_membership_is_not_revoked() -> None:
    roles = ROLES | MEMBER
    steps = [step for step in due(SHOP, {}, replace(THERE, roles=roles)) if step.item.kind == "member"]
    assert [(step.said, step.statements) for step in steps] == [({"of": 1, "granted": False}, ())]
    noted = APPLIED | {steps[0].item: (12, steps[0].said)}
    left = due(changed(report=replace(REPORT, member_of=())), {}, replace(DONE, roles=roles, applied=noted))
    assert [(step.said, step.statements) for step in left] == [(None, ())]


@pytest.mark.parametrize(
    ("password", "verifier", "noted", "given"),
    [
        ("plain", PLAIN, None, False),
        ("plain", None, None, True),
        ("plain", CHEAP, None, True),
        ("plain", CHEAP, PLAIN, True),
        ("plain", NORMALIZED, PLAIN, None),
        ("plain", verifier_of("by hand", b"salt", 1), PLAIN, None),
        ("new", PLAIN, PLAIN, True),
        ("", PLAIN, PLAIN, None),
    ],
    ids=[
        "matching verifier",
        "no password yet",
        "too few iterations",
        "rewritten after a rollback",
        "changed by a person",
        "changed by a person, with few iterations",
        "changed Secret",
        "password not read yet",
    ],
)
def test_a_changed_secret_is_followed_and_nothing_else_sets_a_password(
    password: str, verifier: str | None, noted: str | None, given: bool | None
) -> None:
    item = Item("password", "shop")
    applied = {each: note for each, note in APPLIED.items() if each != item}
    applied |= {item: (11, {"verifier": noted})} if noted else {}
    seen = replace(DONE, roles=ROLES | {"shop": RoleFacts(11, verifier)}, applied=applied)
    steps = due(SHOP, {"shop": password}, seen)
    assert [bool(step.password) for step in steps] == ([] if given is None else [given])


@pytest.mark.parametrize("there", [{}, {"shop": DatabaseFacts(99, "postgres", "de_DE.UTF-8")}])
def test_objects_that_are_being_restored_are_skipped(there: dict[str, DatabaseFacts]) -> None:
    seen = replace(DONE, databases=there)
    assert lost(seen) == {Item("database", "shop")}
    assert due(SHOP, PASSWORDS, seen, lost(seen)) == []
    after = said(due(SHOP, PASSWORDS, seen))
    assert after[0].startswith("ALTER DATABASE shop OWNER TO shop" if there else "CREATE DATABASE shop")


def test_an_older_releases_todo_database_is_left_unchanged() -> None:
    databases = {"todo": DatabaseFacts(20, "someone", "C.UTF-8")}
    seen = Catalog({"todo": RoleFacts(10, PLAIN), "someone": RoleFacts(9)}, databases)
    assert said(due(TODO, {"todo": "plain"}, seen)) == ["GRANT CONNECT ON DATABASE todo TO todo"]
    assert due(Declared({}, {}, {}), {"todo": "plain"}, seen) == []
    first = said(due(TODO, {"todo": "plain"}, Catalog({"todo": RoleFacts(10, PLAIN)}, {})))
    assert "LOCALE_PROVIDER builtin BUILTIN_LOCALE 'C.UTF-8'" in first[0]
    assert first[1] == "REVOKE CONNECT ON DATABASE todo FROM PUBLIC"


@pytest.mark.parametrize(
    ("locale", "has", "refusals"),
    [("", "C.UTF-8", 0), ("de_DE.utf8", "de_DE.UTF-8", 0), ("de_DE.UTF-8", "en_US.UTF-8", 1)],
)
def test_another_locale_is_refused(locale: str, has: str, refusals: int) -> None:
    declared = replace(SHOP, databases={"shop": Database("shop", locale=locale)})
    lines = refused(declared, replace(DONE, databases={"shop": DatabaseFacts(21, "shop", has)}))
    assert len(lines) == refusals


@pytest.mark.parametrize(
    ("twin_of", "member_of", "before", "statements"),
    [
        ("shop", [], None, []),
        ("shop", ["shop"], None, ["ALTER ROLE {} SET role = {}"]),
        ("shop", ["shop"], {"of": "shop"}, []),
        ("", ["shop"], {"of": "shop"}, ["ALTER ROLE {} RESET role"]),
        ("", ["shop"], {"of": "another"}, []),
        ("", [], None, []),
    ],
)
def test_a_twin_acts_as_its_role_once_it_is_a_member(
    twin_of: str, member_of: list[str], before: dict[str, str] | None, statements: list[str]
) -> None:
    item = Item("twin", "shop_2")
    facts = RoleFacts(13, member_of=member_of, acts_as="shop" if before else None)
    seen = Catalog({"shop_2": facts}, {}, {item: (13, before)} if before else {})
    steps = due(Declared({}, {"shop_2": Role(twin_of=twin_of)}, {}), {}, seen)
    assert [one.text for step in steps if step.item == item for one in step.statements] == statements
