"""Failovers and decisions outlive the agent, and their file costs nothing else."""

from __future__ import annotations

import errno
import json
import logging
import threading
import time
from pathlib import Path
from typing import NoReturn

import pytest

from ha.base.settings import Settings
from ha.failover import decision_log
from ha.failover.decision_log import FILE, KEPT, MOST_BYTES, Decisions, History
from ha.failover.failover_log import Failovers
from ha.postgres.data_directory import LocalData, Volume
from ha.quorum.record import Epoch

TOOK = {"total": 0.25}


class Life:
    """One run of an agent on the volume."""

    def __init__(self, settings: Settings) -> None:
        self.failovers, self.decisions = Failovers(settings), Decisions()
        self.history = History(settings.volume, self.failovers, self.decisions)
        self.log = logging.Logger("ha")
        self.log.addHandler(self.decisions)

    @property
    def decided(self) -> list[str]:
        return [one.what for one in self.decisions.known]

    @property
    def epochs(self) -> list[int]:
        return [one.epoch for one in self.failovers.known]


def restarted(settings: Settings) -> Life:
    life = Life(settings)
    life.history.keep()
    return life


def no_room(*_: object) -> NoReturn:
    raise OSError(errno.ENOSPC, "full")


def test_both_outlive_a_restart(settings: Settings) -> None:
    first, second = Life(settings), Life(settings)
    first.log.info("decision lead %d", 4)
    first.failovers.won(Epoch(4), TOOK)
    first.history.close()
    second.log.info("decision start")
    second.history.keep()
    third = restarted(settings)
    assert (third.decided, third.failovers.known) == (["lead 4", "start"], first.failovers.known)
    assert Volume(settings.volume).inspect() == LocalData(present=False)


def test_the_file_is_bounded(settings: Settings) -> None:
    life = Life(settings)
    for number in range(2 * KEPT):
        life.log.info("decision %d %s", number, "\N{ELEPHANT}" * 5000)
    life.history.keep()
    assert (settings.volume / FILE).stat().st_size < MOST_BYTES
    assert [int(what.split()[0]) for what in restarted(settings).decided] == list(range(KEPT, 2 * KEPT))


def test_nothing_is_written_without_news(settings: Settings, monkeypatch: pytest.MonkeyPatch) -> None:
    life = restarted(settings)
    assert not (settings.volume / FILE).exists()
    life.log.info("decision lead 4")
    life.failovers.won(Epoch(4), TOOK)
    life.history.keep()
    monkeypatch.setattr(decision_log, "put", no_room)
    life.log.info("no decision")
    life.log.info("decision back up: full")
    life.failovers.hear(life.failovers.to_json())
    life.history.keep()
    restarted(settings)


@pytest.mark.parametrize(
    "content",
    [
        *(b"", b"\0\xff", b'{"failovers": [{"ep', b"[]", b"null", b"[" * 100_000),
        b'{"decisions": [1], "failovers": []}',
        b'{"decisions": [], "failovers": [{}]}',
        b'{"decisions": [], "failovers": [], "since": "x"}',
    ],
    ids=lambda content: repr(content[:50]),
)
def test_a_useless_file_is_replaced(settings: Settings, content: bytes) -> None:
    (settings.volume / FILE).write_bytes(content)
    life = restarted(settings)
    life.log.info("decision start")
    life.history.keep()
    assert restarted(settings).decided == ["start"]


def test_an_unreadable_file_is_no_history(settings: Settings) -> None:
    (settings.volume / FILE).mkdir()
    assert restarted(settings).decided == []


def test_what_a_full_disk_refuses_is_written_later(
    settings: Settings, monkeypatch: pytest.MonkeyPatch
) -> None:
    life = Life(settings)
    life.log.info("decision stop")
    with monkeypatch.context() as full:
        full.setattr(decision_log, "put", no_room)
        life.history.close()
    life.history.keep()
    assert restarted(settings).decided == ["stop"]


def test_nobody_waits_for_a_stalled_disk(settings: Settings, monkeypatch: pytest.MonkeyPatch) -> None:
    life, goes_on, written = Life(settings), threading.Event(), list[Path]()
    monkeypatch.setattr(decision_log, "put", lambda file, _: (goes_on.wait(10), written.append(file)))
    life.log.info("decision stand")
    life.history.close()
    life.log.info("decision lead 4")
    life.failovers.won(Epoch(4), TOOK)
    assert (life.decided, life.epochs, written) == (["stand", "lead 4"], [4], [])
    goes_on.set()


def test_failovers_end_everywhere_when_epochs_begin_anew(settings: Settings) -> None:
    old = {"failovers": [{"epoch": epoch, "leader": "a", "at": 1.0, "seconds": TOOK} for epoch in (90, 1)]}
    (settings.volume / FILE).write_text(json.dumps({**old, "decisions": []}))
    founder, other = Failovers(settings), restarted(settings)
    founder.begin_anew()
    founder.hear(old)
    time.sleep(0.002)
    founder.won(Epoch(1), TOOK)
    other.failovers.hear(founder.to_json())
    other.history.keep()
    again = restarted(settings)
    again.failovers.hear(old)
    assert (again.epochs, again.failovers.known) == ([1], founder.known)


@pytest.mark.parametrize("since", [1e12, float("nan"), 10**400], ids=["future", "nan", "huge"])
def test_a_beginning_that_cannot_be_hides_nothing(settings: Settings, since: float) -> None:
    life = Life(settings)
    life.failovers.won(Epoch(4), TOOK)
    life.failovers.hear({"failovers": [], "since": since})
    assert life.epochs == [4]
