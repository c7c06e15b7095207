"""Tests for synchronized_standby_slots, wal_level and the list of allowed output plugins."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from ha.base.settings import Member, Settings
from ha.postgres.cloning import clone
from ha.postgres.cloning.clone import fetch
from ha.postgres.config.files import render_config
from ha.postgres.data_directory import Volume
from ha.postgres.monitoring.health import Sampler
from ha.postgres.monitoring.status import NodeStatus, Replica
from ha.postgres.slots import logical_slots
from ha.postgres.slots.logical_slots import (
    NO_STANDBY,
    LogicalSlots,
    keep_wal_level,
    output_plugins,
    synchronized_slots,
)
from ha.quorum.vote_record import Voter
from ha.tests.stand_ins import FIVE, Postgres


@pytest.mark.parametrize(
    ("streaming", "needed", "expected"),
    [
        pytest.param(["b", "a"], 1, "a, b", id="all that stream"),
        pytest.param(["a"], 1, "a", id="one failed standby blocks no consumer"),
        pytest.param([], 1, NO_STANDBY, id="no standby streams"),
        pytest.param(["a"], 2, NO_STANDBY, id="too few of five"),
        pytest.param([], 0, "", id="one instance alone"),
    ],
)
def test_consumers_wait_for_all_streaming_standbys_and_block_if_too_few_stream(
    streaming: list[str], needed: int, expected: str
) -> None:
    assert synchronized_slots(streaming, needed) == expected


@pytest.mark.parametrize(
    ("wanted", "slots", "level"),
    [
        pytest.param({}, [], None, id="not set"),
        pytest.param({"wal_level": "replica"}, [], "replica", id="lowered after the last slot"),
        pytest.param({"wal_level": "logical"}, ["shop"], "logical", id="unchanged"),
        pytest.param({"wal_level": "LOGICAL"}, ["shop"], "LOGICAL", id="upper case"),
        pytest.param({"wal_level": "replica"}, ["shop"], "logical", id="lowered too early"),
        pytest.param({}, ["shop"], "logical", id="reset too early"),
    ],
)
def test_wal_level_stays_logical_while_a_logical_slot_exists(
    wanted: dict[str, str], slots: list[str], level: str | None, caplog: pytest.LogCaptureFixture
) -> None:
    assert keep_wal_level(wanted, slots).get("wal_level") == level
    assert ("until these replication slots are dropped: shop" in caplog.text) == (
        wanted.get("wal_level") != level
    )


class FakeServer(Postgres):
    """A fake server that counts reloads."""

    reloads = 0

    def reload(self) -> None:
        self.reloads += 1


class Slots(LogicalSlots):
    """LogicalSlots for postgres-1, with a fake server."""

    def __init__(self, settings: Settings, wal_level: str = "logical") -> None:
        render_config(settings, wanted={"wal_level": wal_level})
        self.settings, self.voter = settings, Voter(settings)
        self.server = FakeServer(settings, Volume(settings.volume), lambda: None)
        self.sampler = Sampler(self.server, settings.me)
        super().__init__(settings, self.voter, self.server, self.sampler)

    def look(self, role: str, *streaming: str, receives: bool = False) -> None:
        replicas = tuple(Replica(name, "streaming", "quorum", 0) for name in streaming)
        self.server.says = NodeStatus("postgres-1", role, replicas=replicas, streaming=receives)
        self.sampler.query_status()
        self.run_once()

    @property
    def config(self) -> str:
        return (self.settings.run / "consumers.conf").read_text()


def test_synchronized_standby_slots_follows_the_streaming_standbys(settings: Settings) -> None:
    slots = Slots(settings)
    slots.voter.primary_in_epoch = FIVE
    slots.look("primary")
    assert slots.server.reloads == 0, "a promotion needs no reload"
    slots.look("primary", "postgres-0", "postgres-2")
    slots.look("primary", "postgres-0", "postgres-2")
    assert slots.config == "synchronized_standby_slots = 'node_1000_epoch_5, node_1002_epoch_5'\n"
    assert slots.server.reloads == 1
    slots.look("primary", "postgres-2", "pg_basebackup", "a consumer")
    assert slots.config == "synchronized_standby_slots = 'node_1002_epoch_5'\n"
    slots.look("primary")
    assert slots.config == f"synchronized_standby_slots = '{NO_STANDBY}'\n"
    assert slots.server.reloads == 3


def test_a_restart_resets_synchronized_standby_slots(settings: Settings) -> None:
    slots = Slots(settings)
    slots.voter.primary_in_epoch = FIVE
    slots.look("primary", "postgres-0")
    slots.begin()
    assert slots.config == f"synchronized_standby_slots = '{NO_STANDBY}'\n"
    slots.look("primary", "postgres-0")
    assert slots.config == "synchronized_standby_slots = 'node_1000_epoch_5'\n"


def test_synchronized_standby_slots_is_not_set_without_logical_wal(settings: Settings) -> None:
    slots = Slots(settings, "replica")
    slots.voter.primary_in_epoch = FIVE
    slots.look("primary", "postgres-0")
    assert not (settings.run / "consumers.conf").exists()
    assert "standby_slots" not in (settings.run / "kube-flask.conf").read_text()


def test_consumers_are_blocked_when_postgresql_starts(settings: Settings) -> None:
    Slots(settings)
    assert f"synchronized_standby_slots = '{NO_STANDBY}'\n" in (settings.run / "kube-flask.conf").read_text()


class Copies:
    """A fake SlotCopies. `seen` lists the primaries whose slots were compared."""

    lacking = ("shop",)

    def __init__(self) -> None:
        self.seen: list[str] = []

    def repair(self, primary: Member) -> None:
        self.seen.append(primary.name)


@pytest.mark.parametrize(("wal_level", "seen"), [("logical", ["postgres-2"]), ("replica", [])])
def test_a_standby_maintains_its_slot_copies_and_warns_of_missing_ones(
    settings: Settings, wal_level: str, seen: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    slots, copies = Slots(settings, wal_level), Copies()
    monkeypatch.setattr(slots, "_copies", copies)
    monkeypatch.setattr(logical_slots, "slot_warnings", lambda *_: ())
    leading: list[str] = []
    monkeypatch.setattr(logical_slots, "clear_stale_xmins", lambda *_: leading.append("a primary"))
    slots.look("standby", receives=True)
    slots.keep()
    assert not copies.seen, "it has no upstream yet"
    slots.voter.following = FIVE
    slots.keep()
    assert copies.seen == seen
    assert ["replication slot shop" in warning for warning in slots.problems] == [True]
    assert not leading
    slots.look("primary")
    slots.keep()
    assert (copies.seen, slots.problems, leading) == (seen, (), ["a primary"])


@pytest.mark.parametrize(("wal_level", "lacking"), [("logical", ["postgres-2"]), ("replica", [])])
def test_a_switchover_looks_for_slot_copies_only_with_logical_wal(
    settings: Settings, wal_level: str, lacking: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    slots = Slots(settings, wal_level)
    monkeypatch.setattr(slots._copies, "await_on", lambda standbys, _: [one.name for one in standbys])
    assert slots.await_copies(["postgres-2"], 1) == lacking


def test_output_plugins_in_the_image_are_allowed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for name, content in (("wal2json", b"\0_PG_output_plugin_init\0"), ("pgcrypto", b"\0_PG_init\0")):
        (tmp_path / f"{name}.so").write_bytes(content)
    monkeypatch.setattr(logical_slots, "contexts", lambda: {"output_plugin_libraries": "superuser"})
    assert output_plugins(tmp_path) == "output_plugin_libraries = 'pgoutput, test_decoding, wal2json'\n"
    monkeypatch.setattr(logical_slots, "contexts", dict)
    assert output_plugins(tmp_path / "an older PostgreSQL") == ""


class Source:
    """A fake primary that lists this instance in synchronized_standby_slots for the given number of queries."""

    server_version = 170012

    def __init__(self, queries: int) -> None:
        self.queries = queries

    def __enter__(self) -> Source:
        return self

    def __exit__(self, *_: object) -> None: ...

    def cursor(self) -> Source:
        return self

    def close(self) -> None: ...

    def execute(self, statement: str, values: object = None) -> None: ...

    def fetchone(self) -> tuple[bool]:
        self.queries -= 1
        return (self.queries >= 0,)

    def fetchall(self) -> list[Any]:
        return []


def test_a_clone_waits_until_its_slot_has_left_synchronized_standby_slots(
    settings: Settings, monkeypatch: pytest.MonkeyPatch
) -> None:
    source = Source(3)
    monkeypatch.setattr(clone, "POLL_S", 0.0)
    monkeypatch.setattr(clone, "connect_to", lambda *_: source)
    monkeypatch.setattr(clone, "run_copy", lambda *_, **__: (settings.volume / "pgdata.incoming").mkdir())
    fetch(settings, Volume(settings.volume), settings.peers[0], FIVE, lambda: None)
    assert source.queries < 0
    monkeypatch.setattr(clone, "RELEASED_S", 0.0)
    source.queries = 1 << 30
    with pytest.raises(TimeoutError, match="still lists this instance in synchronized_standby_slots"):
        fetch(replace(settings), Volume(settings.volume), settings.peers[0], FIVE, lambda: None)
