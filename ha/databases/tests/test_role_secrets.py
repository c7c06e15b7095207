"""Reading the roles' Secrets: which ones are updated, and how invalid ones are reported."""

from __future__ import annotations

from collections.abc import Mapping

import pytest

from ha.base.settings import Secrets
from ha.databases.declared import Role
from ha.databases.role_secrets import RoleSecrets, filled
from ha.net.kubernetes import ApiError, KubernetesApi

KEYS = {
    "user": "shop",
    "password": "{plain}",
    "uri": "postgresql://shop:{password}@pgpool/shop",
    "PGPASSWORD": "{plain}",
}
SHOP = Role("db-shop", KEYS)
ODD = " a/ż\"'%"


class Server(KubernetesApi):
    """A fake API server. Each Secret is stored with whether the platform made it, and a stored error is raised."""

    def __init__(self, **secrets: tuple[dict[str, bytes], bool] | ApiError) -> None:
        self.secrets = {name.replace("_", "-"): one for name, one in secrets.items()}
        self.asked: list[str] = []
        self.written: dict[str, dict[str, str]] = {}

    def secret(self, name: str) -> tuple[dict[str, bytes], bool]:
        self.asked.append(name)
        found = self.secrets[name]
        if isinstance(found, ApiError):
            raise found
        return found

    def change_secret(self, name: str, values: Mapping[str, str]) -> None:
        self.written[name] = dict(values)


def stored(password: str, of: str | None = None) -> dict[str, bytes]:
    """Return a Secret with this password. Its derived keys are computed from the password `of`, if that is given."""
    told = {key: text.encode() for key, text in filled(KEYS, of or password).items()}
    return told | {"password": password.encode()}


def test_a_password_is_encoded_in_a_url_and_literal_elsewhere() -> None:
    assert filled(KEYS, ODD) == {
        "user": "shop",
        "password": ODD,
        "uri": "postgresql://shop:%20a%2F%C5%BC%22%27%25@pgpool/shop",
        "PGPASSWORD": ODD,
    }


@pytest.mark.parametrize(
    ("values", "ours", "update_keys", "written"),
    [
        (stored("x"), True, True, []),
        (stored("new", of="old"), True, True, ["PGPASSWORD", "uri"]),
        (stored("new", of="old"), False, True, []),
        (stored("new", of="old"), True, False, []),
        ({"password": b"x"}, True, True, ["PGPASSWORD", "uri", "user"]),
        ({"password": b"x"}, False, True, []),
    ],
    ids=[
        "up to date",
        "outdated",
        "the user's Secret",
        "not the primary",
        "keys of a later release",
        "the user's Secret with only a password",
    ],
)
def test_outdated_keys_are_updated_only_in_the_platforms_secrets(
    values: dict[str, bytes], ours: bool, update_keys: bool, written: list[str]
) -> None:
    server = Server(db_shop=(values, ours))
    RoleSecrets(server, Secrets()).refresh({"shop": SHOP}, update_keys=update_keys)
    assert sorted(server.written.get("db-shop", {})) == written


@pytest.mark.parametrize(
    ("password", "says"),
    [
        (b"", "secret db-shop, key password: empty or missing; the former password stays"),
        (b"a\nb", "has a line end or another control character"),
        (b"x" * 1001, "has 1001 bytes; at most 1000"),
        (b"\xff", "is not text in UTF-8"),
    ],
)
def test_an_invalid_secret_changes_nothing_and_is_logged_once(
    password: bytes, says: str, caplog: pytest.LogCaptureFixture
) -> None:
    server, roles = Server(db_shop=(stored("x"), True)), {"shop": SHOP}
    secrets = RoleSecrets(server, Secrets())
    secrets.refresh(roles)
    server.secrets["db-shop"] = ({"password": password}, True)
    for _ in range(2):
        secrets.refresh(roles, update_keys=True)
    assert secrets.passwords(roles) == {"shop": "x"}
    [line] = secrets.problems.lines
    assert says in line
    assert caplog.text.count(says) == 1
    assert server.written == {}


def test_an_api_server_that_is_down_gets_one_request_and_passwords_are_kept() -> None:
    silent, refused = ApiError("silent"), ApiError("the API server said 404", answered=True)
    roles = {"shop": SHOP, "blog": Role("db-blog"), "todo": Role()}
    server = Server(db_shop=silent, db_blog=(stored("y"), True))
    secrets = RoleSecrets(server, Secrets(todo_password="t"), {"shop": "x"})
    secrets.refresh(roles)
    assert (server.asked, secrets.problems.lines) == (["db-shop"], ())
    assert secrets.passwords(roles) == {"shop": "x", "todo": "t"}
    server.secrets["db-shop"] = refused
    secrets.refresh(roles)
    assert secrets.problems.lines == ("role shop: the API server said 404; the former password stays",)
    assert secrets.passwords(roles) == {"shop": "x", "blog": "y", "todo": "t"}


def test_many_secrets_are_read_in_turn_and_urgent_ones_at_once() -> None:
    roles = {f"r{n}": Role(f"s{n}") for n in range(100)}
    server = Server(**{f"s{n}": (stored("x"), True) for n in range(101)})
    secrets = RoleSecrets(server, Secrets())

    def look() -> set[str]:
        server.asked.clear()
        secrets.refresh(roles)
        return set(server.asked)

    assert len(look()) == 100
    turns = [look() for _ in range(20)]
    assert {len(turn) for turn in turns} == {17}
    assert all(len(set().union(*turns[first : first + 6])) == 100 for first in range(15))
    hurried, changed, *_ = turns[-1]
    secrets.hurry([hurried.replace("s", "r")])
    roles |= {changed.replace("s", "r"): Role(changed, KEYS), "new": Role("s100")}
    assert look() >= {hurried, changed, "s100"}
