"""pgpool's roles follow the settings, and a password changes only when PostgreSQL accepts the new one."""

from __future__ import annotations

import json
import ssl
from collections.abc import Mapping
from dataclasses import replace
from functools import partial
from types import SimpleNamespace

import pytest

from ha.base.settings import Member, Pooled, Settings
from ha.base.tests.test_credentials import mounted
from ha.databases.declared import TODO, Declared, DeclaredSource, Role
from ha.databases.scram import ITERATIONS, verifier_of
from ha.net.kubernetes import ApiError, KubernetesApi
from ha.pgpool import logins as logins_module
from ha.pgpool.logins import REFUSED_AFTER_AUTHENTICATION, Logins
from ha.postgres.sessions.sql import QueryFailed
from ha.tests.certificates import OURS

SHOP = Role("db-shop", databases=("shop",))


class Server(KubernetesApi):
    """A fake API server with the Secrets' passwords by name. With None it does not answer."""

    def __init__(self, passwords: Mapping[str, str] | None) -> None:
        self.passwords = passwords

    def secret(self, name: str) -> tuple[dict[str, bytes], bool]:
        if self.passwords is None:
            raise ApiError("silent")
        return {"password": self.passwords[name].encode()}, True


class FakeDeclared(DeclaredSource):
    def __init__(self, api: KubernetesApi, **roles: Role) -> None:
        self.api, self._now = api, TODO
        self.declare(**roles)

    def declare(self, **roles: Role) -> None:
        self._now = Declared({}, roles, {})

    def refresh(self) -> Declared:
        return self._now


class World:
    """A Logins object, and fake instances that accept only the passwords in `valid`."""

    def __init__(self, settings: Settings, monkeypatch: pytest.MonkeyPatch) -> None:
        monkeypatch.setattr(logins_module, "CHECK_EVERY_S", 0)
        monkeypatch.setattr(Logins, "_accepts", self._accepts)
        monkeypatch.setattr(logins_module, "challenge", self._challenge)
        self.folder = settings.run
        self.server = Server({"db-shop": "s1"})
        self.declared = FakeDeclared(self.server, todo=Role(databases=("todo",)), shop=SHOP)
        self.secrets = mounted(settings.run, monitor_password="m1", todo_password="t1", read_token="r1")
        self.settings = replace(settings, secrets=self.secrets)
        (settings.run / "ca.crt").write_text(OURS.certificate_pem)
        self.valid, self.written, self.salt = {"t1", "s1"}, 0, b"first"
        self.logins = self.start()

    def start(self) -> Logins:
        return Logins(self.settings, self.folder, self.declared)

    def _accepts(self, member: Member, user: str, password: str, database: str) -> bool | None:
        return password in self.valid if member.name == "postgres-2" else None

    def _challenge(
        self, host: str, port: int, user: str, within_s: float, context: ssl.SSLContext
    ) -> tuple[bytes, int]:
        assert context.get_ca_certs()
        assert host.startswith("postgres-2."), "another instance may still have the old password's salt"
        if not self.salt:
            raise ConnectionError("closed")
        return self.salt, 1

    def refresh(self) -> dict[str, str] | None:
        """Refresh the passwords and return those in use, or None if nothing changed."""
        return dict(self.logins.passwords) if self.logins.refresh(self._write) else None

    def _write(self) -> None:
        self.written += 1


@pytest.fixture
def world(settings: Settings, monkeypatch: pytest.MonkeyPatch) -> World:
    return World(settings, monkeypatch)


def test_roles_are_added_and_removed_as_the_settings_declare(world: World) -> None:
    assert world.logins.passwords == {"todo": "t1"}
    assert world.refresh() == {"todo": "t1", "shop": "s1"}
    assert world.refresh() is None
    world.declared.declare(shop=SHOP)
    assert world.refresh() == {"shop": "s1"}


