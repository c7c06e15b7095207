"""Copies of a role's Secret in other namespaces: when they are written, and which Secrets are left alone."""

from __future__ import annotations

import base64
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from ha.base.settings import Secrets
from ha.databases.declared import TODO, Declared, Role
from ha.databases.pending_statements import Catalog
from ha.databases.role_secrets import RoleSecrets
from ha.databases.secret_copies import (
    AGAIN_S,
    CHECK_S,
    OtherNamespaces,
    SecretCopies,
    copy_records,
    former_copies,
    may_write,
)
from ha.databases.tests.test_role_secrets import KEYS, Server, stored
from ha.net import tls
from ha.net.kubernetes import PART_OF, ApiError

SHOP = Role("db-shop", KEYS, namespaces=("web",))
COPY, OWNER = "/api/v1/namespaces/web/secrets/db-shop", "/namespaces/web/roles/pg.db-shop"
LABELS = {PART_OF: "kube-flask"}


class Namespaces(OtherNamespaces):
    """A fake API server with the Role in `web`. It fails with `error` if that is set."""

    own = "pg"

    def __init__(self) -> None:
        self.copy: dict[str, Any] = {}
        self.error: ApiError | None = None
        self.requests: list[str] = []

    def request(self, path: str, applied: Any = None) -> dict[str, Any]:
        self.requests.append(path)
        if self.error:
            raise self.error
        if path.endswith(OWNER):
            return {"apiVersion": "rbac/v1", "kind": "Role", "metadata": {"name": "pg.db-shop", "uid": "7"}}
        assert path.startswith(COPY)
        if applied:
            assert ("force=true" in path) == bool(self.copy) == ("resourceVersion" in applied["metadata"])
            self.copy = applied | {"metadata": applied["metadata"] | {"resourceVersion": "1"}}
        if not self.copy:
            raise ApiError("not found", answered=True, status=404)
        return self.copy


class World(Server):
    """The primary's agent, and the Secrets of its own namespace."""

    def __init__(self) -> None:
        super().__init__(db_shop=(stored("x"), True), db_twin=(stored("t"), True))
        self.roles, self.current, self.now = {"shop": SHOP}, dict[str, bytes](), 0.0
        self.others, self.sources = Namespaces(), RoleSecrets(self, Secrets())
        self.copies = SecretCopies(self, self.others, lambda: self.now)
        self.copies.owner = lambda: "ours"
        self.applied: dict[Any, Any] = {}

    def versioned_secret(self, name: str) -> tuple[dict[str, bytes], str]:
        assert name == "db-shop-current"
        return self.current, ""

    def refresh(self, after_s: float = 0) -> dict[str, bytes]:
        """Let the time pass, run the agent once, and return the copy's values."""
        self.now += after_s
        self.others.requests.clear()
        self.sources.refresh(self.roles, update_keys=True)
        declared, seen = Declared({}, self.roles, {}), Catalog({}, {}, self.applied)
        self.applied |= {step.item: (None, step.said) for step in copy_records(declared, seen)}
        self.copies.refresh(self.roles, self.sources.values, former_copies(declared, seen))
        return {key: base64.b64decode(text) for key, text in self.others.copy.get("data", {}).items()}


