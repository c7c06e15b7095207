"""Who logs in through pgpool follows the settings, and passwords change when they are valid."""

from __future__ import annotations

import json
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
from ha.pgpool.logins import LET_IN, Logins
from ha.postgres.sql import Silence

SHOP = Role("db-shop", databases=("shop",))


class Server(KubernetesApi):
    """The Secrets' passwords by name; none: it does not answer."""

    def __init__(self, passwords: Mapping[str, str] | None) -> None:
        self.passwords = passwords

    def secret(self, name: str) -> tuple[dict[str, bytes], bool]:
        if self.passwords is None:
            raise ApiError("silent")
        return {"password": self.passwords[name].encode()}, True


class Said(DeclaredSource):
    def __init__(self, api: KubernetesApi, **roles: Role) -> None:
        self.api, self._now = api, TODO
        self.say(**roles)

    def say(self, **roles: Role) -> None:
        self._now = Declared({}, roles, {})

    def look(self) -> Declared:
        return self._now


class World:
    """An agent of pgpool, and servers that take only `valid` passwords."""

    def __init__(self, settings: Settings, monkeypatch: pytest.MonkeyPatch) -> None:
        monkeypatch.setattr(logins_module, "LOOK_EVERY_S", 0)
        monkeypatch.setattr(Logins, "_takes", self._takes)
        monkeypatch.setattr(logins_module, "challenge", self._challenge)
        self.folder = settings.run
        self.server = Server({"db-shop": "s1"})
        self.said = Said(self.server, todo=Role(databases=("todo",)), shop=SHOP)
        self.secrets = mounted(settings.run, monitor_password="m1", todo_password="t1", read_token="r1")
        self.settings = replace(settings, secrets=self.secrets)
        self.valid, self.written, self.salt = {"t1", "s1"}, 0, b"first"
        self.logins = self.start()

    def start(self) -> Logins:
        return Logins(self.settings, self.folder, self.said)

    def _takes(self, member: Member, user: str, password: str, database: str) -> bool | None:
        return password in self.valid if member.name == "postgres-2" else None

    def _challenge(self, host: str, port: int, user: str, within_s: float) -> tuple[bytes, int]:
        assert host.startswith("postgres-2."), "one of the others may keep a former password's"
        if not self.salt:
            raise ConnectionError("closed")
        return self.salt, 1

    def adopt(self) -> dict[str, str] | None:
        """What is used now; None where nothing has changed."""
        return dict(self.logins.passwords) if self.logins.adopt(self._write) else None

    def _write(self) -> None:
        self.written += 1


@pytest.fixture
def world(settings: Settings, monkeypatch: pytest.MonkeyPatch) -> World:
    return World(settings, monkeypatch)


def test_every_declared_role_logs_in_at_once_and_who_leaves_the_settings_no_more(world: World) -> None:
    assert world.logins.passwords == {"todo": "t1"}
    assert world.adopt() == {"todo": "t1", "shop": "s1"}
    assert world.adopt() is None
    world.said.say(shop=SHOP)
    assert world.adopt() == {"shop": "s1"}