def test_pgbouncer_gets_spare_sessions_with_the_former_password_of_monitor(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    queries: list[tuple[int, str]] = []
    monkeypatch.setattr(logins_module, "ask", lambda _, **dsn: queries.append((dsn["port"], dsn["password"])))
    world.settings = replace(world.settings, pooled=Pooled(6432, 100, 20))
    world.logins = world.start()
    world.refresh()
    assert queries == []
    (world.folder / "monitor-password").write_text("m2")
    world.refresh()
    world.refresh()
    assert queries == [(6432, "m1")] * logins_module.SPARE


def test_a_new_password_is_used_once_an_instance_accepts_it(world: World) -> None:
    world.refresh()
    for name, value in (("monitor-password", "m2"), ("todo-password", "t2"), ("read-token", "r2")):
        (world.folder / name).write_text(value)
    world.server.passwords = {"db-shop": "s2"}
    assert world.refresh() is None
    assert (world.secrets.monitor_password, world.logins._is_pending) == ("m1", True)
    assert world.logins.reads("Bearer r1")
    assert world.logins.reads("Bearer r2")
    world.valid |= {"m2", "s2"}
    assert world.refresh() == {"todo": "t1", "shop": "s2"}
    assert (world.secrets.monitor_password, world.logins._is_pending) == ("m2", False)
    world.valid |= {"t2"}
    assert world.refresh() == {"todo": "t2", "shop": "s2"}


def test_postgresql_authenticates_a_role_changed_with_sql_until_its_secret_matches(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    world.refresh()
    world.logins.report_refusal("shop")
    assert world.refresh() is None, "the client only mistyped its password"
    world.valid -= {"s1"}
    assert world.refresh() is None, "no login has been refused yet"
    world.logins.report_refusal("shop")
    assert world.refresh() == {"todo": "t1"}
    assert world.refresh() is None
    world.server.passwords = {"db-shop": "s2"}
    assert world.refresh() is None
    world.valid |= {"s2"}
    assert world.refresh() == {"todo": "t1", "shop": "s2"}

    world.valid -= {"s2"}
    world.logins.report_refusal("shop")
    assert world.refresh() == {"todo": "t1"}
    world.valid |= {"s2"}
    assert world.refresh() is None, "the instances are not queried at every check"
    monkeypatch.setattr(logins_module, "REFUSED_FOR_S", 0)
    world.logins._refused = {"shop": ("s2", 0)}
    assert world.refresh() == {"todo": "t1", "shop": "s2"}


def test_client_verifiers_use_the_instances_salt(world: World) -> None:
    world.salt = b""
    world.refresh()
    assert world.logins.verifiers == {}
    world.salt = b"first"
    for salt in (b"first", b"second"):
        world.salt = salt
        assert world.refresh() == {"todo": "t1", "shop": "s1"}
        assert world.refresh() is None
        assert world.logins.verifiers["shop", "s1"] == verifier_of("s1", salt, ITERATIONS)
        # Restoring a role dump changes the salt. PgBouncer is refused once, which makes the agent fetch the new salt.
        world.logins.report_refusal("shop")


def test_a_password_that_pgpool_cannot_use_changes_nothing(
    world: World, caplog: pytest.LogCaptureFixture
) -> None:
    world.refresh()
    world.server.passwords = {"db-shop": "a\u2028b"}
    world.valid.add("a\u2028b")
    assert [world.refresh() for _ in range(2)] == [None, None]
    assert caplog.text.count("secret shop-password: must be printable characters") == 1


def test_the_saved_passwords_suffice_without_an_api_server(world: World) -> None:
    world.refresh()
    file = world.folder / "logins.json"
    assert file.stat().st_mode & 0o777 == 0o600
    world.server.passwords = None
    world.logins = world.start()
    assert world.logins.passwords == {"todo": "t1", "shop": "s1"}
    world.valid = set()
    assert world.refresh() is None
    file.write_text("torn")
    assert world.start().passwords == {"todo": "t1"}


def test_files_that_cannot_be_written_are_written_the_next_time(world: World) -> None:
    def fail() -> None:
        raise OSError("full")

    with pytest.raises(OSError, match="full"):
        world.logins.refresh(fail)
    assert world.refresh() == {"todo": "t1", "shop": "s1"}
    assert json.loads((world.folder / "logins.json").read_text()) == {"todo": "t1", "shop": "s1"}


@pytest.mark.parametrize(
    ("error", "right"),
    [
        ('FATAL:  password authentication failed for user "shop"', False),
        ('FATAL:  too many connections for role "shop"', True),
        (
            'FATAL:  permission denied for database "shop" DETAIL:  User does not have CONNECT privilege.',
            True,
        ),
        ('FATAL:  database "shop" does not exist', True),
        ("FATAL:  the database system is starting up", False),
        ("no answer in time", False),
    ],
)
def test_errors_after_authentication_show_that_the_password_is_right(error: str, right: bool) -> None:
    assert bool(REFUSED_AFTER_AUTHENTICATION.search(error)) is right


def tries(world: World, monkeypatch: pytest.MonkeyPatch, seconds: range) -> list[int]:
    """Run a check at each of these seconds, and return those at which the password of `shop` was tried."""
    tried = set()

    def accepts(_: Logins, member: Member, user: str, password: str, database: str) -> bool | None:
        if user == "shop":
            tried.add(now)
        return world._accepts(member, user, password, database)

    monkeypatch.setattr(Logins, "_accepts", accepts)
    for now in seconds:
        monkeypatch.setattr(logins_module, "time", SimpleNamespace(monotonic=partial(float, now)))
        world.refresh()
    return sorted(tried)


def test_a_password_that_was_replaced_with_sql_is_retried_with_a_back_off(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    world.valid -= {"s1"}
    assert tries(world, monkeypatch, range(0, 200, 2)) == [0, 2, 4, 6, 8, 10, 12, 16, 24, 40, 72, 132, 192]
    world.server.passwords, world.valid = {"db-shop": "s2"}, {"t1", "s2"}
    assert tries(world, monkeypatch, range(200, 210, 2)) == [200]
    assert world.logins.passwords["shop"] == "s2"


def test_a_changed_secret_is_tried_at_every_check_while_the_primary_may_apply_it(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    tries(world, monkeypatch, range(1))
    world.server.passwords = {"db-shop": "s2"}
    assert tries(world, monkeypatch, range(2, 250, 2)) == [*range(2, 186, 2), 188, 196, 212, 244]
    world.logins.report_refusal("shop")
    assert tries(world, monkeypatch, range(250, 260, 2)) == [250]


@pytest.mark.parametrize(
    ("stored", "accepts", "logins"), [("new", True, 1), ("former", False, 0), (None, True, 1)]
)
def test_no_login_is_attempted_if_the_verifier_does_not_match(
    settings: Settings, monkeypatch: pytest.MonkeyPatch, stored: str | None, accepts: bool, logins: int
) -> None:
    users = []

    def ask(question: str, user: str, **_: object) -> tuple[str]:
        users.append(user)
        if stored is None and "pool_login('shop')" in question:
            raise QueryFailed("no row", answered=True)
        return (verifier_of(stored or "", b"salt", 1),)

    monkeypatch.setattr(logins_module, "ask", ask)
    checker = Logins(settings, settings.run, FakeDeclared(Server({})))
    assert checker._accepts(settings.members[0], "shop", "new", "shop") is accepts
    assert users.count("shop") == logins


@pytest.mark.parametrize(("stored", "accepts"), [("new", True), (None, None)])
def test_the_verifier_decides_if_pg_hba_rejects_the_role(
    settings: Settings, monkeypatch: pytest.MonkeyPatch, stored: str | None, accepts: bool | None
) -> None:
    def ask(_question: str, user: str, **_: object) -> tuple[str]:
        if user == "shop" or stored is None:
            raise QueryFailed("pg_hba.conf rejects connection", answered=True)
        return (verifier_of(stored, b"salt", 1),)

    monkeypatch.setattr(logins_module, "ask", ask)
    checker = Logins(settings, settings.run, FakeDeclared(Server({})))
    assert checker._accepts(settings.members[0], "shop", "new", "shop") is accepts


def test_the_salt_is_fetched_and_the_password_checked_with_verified_tls(
    settings: Settings, monkeypatch: pytest.MonkeyPatch
) -> None:
    accepts, logins = Logins._accepts, []
    world = World(settings, monkeypatch)
    world.refresh()
    assert ("shop", "s1") in world.logins.verifiers
    monkeypatch.setattr(logins_module, "ask", lambda _, **login: logins.append(login["sslmode"]) or [""])
    assert accepts(world.logins, settings.members[0], "shop", "s1", "shop")
    assert logins == ["verify-full"] * 2
