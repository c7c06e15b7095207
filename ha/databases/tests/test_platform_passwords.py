"""The platform's passwords follow the Secret. The sample verifiers were made by PostgreSQL 17."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from ha.base.settings import Member, Secrets, Settings
from ha.base.tests.test_credentials import mounted
from ha.databases import platform_passwords
from ha.databases.platform_passwords import ITERATIONS, Passwords, fits_verifier, set_roles
from ha.postgres.monitoring.status import NodeStatus
from ha.postgres.sessions.passfile import passfile_line
from ha.quorum.record import Epoch

PLAIN = (
    "SCRAM-SHA-256$4096:+ik2H21FRmW1HI7G2//zDw==$zywB4Js9WZFSp4zem7bjLI/rqsqIXJcfS5I4x51oxT4="
    ":XjErCxF8Gmiyc25dEiRK+RMQwLUmi2i+ok80Xd927/c="
)
CHEAP = (
    "SCRAM-SHA-256$1:YvtBFzFPpUgDTTev1Tef+g==$69rQsIV0mwCqMH5JrAEzbcrFEQZg5hgXpnYIxIiGdRs="
    ":nSMyPzElXVKbbLDiauNpgyaviQaVk8xYEC2VHTwNCBE="
)
NORMALIZED = (
    "SCRAM-SHA-256$4096:oZdrDrn98aNiwWsZPyeHLw==$d2R5M/R5SUF/IzLENxkB995V6KYd6zrteWsZGtlIJmY="
    ":GNlNT0ewzeMrt+0JotDHtHXGKwCMIeu/3E5H7VYZeVE="
)
PROHIBITED = (
    "SCRAM-SHA-256$4096:EY78j2Yu3lHABSd93H8tWw==$0Lw27UEmFQza9AKQJxrKML7vytIXRDgtjKHgnF1a7l4="
    ":GqbG0BrDzSPzGFwYKXbR3A9QwYYU6LICSmZS5AXiESM="
)


@pytest.mark.parametrize(
    ("password", "verifier"),
    [("plain", PLAIN), ("\ufb01 \u2460\u00a0x\u00adz", NORMALIZED), ("\u06271", PROHIBITED)],
)
def test_a_password_is_checked_against_its_verifier(password: str, verifier: str) -> None:
    assert fits_verifier(password, verifier, ITERATIONS)
    assert not fits_verifier(f"{password}x", verifier)


@pytest.mark.parametrize("verifier", [None, "", "md5b0d6f5a2c7e3e9d1c8b7a6f5e4d3c2b1", "SCRAM-SHA-256$x"])
def test_a_malformed_verifier_matches_no_password(verifier: str | None) -> None:
    assert not fits_verifier("plain", verifier)


def test_a_verifier_with_too_few_iterations_matches_but_is_not_accepted() -> None:
    assert fits_verifier("plain", CHEAP)
    assert not fits_verifier("plain", CHEAP, ITERATIONS)


PRIMARY = NodeStatus("postgres-1", "primary", primary_in_epoch=Epoch(4))
STANDBY = NodeStatus("postgres-1", "standby", streaming=True, receiving_from="postgres-0")


class World:
    """A fake PostgreSQL whose password is "plain". It records the calls made to it and to other instances."""

    def __init__(self, settings: Settings) -> None:
        self.folder = settings.run
        self.settings = replace(settings, secrets=mounted(self.folder, repmgr_password="plain"))
        self.passwords = Passwords(self.settings, self.query, self._give, self._log_in)
        self.given: list[str] = []
        self.asked: list[str] = []
        self.clients = False

    def change(self, password: str) -> None:
        (self.folder / "repmgr-password").write_text(password)

    def query(self, statement: str) -> list[tuple[Any, ...]]:
        assert "pg_authid" in statement
        return [(PLAIN,)]

    def _give(self, spare_clients: bool) -> bool:
        self.given.append(f"{self.settings.secrets.repmgr_password}{' to members' * spare_clients}")
        return not (spare_clients and self.clients)

    def _log_in(self, member: Member) -> None:
        self.asked.append(member.name)


@pytest.fixture
def world(settings: Settings) -> World:
    return World(settings)


def test_the_primary_sets_the_passwords_in_each_epoch_and_after_each_change(world: World) -> None:
    for leads in (4, 4, 6):
        world.passwords.follow(replace(PRIMARY, primary_in_epoch=Epoch(leads)))
    world.change("new")
    for _ in range(2):
        world.passwords.follow(replace(PRIMARY, primary_in_epoch=Epoch(6)))
    # Once all passwords are set, any other password was set manually and gets no grace period.
    assert world.given == ["plain to members", "plain", "plain to members", "new to members", "new"]


def test_clients_get_a_minute_to_learn_their_password(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    world.clients = True
    for seconds in (0, 59, 61, 62):
        monkeypatch.setattr("time.monotonic", lambda now=seconds: now)
        world.passwords.follow(PRIMARY)
    assert world.given == ["plain to members", "plain to members", "plain", "plain"]


@pytest.mark.parametrize("me", [STANDBY, replace(PRIMARY, primary_in_epoch=None)])
def test_only_the_primary_sets_passwords(world: World, me: NodeStatus) -> None:
    world.change("new")
    world.passwords.follow(me)
    assert world.given == []
    assert world.settings.secrets.repmgr_password == "new"


@pytest.mark.parametrize("me", [STANDBY, replace(STANDBY, streaming=False, receiving_from=None)])
def test_the_old_password_is_used_until_postgresql_has_the_new_one(world: World, me: NodeStatus) -> None:
    world.change("new")
    world.passwords.follow(me)
    world.passwords.choose(me)
    assert (world.folder / "pgpass").read_text() == passfile_line("plain")


def test_a_standby_that_cannot_stream_tries_its_passwords_on_the_primary(world: World) -> None:
    world.passwords.choose(replace(STANDBY, streaming=False))
    assert world.asked == []
    world.change("new")
    world.passwords.follow(STANDBY)
    world.passwords.choose(replace(STANDBY, streaming=False))
    assert world.asked == ["postgres-0"]


SECRETS = Secrets(postgres_password="plain", repmgr_password="plain", monitor_password="plain")
REPMGR = list(platform_passwords.ROLES["repmgr"])


class Database:
    """A fake session and cursor. It holds the roles, and records the statements that change them."""

    def __init__(self, clients: int = 0, **roles: tuple[str | None, list[str]]) -> None:
        right = {"postgres": (PLAIN, REPMGR), "repmgr": (CHEAP, REPMGR), "monitor": (CHEAP, REPMGR)}
        self.roles, self.rowcount = right | roles, clients
        self.written: list[str] = []

    def cursor(self) -> Database:
        return self

    def __enter__(self) -> Database:
        return self

    def __exit__(self, *_: object) -> None: ...

    def execute(self, statement: Any, values: Any = ()) -> None:
        if not isinstance(statement, str):
            self.written += [name for name in self.roles if f"Identifier('{name}')" in repr(statement)]

    def fetchall(self) -> list[tuple[str, str | None, list[str]]]:
        return [(name, *facts) for name, facts in self.roles.items()]


@pytest.fixture(autouse=True)
def _encrypt(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(platform_passwords, "new_verifier", lambda *_, quick: "a new verifier")


@pytest.mark.parametrize(
    ("roles", "written"),
    [
        ({}, []),
        ({"monitor": (PLAIN, REPMGR)}, ["monitor"]),
        # Releases up to 0.8.3 gave `postgres` a verifier with few iterations, which Java's and Go's drivers refuse.
        ({"postgres": (CHEAP, REPMGR)}, ["postgres"]),
        ({"repmgr": (None, REPMGR)}, ["repmgr"]),
        # A restored dump of another server's roles has removed attributes from these roles.
        ({"repmgr": (CHEAP, [each for each in REPMGR if each != "REPLICATION"])}, ["repmgr"]),
        ({"postgres": (PLAIN, ["SUPERUSER"])}, ["postgres"]),
        ({"monitor": (CHEAP, ["LOGIN", "CONNECTION LIMIT -1"])}, ["monitor"]),
        ({"monitor": (CHEAP, ["LOGIN", "VALID UNTIL 'infinity'"])}, ["monitor"]),
    ],
)
def test_correct_roles_are_not_altered(roles: dict[str, Any], written: list[str]) -> None:
    database = Database(**roles)
    assert set_roles(database, SECRETS)  # type: ignore[arg-type]
    assert sorted(set(database.written)) == written


def test_the_previous_password_is_kept_even_while_no_client_is_logged_in(tmp_path: Path) -> None:
    names = [f"{name}_password" for name in Database().roles]
    secrets = mounted(tmp_path, **{name: getattr(SECRETS, name) for name in names})
    mounted(tmp_path, **dict.fromkeys(names, "new"))
    secrets.renew()
    database = Database(0)
    assert not set_roles(database, secrets, spare_clients=True)  # type: ignore[arg-type]
    assert "monitor" not in database.written


@pytest.mark.parametrize(
    ("clients", "spare", "written"),
    [(1, True, ["postgres", "repmgr"]), (0, True, None), (1, False, None)],
)
def test_the_clients_password_is_kept_while_one_is_logged_in(
    clients: int, spare: bool, written: list[str] | None
) -> None:
    new = Secrets(**dict.fromkeys((f"{name}_password" for name in Database().roles), "new"))
    database = Database(clients)
    done = set_roles(database, new, spare_clients=spare)  # type: ignore[arg-type]
    assert sorted(set(database.written)) == (written or sorted(database.roles))
    assert done is (written is None)