@pytest.fixture
def world(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> World:
    monkeypatch.setattr(tls, "MOUNTED", tmp_path)
    return World()


def test_the_copy_follows_the_password_with_its_derived_keys_in_one_write(world: World) -> None:
    assert world.refresh() == stored("x")
    assert [owner["uid"] for owner in world.others.copy["metadata"]["ownerReferences"]] == ["7"]
    world.secrets["db-shop"] = stored("new", of="x"), True
    assert world.refresh() == stored("new")


def test_the_ca_certificate_is_added_and_outlasts_a_pod_that_lacks_it(world: World, tmp_path: Path) -> None:
    world.refresh()
    for authority in (b"first", b"second"):
        (tmp_path / tls.CA_FILE).write_bytes(authority)
        assert world.refresh()["ca.crt"] == authority
    (tmp_path / tls.CA_FILE).unlink()
    assert world.refresh()["ca.crt"] == b"second"


def test_an_unchanged_copy_costs_one_request_a_minute_and_a_deleted_one_returns(world: World) -> None:
    world.refresh()
    world.refresh(CHECK_S - 1)
    assert world.others.requests == []
    world.refresh(1)
    assert world.others.requests == [COPY]
    world.others.copy = {}
    assert world.refresh(CHECK_S) == stored("x")


def test_the_copy_holds_the_login_that_a_rotation_has_chosen(world: World) -> None:
    world.roles["twin"] = Role("db-twin", KEYS, twin_of="shop")
    world.secrets["db-shop-current"] = {}, True
    assert world.refresh()["password"] == b"x"
    for user, password in (("twin", b"t"), ("shop", b"x"), ("twin", b"t")):
        world.current = {"user": user.encode()}
        assert world.refresh()["password"] == password
        assert world.others.copy["metadata"]["annotations"]["kube-flask/login"] == user
    del world.roles["twin"]
    assert world.refresh()["password"] == b"x"


def test_another_secret_stays_and_is_reported_until_the_setting_is_removed(world: World) -> None:
    world.others.copy = {"metadata": {}, "data": {"password": "bWluZQ=="}}
    assert world.refresh() == {"password": b"mine"}
    [line] = world.copies.problems.lines
    assert line.startswith("role shop: cannot update its Secret in web: another Secret named db-shop")
    world.roles["shop"] = replace(SHOP, namespaces=())
    assert (world.refresh(CHECK_S), world.copies.problems.lines) == ({"password": b"mine"}, ())


@pytest.mark.parametrize("roles", [{}, {"shop": replace(SHOP, namespaces=())}])
def test_a_new_primary_empties_a_copy_that_the_settings_no_longer_name(world: World, roles: Any) -> None:
    world.secrets["db-shop"] = stored("an/other"), True
    with_password = {key for key, value in world.refresh().items() if b"other" in value}
    assert len(with_password) > 1
    world.roles = roles
    world.copies.forget()
    assert world.refresh() == dict.fromkeys(with_password, b"")
    world.refresh(CHECK_S)
    assert (world.copies.problems.lines, world.others.requests) == ((), [])
    world.roles = {"shop": SHOP}
    assert world.refresh() == stored("an/other")
    world.roles = roles
    assert not any(world.refresh().values())


def test_a_restored_copy_and_unreadable_settings_empty_nothing(world: World) -> None:
    world.refresh()
    assert former_copies(TODO, Catalog({}, {}, world.applied)) == set()
    world.roles, world.copies.owner = {}, str
    assert (world.refresh(), world.others.requests) == (stored("x"), [])


@pytest.mark.parametrize(("status", "is_pruned"), [(403, True), (500, False)])
def test_a_copy_that_cannot_be_emptied_is_reported_unless_its_role_is_gone(
    world: World, status: int, is_pruned: bool
) -> None:
    world.refresh()
    world.roles, world.others.error = {}, ApiError("refused", answered=True, status=status)
    world.refresh()
    assert ["cannot be emptied" in line for line in world.copies.problems.lines] == [True] * (not is_pruned)
    world.others.error = None
    assert (any(world.refresh(AGAIN_S).values()), world.copies.problems.lines) == (is_pruned, ())


def test_a_missing_namespace_is_reported_and_an_api_server_that_is_down_is_not(world: World) -> None:
    world.roles["shop"] = replace(SHOP, namespaces=("web", "more"))
    world.others.error = ApiError("silent")
    world.refresh()
    assert (world.others.requests, world.copies.problems.lines) == ([COPY], ())
    world.roles["shop"], world.others.error = SHOP, ApiError("403", answered=True, status=403)
    world.refresh()
    assert "403; check that the namespace exists" in world.copies.problems.lines[0]
    world.others.error = None
    assert (world.refresh(AGAIN_S), world.copies.problems.lines) == (stored("x"), ())


def test_values_that_could_not_be_read_again_are_not_written(world: World) -> None:
    world.refresh()
    world.others.copy["data"]["password"] = base64.b64encode(b"from a later primary").decode()
    world.secrets["db-shop"] = ApiError("500", answered=True)
    assert world.refresh(CHECK_S)["password"] == b"from a later primary"


@pytest.mark.parametrize(
    ("metadata", "password", "expected"),
    [
        ({"annotations": {"kube-flask/copy-of": "pg/db-shop"}}, b"changed", True),
        ({"annotations": {"kube-flask/copy-of": "other/db-shop"}, "labels": LABELS}, b"x", False),
        ({"labels": LABELS}, b"x", True),
        ({"labels": LABELS}, b"of another deployment", False),
        ({"labels": LABELS, "ownerReferences": [{"kind": "ExternalSecret"}]}, b"x", False),
        ({}, b"x", False),
    ],
)
def test_only_our_copy_or_a_current_manual_one_is_written(
    metadata: dict[str, Any], password: bytes, expected: bool
) -> None:
    assert may_write({"metadata": metadata, "data": {"password": "eA=="}}, "pg/db-shop", password) == expected


def test_a_copy_of_the_installation_writes_no_secret(world):
    world.copies.owner = str
    world.refresh(0)
    assert world.others.requests == []
    world.copies.owner = lambda: "ours"
    world.refresh(0)
    assert world.others.copy["metadata"]["annotations"]["kube-flask/owner"] == "ours"


def test_a_successor_in_the_same_place_takes_over_the_copy_and_another_installation_does_not(world):
    world.refresh()
    world.secrets["db-shop"], world.copies.owner = (stored("new"), True), lambda: "reinstalled"
    assert world.refresh() == stored("new")
    assert world.others.copy["metadata"]["annotations"]["kube-flask/owner"] == "reinstalled"
    world.secrets["db-shop"], world.others.own = (stored("clone"), True), "elsewhere"
    assert world.refresh() == stored("new")


def test_a_users_own_key_is_copied_only_once_the_copy_has_it(world):
    world.secrets["db-shop"] = stored("x") | {"NODE_OPTIONS": b"mine"}, False
    assert world.refresh() == stored("x")
    assert world.copies.problems.lines[0].endswith("with any value: NODE_OPTIONS")
    world.others.copy["data"]["NODE_OPTIONS"] = ""
    assert (world.refresh(AGAIN_S)["NODE_OPTIONS"], world.copies.problems.lines) == (b"mine", ())
