"""The CA certificate and `PGSSLMODE` in a role's Secret."""

from __future__ import annotations

from pathlib import Path

import pytest

from ha.base.settings import Secrets
from ha.databases.declared import Role
from ha.databases.role_secrets import RoleSecrets
from ha.databases.tests.test_role_secrets import KEYS, Server, stored
from ha.databases.tls_keys import rotated_tls_changes, tls_changes
from ha.net import tls
from ha.net.kubernetes import ApiError

REQUIRE, PREFER = "jdbc:postgresql://pgpool/shop?sslmode=require", "jdbc:postgresql://pgpool/shop"
ROLES = {"shop": Role("db-shop", KEYS), "shop_2": Role("db-shop-2", KEYS, twin_of="shop")}


@pytest.mark.parametrize(
    ("had", "wants", "sslmode", "changes"),
    [
        (PREFER, REQUIRE, None, {"PGSSLMODE": "require"}),
        (REQUIRE, REQUIRE, b"require", {}),
        (REQUIRE, PREFER, b"require", {"PGSSLMODE": None}),
        (PREFER, PREFER, None, {}),
        pytest.param(PREFER, REQUIRE, b"verify-full", {}, id="the user's stricter value"),
        pytest.param(REQUIRE, PREFER, b"verify-full", {}, id="the user's value outlasts require"),
        pytest.param(PREFER, PREFER, b"require", {}, id="the user's own require"),
    ],
)
def test_pgsslmode_follows_the_mode(had: str, wants: str, sslmode: bytes | None, changes: object) -> None:
    values = {"jdbc-uri": had.encode()} | ({"PGSSLMODE": sslmode} if sslmode else {})
    assert tls_changes({"jdbc-uri": wants}, values, {}) == changes


@pytest.mark.parametrize("had", [PREFER, REQUIRE])
@pytest.mark.parametrize(
    ("wants", "sslmode", "of_twin", "changes"),
    [
        (REQUIRE, None, b"require", {"PGSSLMODE": "require"}),
        (REQUIRE, b"require", None, {}),
        (PREFER, b"require", None, {"PGSSLMODE": None}),
        pytest.param(PREFER, b"require", b"require", {}, id="the user's own require"),
        pytest.param(PREFER, b"verify-full", None, {}, id="the user's stricter value"),
    ],
)
def test_pgsslmode_of_a_rotated_secret_does_not_depend_on_the_mode_at_its_rotation(
    had: str, wants: str, sslmode: bytes | None, of_twin: bytes | None, changes: object
) -> None:
    values = {"jdbc-uri": had.encode()} | ({"PGSSLMODE": sslmode} if sslmode else {})
    twin = {"PGSSLMODE": of_twin} if of_twin else {}
    assert rotated_tls_changes({"jdbc-uri": wants}, values, twin, {}) == changes


@pytest.mark.parametrize(
    ("current", "updated"),
    [
        ((stored("x"), True), ["db-shop", "db-shop-current"]),
        ((stored("x"), False), ["db-shop"]),
        (ApiError("not found", answered=True, status=404), ["db-shop"]),
    ],
)
def test_a_new_ca_reaches_only_the_secrets_of_kube_flask(
    current: tuple[dict[str, bytes], bool] | ApiError,
    updated: list[str],
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(tls, "MOUNTED", tmp_path)
    old = stored("x") | {"ca.crt": b"old", "DATABASE_CA": b"old"}
    server = Server(db_shop=(old, True), db_shop_2=(stored("x"), False), db_shop_current=current)
    secrets = RoleSecrets(server, Secrets())
    secrets.refresh(ROLES, update_keys=True)
    assert server.written == {}, "a pod without the file must leave the keys"
    (tmp_path / tls.CA_FILE).write_text("both")
    secrets.refresh(ROLES, update_keys=True)
    assert server.written == {name: {"ca.crt": "both", "DATABASE_CA": "both"} for name in updated}
    assert secrets.problems.lines == ()
