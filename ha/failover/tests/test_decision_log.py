"""Failovers and decisions survive a restart of the agent, and problems with their file affect nothing else."""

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
from ha.failover.decision_log import FILE, MAX_BYTES, MAX_ENTRIES, Decisions, History
from ha.failover.failover_log import Failovers
from ha.postgres.data_directory import LocalData, Volume
from ha.quorum.record import Epoch

TOOK = {"total": 0.25}


class AgentProcess:
    """One agent process on the volume."""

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


def restarted(settings: Settings) -> AgentProcess:
    agent = AgentProcess(settings)
    agent.history.save()
    return agent


def disk_full(*_: object) -> NoReturn:
    raise OSError(errno.ENOSPC, "full")


def test_decisions_and_failovers_survive_a_restart(settings: Settings) -> None:
    first, second = AgentProcess(settings), AgentProcess(settings)
    first.log.info("decision lead %d", 4)
    first.failovers.won(Epoch(4), TOOK)
    first.history.close()
    second.log.info("decision start")
    second.history.save()
    third = restarted(settings)
    assert (third.decided, third.failovers.known) == (["lead 4", "start"], first.failovers.known)
    assert Volume(settings.volume).inspect() == LocalData(present=False)


def test_the_file_size_is_bounded(settings: Settings) -> None:
    agent = AgentProcess(settings)
    for number in range(2 * MAX_ENTRIES):
        agent.log.info("decision %d %s", number, "\N{ELEPHANT}" * 5000)
    agent.history.save()
    assert (settings.volume / FILE).stat().st_size < MAX_BYTES
    assert [int(what.split()[0]) for what in restarted(settings).decided] == list(
        range(MAX_ENTRIES, 2 * MAX_ENTRIES)
    )


def test_nothing_is_written_without_a_change(settings: Settings, monkeypatch: pytest.MonkeyPatch) -> None:
    agent = restarted(settings)
    assert not (settings.volume / FILE).exists()
    agent.log.info("decision lead 4")
    agent.failovers.won(Epoch(4), TOOK)
    agent.history.save()
    monkeypatch.setattr(decision_log, "put", disk_full)
    agent.log.info("no decision")
    agent.log.info("decision back up: full")
    agent.failovers.merge_json(agent.failovers.to_json())
    agent.history.save()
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
def test_a_corrupt_file_is_replaced(settings: Settings, content: bytes) -> None:
    (settings.volume / FILE).write_bytes(content)
    agent = restarted(settings)
    agent.log.info("decision start")
    agent.history.save()
    assert restarted(settings).decided == ["start"]


def test_an_unreadable_file_gives_an_empty_history(settings: Settings) -> None:
    (settings.volume / FILE).mkdir()
    assert restarted(settings).decided == []


def test_a_write_that_fails_on_a_full_disk_is_retried(
    settings: Settings, monkeypatch: pytest.MonkeyPatch
) -> None:
    agent = AgentProcess(settings)
    agent.log.info("decision stop")
    with monkeypatch.context() as full:
        full.setattr(decision_log, "put", disk_full)
        agent.history.close()
    agent.history.save()
    assert restarted(settings).decided == ["stop"]


def test_a_stalled_disk_blocks_neither_logging_nor_shutdown(
    settings: Settings, monkeypatch: pytest.MonkeyPatch
) -> None:
    agent, goes_on, written = AgentProcess(settings), threading.Event(), list[Path]()
    monkeypatch.setattr(decision_log, "put", lambda file, _: (goes_on.wait(10), written.append(file)))
    agent.log.info("decision stand")
    agent.history.close()
    agent.log.info("decision lead 4")
    agent.failovers.won(Epoch(4), TOOK)
    assert (agent.decided, agent.epochs, written) == (["stand", "lead 4"], [4], [])
    goes_on.set()


def test_all_agents_drop_old_failovers_when_epochs_restart(settings: Settings) -> None:
    old = {"failovers": [{"epoch": epoch, "leader": "a", "at": 1.0, "seconds": TOOK} for epoch in (90, 1)]}
    (settings.volume / FILE).write_text(json.dumps({**old, "decisions": []}))
    founder, other = Failovers(settings), restarted(settings)
    founder.restart_epochs()
    founder.merge_json(old)
    time.sleep(0.002)
    founder.won(Epoch(1), TOOK)
    other.failovers.merge_json(founder.to_json())
    other.history.save()
    again = restarted(settings)
    again.failovers.merge_json(old)
    assert (again.epochs, again.failovers.known) == ([1], founder.known)


@pytest.mark.parametrize("since", [1e12, float("nan"), 10**400], ids=["future", "nan", "huge"])
def test_an_impossible_restart_time_hides_no_failover(settings: Settings, since: float) -> None:
    agent = AgentProcess(settings)
    agent.failovers.won(Epoch(4), TOOK)
    agent.failovers.merge_json({"failovers": [], "since": since})
    assert agent.epochs == [4]
