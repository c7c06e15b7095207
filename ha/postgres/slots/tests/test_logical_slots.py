"""For whom consumers of changes wait, and with what they read."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from ha.base.settings import Member, Settings
from ha.postgres import clone
from ha.postgres.clone import fetch
from ha.postgres.data_directory import Volume
from ha.postgres.health import Sampler
from ha.postgres.server import render_config
from ha.postgres.slots import logical_slots
from ha.postgres.slots.logical_slots import NOBODY, LogicalSlots, awaited, decoders, keep_wal_level
from ha.postgres.status import NodeStatus, Replica
from ha.quorum.vote_record import Voter
from ha.tests.stand_ins import FIVE, Postgres

SEVEN = type(FIVE)(7)


@pytest.mark.parametrize(
    ("streaming", "needed", "expected"),
    [
        pytest.param(["b", "a"], 1, "a, b", id="all that stream"),
        pytest.param(["a"], 1, "a", id="a lost one stops nobody"),
        pytest.param([], 1, NOBODY, id="nobody to confirm"),
        pytest.param(["a"], 2, NOBODY, id="too few of five"),
        pytest.param([], 0, "", id="one instance alone"),
    ],
)
def test_consumers_wait_for_standbys_that_stream_and_never_for_too_few(
    streaming: list[str], needed: int, expected: str
) -> None:
    assert awaited(streaming, needed) == expected


@pytest.mark.parametrize(
    ("wanted", "slots", "level"),
    [
        pytest.param({}, [], None, id="nobody asks"),
        pytest.param({"wal_level": "replica"}, [], "replica", id="lowered after the last slot"),
        pytest.param({"wal_level": "logical"}, ["shop"], "logical", id="as it was"),
        pytest.param({"wal_level": "LOGICAL"}, ["shop"], "LOGICAL", id="as PostgreSQL takes it, too"),
        pytest.param({"wal_level": "replica"}, ["shop"], "logical", id="lowered too early"),
        pytest.param({}, ["shop"], "logical", id="reset too early"),
    ],
)
def test_wal_level_is_not_lowered_under_a_slot(
    wanted: dict[str, str], slots: list[str], level: str | None, caplog: pytest.LogCaptureFixture
) -> None:
    assert keep_wal_level(wanted, slots).get("wal_level") == level
    assert ("until these replication slots are dropped: shop" in caplog.text) == (
        wanted.get("wal_level") != level
    )


class Asked(Postgres):
    """Notes reloads."""

    reloads = 0

    def reload(self) -> None:
        self.reloads += 1


class Slots(LogicalSlots):
    """Of postgres-1, with what it needs."""

    def __init__(self, settings: Settings, wal_level: str = "logical") -> None:
        render_config(settings, wanted={"wal_level": wal_level})
        self.settings, self.voter = settings, Voter(settings)
        self.server = Asked(settings, Volume(settings.volume), lambda: None)
        self.sampler = Sampler(self.server, settings.me)
        super().__init__(settings, self.voter, self.server, self.sampler)

    def look(self, role: str, *streaming: str, receives: bool = False) -> None:
        replicas = tuple(Replica(name, "streaming", "quorum", 0) for name in streaming)
        self.server.says = NodeStatus("postgres-1", role, replicas=replicas, streaming=receives)
        self.sampler.look()
        self.visit()

    @property
    def said(self) -> str:
        return (self.settings.run / "consumers.conf").read_text()


def test_the_list_changes_with_those_that_stream(settings: Settings) -> None:
    slots = Slots(settings)
    slots.voter.leads = FIVE
    slots.look("primary")
    assert slots.server.reloads == 0, "a promotion goes on without one"
    slots.look("primary", "postgres-0", "postgres-2")
    slots.look("primary", "postgres-0", "postgres-2")
    assert slots.said == "synchronized_standby_slots = 'node_1000_epoch_5, node_1002_epoch_5'\n"
    assert slots.server.reloads == 1
    slots.look("primary", "postgres-2", "pg_basebackup", "a consumer")
    assert slots.said == "synchronized_standby_slots = 'node_1002_epoch_5'\n"
    slots.look("primary")
    assert slots.said == f"synchronized_standby_slots = '{NOBODY}'\n"
    assert slots.server.reloads == 3


def test_a_list_of_an_earlier_life_ends_with_it(settings: Settings) -> None:
    slots = Slots(settings)
    slots.voter.leads = FIVE
    slots.look("primary", "postgres-0")
    slots.begin()
    assert slots.said == f"synchronized_standby_slots = '{NOBODY}'\n"
    slots.look("primary", "postgres-0")
    assert slots.said == "synchronized_standby_slots = 'node_1000_epoch_5'\n"


def test_without_logical_wal_nothing_is_said(settings: Settings) -> None:
    slots = Slots(settings, "replica")
    slots.voter.leads = FIVE
    slots.look("primary", "postgres-0")
    assert not (settings.run / "consumers.conf").exists()
    assert "standby_slots" not in (settings.run / "kube-flask.conf").read_text()


def test_postgresql_starts_with_a_list_that_lets_nobody_ahead(settings: Settings) -> None:
    Slots(settings)
    assert f"synchronized_standby_slots = '{NOBODY}'\n" in (settings.run / "kube-flask.conf").read_text()


class Copies:
    """Asks nobody; `seen` is whose slots were looked at."""

    lacking = ("shop",)

    def __init__(self) -> None:
        self.seen: list[str] = []

    def look_after(self, primary: Member) -> None:
        self.seen.append(primary.name)


@pytest.mark.parametrize(("wal_level", "seen"), [("logical", ["postgres-2"]), ("replica", [])])
def test_a_standby_looks_after_its_copies_and_tells_what_it_lacks(
    settings: Settings, wal_level: str, seen: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    slots, copies = Slots(settings, wal_level), Copies()
    monkeypatch.setattr(slots, "_copies", copies)
    monkeypatch.setattr(slots._room, "visit", lambda: None)
    leading: list[str] = []
    monkeypatch.setattr(logical_slots, "forget_dead_rows", lambda *_: leading.append("a primary"))
    slots.look("standby", receives=True)
    slots.keep()
    assert not copies.seen, "it follows nobody yet"
    slots.voter.following = FIVE
    slots.keep()
    assert copies.seen == seen
    assert ["replication slot shop" in told for told in slots.problems] == [True]
    assert not leading
    slots.look("primary")
    slots.keep()
    assert (copies.seen, slots.problems, leading) == (seen, (), ["a primary"])


def test_what_the_image_has_to_decode_changes_may_be_used(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name, content in (("wal2json", b"\0_PG_output_plugin_init\0"), ("pgcrypto", b"\0_PG_init\0")):
        (tmp_path / f"{name}.so").write_bytes(content)
    monkeypatch.setattr(logical_slots, "contexts", lambda: {"output_plugin_libraries": "superuser"})
    assert decoders(tmp_path) == "output_plugin_libraries = 'pgoutput, test_decoding, wal2json'\n"
    monkeypatch.setattr(logical_slots, "contexts", dict)
    assert decoders(tmp_path / "an older PostgreSQL") == ""


class Source:
    """A primary that counts on this instance until its agent has looked so often."""

    def __init__(self, looks: int) -> None:
        self.looks = looks

    def __enter__(self) -> Source:
        return self

    def __exit__(self, *_: object) -> None: ...

    def cursor(self) -> Source:
        return self

    def close(self) -> None: ...

    def execute(self, statement: str, values: object = None) -> None: ...

    def fetchone(self) -> tuple[bool]:
        self.looks -= 1
        return (self.looks >= 0,)

    def fetchall(self) -> list[Any]:
        return []


def test_a_copy_begins_when_no_consumer_counts_on_this_instance(
    settings: Settings, monkeypatch: pytest.MonkeyPatch
) -> None:
    source = Source(3)
    monkeypatch.setattr(clone, "POLL_S", 0.0)
    monkeypatch.setattr(clone, "connect_to", lambda *_: source)
    monkeypatch.setattr(clone, "run_copy", lambda *_, **__: (settings.volume / "pgdata.incoming").mkdir())
    fetch(settings, Volume(settings.volume), settings.peers[0], FIVE, lambda: None)
    assert source.looks < 0
    monkeypatch.setattr(clone, "RELEASED_S", 0.0)
    source.looks = 1 << 30
    with pytest.raises(TimeoutError, match="takes this node for a standby"):
        fetch(replace(settings), Volume(settings.volume), settings.peers[0], FIVE, lambda: None)