def test_pgbouncer_gets_spare_sessions_with_the_former_password_of_monitor(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    asked: list[tuple[int, str]] = []
    monkeypatch.setattr(logins_module, "ask", lambda _, **dsn: asked.append((dsn["port"], dsn["password"])))
    world.settings = replace(world.settings, pooled=Pooled(6432, 100, 20))
    world.logins = world.start()
    world.adopt()
    assert asked == []
    (world.folder / "monitor-password").write_text("m2")
    world.adopt()
    world.adopt()
    assert asked == [(6432, "m1")] * logins_module.SPARE


def test_a_new_password_is_used_once_a_server_takes_it(world: World) -> None:
    world.adopt()
    for name, value in (("monitor-password", "m2"), ("todo-password", "t2"), ("read-token", "r2")):
        (world.folder / name).write_text(value)
    world.server.passwords = {"db-shop": "s2"}
    assert world.adopt() is None
    assert (world.secrets.monitor_password, world.logins._is_pending) == ("m1", True)
    assert world.logins.reads("Bearer r1")
    assert world.logins.reads("Bearer r2")
    world.valid |= {"m2", "s2"}
    assert world.adopt() == {"todo": "t1", "shop": "s2"}
    assert (world.secrets.monitor_password, world.logins._is_pending) == ("m2", False)
    world.valid |= {"t2"}
    assert world.adopt() == {"todo": "t2", "shop": "s2"}


def test_who_changed_a_password_with_sql_logs_in_to_the_servers_until_the_secret_says_the_same(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    world.adopt()
    world.logins.doubt("shop")
    assert world.adopt() is None, "a slip of the client's"
    world.valid -= {"s1"}
    assert world.adopt() is None, "nobody has asked"
    world.logins.doubt("shop")
    assert world.adopt() == {"todo": "t1"}
    assert world.adopt() is None
    world.server.passwords = {"db-shop": "s2"}
    assert world.adopt() is None
    world.valid |= {"s2"}
    assert world.adopt() == {"todo": "t1", "shop": "s2"}

    world.valid -= {"s2"}
    world.logins.doubt("shop")
    assert world.adopt() == {"todo": "t1"}
    world.valid |= {"s2"}
    assert world.adopt() is None, "the servers are not asked all the time"
    monkeypatch.setattr(logins_module, "REFUSED_FOR_S", 0)
    world.logins._refused = {"shop": ("s2", 0)}
    assert world.adopt() == {"todo": "t1", "shop": "s2"}


def test_clients_are_asked_with_the_salt_of_the_servers(world: World) -> None:
    world.salt = b""
    world.adopt()
    assert world.logins.verifiers == {}
    world.salt = b"first"
    for salt in (b"first", b"second"):
        world.salt = salt
        assert world.adopt() == {"todo": "t1", "shop": "s1"}
        assert world.adopt() is None
        assert world.logins.verifiers["shop", "s1"] == verifier_of("s1", salt, ITERATIONS)
        # A dump of the roles has brought another salt: PgBouncer is refused, and let in the next time.
        world.logins.doubt("shop")


def test_one_that_pgpool_cannot_use_changes_nothing(world: World, caplog: pytest.LogCaptureFixture) -> None:
    world.adopt()
    world.server.passwords = {"db-shop": "a\u2028b"}
    world.valid.add("a\u2028b")
    assert [world.adopt() for _ in range(2)] == [None, None]
    assert caplog.text.count("secret shop-password: must be printable characters") == 1


def test_what_was_known_last_is_enough_without_an_api_server(world: World) -> None:
    world.adopt()
    file = world.folder / "logins.json"
    assert file.stat().st_mode & 0o777 == 0o600
    world.server.passwords = None
    world.logins = world.start()
    assert world.logins.passwords == {"todo": "t1", "shop": "s1"}
    world.valid = set()
    assert world.adopt() is None
    file.write_text("torn")
    assert world.start().passwords == {"todo": "t1"}


def test_files_that_cannot_be_written_are_written_the_next_time(world: World) -> None:
    def fail() -> None:
        raise OSError("full")

    with pytest.raises(OSError, match="full"):
        world.logins.adopt(fail)
    assert world.adopt() == {"todo": "t1", "shop": "s1"}
    assert json.loads((world.folder / "logins.json").read_text()) == {"todo": "t1", "shop": "s1"}


@pytest.mark.parametrize(
    ("said", "right"),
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
def test_a_server_that_is_full_has_taken_the_password(said: str, right: bool) -> None:
    assert bool(LET_IN.search(said)) is right


def tries(world: World, monkeypatch: pytest.MonkeyPatch, seconds: range) -> list[int]:
    """Let the agent look at each of these seconds; return those at which it tried the password of `shop`."""
    tried = set()

    def takes(_: Logins, member: Member, user: str, password: str, database: str) -> bool | None:
        if user == "shop":
            tried.add(now)
        return world._takes(member, user, password, database)

    monkeypatch.setattr(Logins, "_takes", takes)
    for now in seconds:
        monkeypatch.setattr(logins_module, "time", SimpleNamespace(monotonic=partial(float, now)))
        world.adopt()
    return sorted(tried)


def test_a_password_that_sql_has_replaced_is_tried_ever_more_rarely(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    world.valid -= {"s1"}
    assert tries(world, monkeypatch, range(0, 200, 2)) == [0, 2, 4, 6, 8, 10, 12, 16, 24, 40, 72, 132, 192]
    world.server.passwords, world.valid = {"db-shop": "s2"}, {"t1", "s2"}
    assert tries(world, monkeypatch, range(200, 210, 2)) == [200]
    assert world.logins.passwords["shop"] == "s2"


def test_a_changed_secret_is_tried_at_every_look_while_the_primary_may_take_it(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    tries(world, monkeypatch, range(1))
    world.server.passwords = {"db-shop": "s2"}
    assert tries(world, monkeypatch, range(2, 250, 2)) == [*range(2, 186, 2), 188, 196, 212, 244]
    world.logins.doubt("shop")
    assert tries(world, monkeypatch, range(250, 260, 2)) == [250]


@pytest.mark.parametrize(
    ("kept", "takes", "logins"), [("new", True, 1), ("former", False, 0), (None, True, 1)]
)
def test_a_password_that_a_server_has_not_got_is_not_tried(
    settings: Settings, monkeypatch: pytest.MonkeyPatch, kept: str | None, takes: bool, logins: int
) -> None:
    users = []

    def ask(question: str, user: str, **_: object) -> tuple[str]:
        users.append(user)
        if kept is None and "pool_login('shop')" in question:
            raise Silence("no row", answered=True)
        return (verifier_of(kept or "", b"salt", 1),)

    monkeypatch.setattr(logins_module, "ask", ask)
    asking = Logins(settings, settings.run, Said(Server({})))
    assert asking._takes(settings.members[0], "shop", "new", "shop") is takes
    assert users.count("shop") == logins
