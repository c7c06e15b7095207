"""A primary's archiver for unit tests. PostgreSQL and pgBackRest are stand-ins."""

from __future__ import annotations

import hashlib
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from ha.backup.catalog import Stanza
from ha.backup.identity.copy_or_replacement import Installation, Place
from ha.backup.identity.installation_state import InstallationState
from ha.backup.pgbackrest import PgBackRest
from ha.backup.wal_archiving import archiving as tested
from ha.backup.wal_archiving.archiving import Archiving, Poll
from ha.backup.wal_archiving.wal_retention import WalRetention
from ha.base.process import CommandFailed
from ha.base.tests.test_settings import backup_settings
from ha.postgres.monitoring.status import NodeStatus
from ha.postgres.wal.wal_names import SEGMENT_BYTES, Ancestor, Segment
from ha.quorum.record import Epoch, Record
from ha.tests.stand_ins import World

FOUR, LINEAGE = Epoch(4), "20261218-210405-3f9c"
ME = Installation("ours", Place("kube-flask/postgres"))
ZEROS = hashlib.sha1(bytes(SEGMENT_BYTES)).hexdigest()


class Noted(PgBackRest):
    """A fake pgBackRest that records which files were archived."""

    made: list[str]
    pushed: list[str]
    there: Stanza
    others: tuple[Stanza, ...] = ()
    is_away = False
    last_checksum = ZEROS
    history: tuple[int, tuple[Ancestor, ...]] | None = None
    """The newest history file's timeline and content."""

    def configure(self, lineage: str) -> None: ...

    def create(self, lineage: str) -> None:
        self.made.append(lineage)

    def stanzas(self) -> list[Stanza]:
        return [self.there, *self.others]

    def names(self, stanza, *options, within=""):
        return {f"{self.history[0]:08X}.history": {}} if self.history else {}

    def ancestors(self, stanza, timeline):
        return self.history[1]

    def checksum(self, stanza, segment):
        return self.last_checksum

    def stored(self, stanza: Stanza, segments: Sequence[Segment]) -> list[Segment]:
        return list(segments)

    def push(self, lineage: str, file: Path) -> None:
        if self.is_away:
            raise CommandFailed(["pgbackrest"], 49, "ERROR: [049]: timeout")
        self.pushed.append(file.name)


def names(*segments: tuple[int, int]) -> list[str]:
    """Return the file names of these segments, each given as (timeline, number)."""
    return [Segment(number, timeline).name for timeline, number in segments]


class Primary:
    """One instance with WAL up to segment 5 on timeline 2, which began within segment 3."""

    uploads_in_parallel = False
    """Parallel uploads end in any order, so only the tests of that feature have them."""

    def __init__(self, world: World, monkeypatch: pytest.MonkeyPatch) -> None:
        settings = replace(world.instance.settings, backup=backup_settings("volume"))
        self.voter, self.answers = world.instance.voter, dict[str, NodeStatus | None]()
        self.known: dict[str, tuple[str | None, str | None]] = {}
        """The owner and the doubt that the database has for each lineage."""
        self.beats = self.checkpoints = 0
        self.status = NodeStatus("postgres-1", "standby", lsn=5 * SEGMENT_BYTES + 500)
        self.installation = InstallationState(settings)
        self.installation.now = ME
        self.tool = Noted(settings)
        monkeypatch.setattr(tested, "PgBackRest", lambda *_, **__: self.tool)
        self.settings, self.server = settings, world.postgres
        self.altered = world.instance.control.altered
        self.tool.made, self.tool.pushed = [], []
        self.tool.there = Stanza(LINEAGE, archive="17-1", last=Segment(1, 1))
        self.look = Poll(4, 5 * SEGMENT_BYTES + 500, 2, {})
        self.restart_agent()
        monkeypatch.setattr(tested, "CALM_S", 0)
        monkeypatch.setattr(world.postgres, "query", self.query)
        self.run = settings.run
        self.wal = settings.volume / "pgdata" / "pg_wal"
        self.wal.mkdir(parents=True)
        (self.wal / "00000002.history").write_text("1\t0/3000060\tno recovery target specified\n")
        for name in names((1, 1), (1, 2), (1, 3), (2, 3), (2, 4), (2, 5)):
            (self.wal / name).touch()

    def query(
        self, sql: str, values: tuple[Any, ...] = (), dbname: str = "postgres"
    ) -> list[tuple[Any, ...]]:
        self.beats += sql == tested.BEAT
        self.checkpoints += sql == "CHECKPOINT"
        return [(name, *row) for name, row in self.known.items()] if "SELECT lineage" in sql else []

    def restart_agent(self) -> None:
        self.archiving = Archiving(
            self.settings,
            self.voter,
            self.server,
            lambda: self.answers,
            lambda: self.status,
            self.installation,
            WalRetention(self.settings.run, self.altered),
        )
        self.archiving._poll = lambda: self.look
        self.archiving._lineages._record_in_database = self.note
        if not self.uploads_in_parallel:
            self.archiving._window = lambda: 1

    def note(self, lineage: str, doubt: str) -> None:
        self.known[lineage] = self.installation.now.id, doubt

    def lead(self) -> None:
        self.voter.persist(Record(FOUR, FOUR, leading=FOUR, lineage=LINEAGE))
        self.voter.primary_in_epoch = FOUR
        self.status = replace(self.status, role="primary")

    def confirm(self, lsn: int) -> None:
        self.look = replace(self.look, lsn=lsn, flushed={"postgres-0": lsn})
        self.status = replace(self.status, lsn=lsn)

    @property
    def kept(self) -> str:
        """Return the wal_keep_size that the agent has set, which is empty while the default suffices."""
        self.archiving.keeper.poll()
        file = self.run / "wal-kept.conf"
        return file.read_text().strip() if file.exists() else ""


def opened(primary: Primary, up_to: int = 6) -> None:
    primary.lead()
    primary.archiving.run_once()
    primary.confirm(up_to * SEGMENT_BYTES)
    primary.archiving.run_once()
