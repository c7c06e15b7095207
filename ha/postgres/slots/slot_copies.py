"""On a standby, remove what keeps PostgreSQL from copying consumers' slots, and report the copies that are missing.

PostgreSQL copies one slot after the other, and ends at the first that it cannot copy (slotsync.c): one consumer that is
away would keep this standby from having the slots of all. There are two such obstacles.

- **The standby has a slot of that name which is no copy**, from its own time as primary. It is dropped.
- **The copy is ahead of the primary's slot**, as the consumer read from an earlier primary last, and has not come back
  yet. What it confirmed there it never asks for again, and the present primary has all that was ever handed over
  (logical_slots.py). So the primary's slot goes forward to where the copy is.
"""

from __future__ import annotations

import logging
from collections.abc import Iterable
from contextlib import closing, suppress
from dataclasses import dataclass
from typing import Any

import psycopg2
import psycopg2.errors

from ha.base.settings import Member, Settings
from ha.postgres.replication import connect_to
from ha.postgres.server import Server
from ha.postgres.wal.wal_names import parse_lsn, show_lsn

__all__ = ["Due", "Slot", "SlotCopies", "due"]

log = logging.getLogger("ha.logical_slots")
ADVANCE_S = 60.0
"""The timeout for advancing a slot, which reads all WAL from the oldest transaction that was open then."""
LOOK = """
SELECT slot_name::text, confirmed_flush_lsn::text, active_pid, failover, synced,
       NOT temporary AND invalidation_reason IS NULL FROM pg_replication_slots
"""
END = "SELECT pg_terminate_backend(%s, 1000)"
DROP = """
SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name = %s AND pg_is_in_recovery()
"""
ADVANCE = "SELECT pg_replication_slot_advance(%s, %s)"


@dataclass(frozen=True)
class Slot:
    """A slot as a server shows it. confirmed: how far its consumer has all changes. reader: the pid that reads it.

    failover: standbys are to have copies. is_copy: it is one. is_good: it is complete and still has its WAL.
    """

    name: str
    confirmed: int = 0
    reader: int | None = None
    failover: bool = False
    is_copy: bool = False
    is_good: bool = True


@dataclass(frozen=True)
class Due:
    """What a standby has to do. forward: the primary's slots to advance, with their LSNs. lacking: missing copies."""

    dropped: tuple[Slot, ...]
    forward: dict[str, int]
    lacking: tuple[str, ...]


def due(mine: Iterable[Slot], theirs: Iterable[Slot]) -> Due:
    """Compare the slots of a standby with those of its primary."""
    here = {slot.name: slot for slot in mine}
    wanted = {slot.name: slot for slot in theirs if slot.failover and slot.is_good}
    copies = {name: slot for name, slot in here.items() if slot.is_copy and slot.is_good}
    return Due(
        # With `failover` none can be made on a standby. Another one may be in use by who reads changes from here.
        dropped=tuple(
            slot
            for slot in here.values()
            if not slot.is_copy and (slot.failover or (slot.name in wanted and slot.reader is None))
        ),
        forward={
            name: copies[name].confirmed
            for name, slot in wanted.items()
            if name in copies and slot.reader is None and slot.confirmed < copies[name].confirmed
        },
        lacking=tuple(sorted(wanted.keys() - copies.keys())),
    )


class SlotCopies:
    """Looks after one standby's copies of the logical slots."""

    def __init__(self, settings: Settings, server: Server) -> None:
        self._settings = settings
        self._server = server
        self.lacking: tuple[str, ...] = ()
        """The slots whose consumers would find none here."""

    def look_after(self, primary: Member) -> None:
        """Compare the slots here with the primary's, and drop or advance what is due. Raises psycopg2.Error."""
        with closing(connect_to(self._settings, primary, ADVANCE_S)) as session, session.cursor() as cursor:
            cursor.execute(LOOK)
            todo = due(_slots(self._server.query(LOOK)), _slots(cursor.fetchall()))
            self.lacking = todo.lacking
            for slot in todo.dropped:
                self._drop(slot)
            for name, lsn in todo.forward.items():
                # Its consumer may just have come back, or another standby does the same.
                with suppress(psycopg2.errors.ObjectInUse):
                    cursor.execute(ADVANCE, (name, show_lsn(lsn)))
                    log.info(
                        "%s goes on at %s on %s: its consumer has been there",
                        name,
                        show_lsn(lsn),
                        primary.name,
                    )

    def _drop(self, slot: Slot) -> None:
        if slot.reader is not None:
            self._server.query(END, (slot.reader,))
        self._server.query(DROP, (slot.name,))
        log.info("dropped the slot %s of its time as primary: it comes anew from the present one", slot.name)


def _slots(rows: Iterable[tuple[Any, ...]]) -> list[Slot]:
    return [Slot(name, parse_lsn(confirmed), *more) for name, confirmed, *more in rows]
