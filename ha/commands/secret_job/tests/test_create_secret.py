from __future__ import annotations

import base64
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from ha.commands.secret_job.create_secret import ensure, missing, new_password
from ha.net.kubernetes import KubernetesApi
from ha.tests.local_api_server import api_server

KEYS = ["read-token", "todo-password"]
PATH = "/api/v1/namespaces/shop/secrets"


def stored(**values: str) -> dict[str, Any]:
    return {
        "data": {key.replace("_", "-"): base64.b64encode(v.encode()).decode() for key, v in values.items()}
    }


class Fake:
    """A fake API server with one Secret."""

    def __init__(self, account: Path) -> None:
        self.account, self.api = account, KubernetesApi(account)
        self.secret: dict[str, Any] | None = None
        self.rival: dict[str, Any] | None = None
        self.refuse = 0
        self.posts: list[dict[str, Any]] = []
        self.patches: list[dict[str, Any]] = []

    def answer(self, method: str, path: str, body: Any) -> tuple[int, Any]:
        if self.refuse:
            return self.refuse, {"message": "no"}
        if method == "POST" and path == PATH:
            if self.rival:
                self.secret = self.rival
            if self.secret:
                return 409, {}
            self.posts.append(body)
            return 201, body
        if method == "PATCH" and path == f"{PATH}/mine" and self.secret:
            if self.secret.get("immutable"):
                return 422, {"message": "field is immutable"}
            self.patches.append(body)
            return 200, self.secret
        return (200, self.secret) if self.secret and path == f"{PATH}/mine" else (404, {})


@pytest.fixture
def fake(tmp_path: Path) -> Iterator[Fake]:
    fake = Fake(tmp_path)
    with api_server(fake.answer, tmp_path):
        yield fake
        fake.api._close()


def run(fake: Fake, later: str = "") -> str:
    return ensure(fake.api, "shop", "mine", KEYS, later=[later])


def test_the_secret_is_created_with_a_value_for_every_key(fake: Fake) -> None:
    assert run(fake) == "secret shop/mine: created with generated values"
    (post,) = fake.posts
    assert (post["metadata"]["name"], post["metadata"]["namespace"]) == ("mine", "shop")
    assert sorted(post["stringData"]) == KEYS


def test_an_existing_secret_is_unchanged(fake: Fake) -> None:
    fake.secret = stored(read_token="a", todo_password="b", other="c")
    assert run(fake) == "secret shop/mine: exists, kept as it is"
    assert not fake.posts


def test_a_concurrently_created_secret_is_unchanged(fake: Fake) -> None:
    fake.rival = stored(read_token="a", todo_password="b")
    assert run(fake) == "secret shop/mine: exists, kept as it is"


def test_a_key_that_is_missing_is_named(fake: Fake) -> None:
    fake.secret = stored(read_token="a", todo_password=" ")
    with pytest.raises(SystemExit, match="exists but lacks todo-password: add a value"):
        run(fake)
    assert not fake.posts


def test_the_password_of_an_application_that_is_enabled_later_is_added(fake: Fake) -> None:
    fake.secret = stored(read_token="a")
    assert run(fake, later="todo-password") == "secret shop/mine: exists, generated todo-password"
    assert not fake.posts
    ((key, value),) = fake.patches[0]["stringData"].items()
    assert (key, len(value)) == ("todo-password", 48)


def test_no_key_is_added_if_a_required_key_is_missing(fake: Fake) -> None:
    fake.secret = stored()
    with pytest.raises(SystemExit, match="lacks read-token, todo-password: add a value"):
        run(fake, later="todo-password")
    assert not fake.patches


def test_an_immutable_secret_is_reported(fake: Fake) -> None:
    fake.secret = stored(read_token="a") | {"immutable": True}
    with pytest.raises(SystemExit, match=r"add a value for each.*returned 422: .*field is immutable"):
        run(fake, later="todo-password")


@pytest.mark.parametrize("value", ["two\nlines", "nul\0", "x" * 1001, "\x85"])
def test_an_invalid_value_is_reported_with_its_key(fake: Fake, value: str) -> None:
    fake.secret = stored(read_token="a", todo_password=value)
    with pytest.raises(SystemExit, match="exists but todo-password cannot be used: a value must be one line"):
        run(fake)


@pytest.mark.parametrize("value", ["x\r\n", " ä:\\'\"%@/\t", "x" * 1000])
def test_any_printable_value_is_kept(fake: Fake, value: str) -> None:
    fake.secret = stored(read_token="a", todo_password=value)
    assert run(fake) == "secret shop/mine: exists, kept as it is"


@pytest.mark.parametrize("status", [403, 500])
def test_an_api_error_is_reported(fake: Fake, status: int) -> None:
    fake.refuse = status
    with pytest.raises(SystemExit, match=f"the API server returned {status}"):
        run(fake)


def test_an_invalid_token_is_reported(fake: Fake) -> None:
    (fake.account / "token").write_text("other")
    with pytest.raises(SystemExit, match="returned 401"):
        run(fake)


def test_values_are_long_different_and_need_no_quoting() -> None:
    values = [new_password() for _ in range(40)]
    assert len(set(values)) == len(values)
    assert all(len(value) == 48 and value.isalnum() for value in values)


@pytest.mark.parametrize("secret", [{}, {"data": None}, {"data": {"read-token": ""}}])
def test_an_empty_value_counts_as_missing(secret: dict[str, Any]) -> None:
    assert missing(secret, ["read-token"]) == ["read-token"]
