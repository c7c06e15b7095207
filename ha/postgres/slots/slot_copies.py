"""On a standby, remove obstacles to logical slot synchronization, and report the slots that are not synchronized.

PostgreSQL synchronizes slots one by one and stops at the first failure (slotsync.c), so one disconnected consumer could
block the slots of all others. There are two obstacles.

- **The standby has its own slot of the same name**, from its time as primary. That slot is dropped.
- **The standby's copy is ahead of the primary's slot**, because the consumer last read from a previous primary and has
  not reconnected. The consumer never requests changes that it has confirmed, and the current primary has every change
  that was ever sent. So the primary's slot is advanced to the position of the copy.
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
from ha.base.terminations import Reason, record
from ha.postgres.replication import connect_to
from ha.postgres.server import Server
from ha.postgres.wal.wal_names import parse_lsn, show_lsn

__all__ = ["Repairs", "Slot", "SlotCopies", "needed_repairs"]

log = logging.getLogger("ha.logical_slots")
ADVANCE_S = 60.0
"""The timeout for advancing a slot, which reads all WAL from the slot's restart_lsn on."""
SLOTS = """
SELECT slot_name::text, confirmed_flush_lsn::text, active_pid, failover, synced,
       NOT temporary AND invalidation_reason IS NULL FROM pg_replication_slots
"""
TERMINATE = "SELECT pg_terminate_backend(%s, 1000)"
DROP = """
SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name = %s AND pg_is_in_recovery()
"""
ADVANCE = "SELECT pg_replication_slot_advance(%s, %s)"


@dataclass(frozen=True)
class Slot:
    """A row of pg_replication_slots.

    confirmed: confirmed_flush_lsn. reader: active_pid. is_copy: synced. is_good: neither temporary nor invalidated.
    """

    name: str
    confirmed: int = 0
    reader: int | None = None
    failover: bool = False
    is_copy: bool = False
    is_good: bool = True


@dataclass(frozen=True)
class Repairs:
    """The slot repairs that a standby needs.

    dropped: local slots to drop. forward: the primary's slots to advance, with their LSNs. lacking: missing copies.
    """

    dropped: tuple[Slot, ...]
    forward: dict[str, int]
    lacking: tuple[str, ...]


def needed_repairs(mine: Iterable[Slot], theirs: Iterable[Slot]) -> Repairs:
    """Compare the slots of a standby with those of its primary."""
    here = {slot.name: slot for slot in mine}
    wanted = {slot.name: slot for slot in theirs if slot.failover and slot.is_good}
    copies = {name: slot for name, slot in here.items() if slot.is_copy and slot.is_good}
    return Repairs(
        # A `failover` slot cannot be created on a standby, so one that is not a synchronized copy is left over from
        # this instance's time as primary. Any other slot may have a consumer that decodes on this standby. It is
        # dropped only if it is inactive and has the name of one of the primary's failover slots.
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
    """Maintains one standby's copies of the logical slots."""

    def __init__(self, settings: Settings, server: Server) -> None:
        self._settings = settings
        self._server = server
        self.lacking: tuple[str, ...] = ()
        """The primary's failover slots that have no usable copy on this standby."""

    def repair(self, primary: Member) -> None:
        """Compare the local slots with the primary's, and drop or advance slots as needed. Raises psycopg2.Error."""
        with closing(connect_to(self._settings, primary, ADVANCE_S)) as session, session.cursor() as cursor:
            cursor.execute(SLOTS)
            todo = needed_repairs(_slots(self._server.query(SLOTS)), _slots(cursor.fetchall()))
            self.lacking = todo.lacking
            for slot in todo.dropped:
                self._drop(slot)
            for name, lsn in todo.forward.items():
                # The slot is in use if its consumer has just reconnected, or if another standby is advancing it.
                with suppress(psycopg2.errors.ObjectInUse):
                    cursor.execute(ADVANCE, (name, show_lsn(lsn)))
                    log.info(
                        "advanced slot %s to %s on %s: its consumer has already confirmed that position",
                        name,
                        show_lsn(lsn),
                        primary.name,
                    )

    def _drop(self, slot: Slot) -> None:
        if slot.reader is not None:
            self._server.query(TERMINATE, (slot.reader,))
            record(Reason.STALE_SLOT, f"pid {slot.reader}", f"it reads slot {slot.name} on a former primary")
        self._server.query(DROP, (slot.name,))
        log.info(
            "dropped slot %s from this instance's time as primary, so that it can be synchronized", slot.name
        )


def _slots(rows: Iterable[tuple[Any, ...]]) -> list[Slot]:
    return [Slot(name, parse_lsn(confirmed), *more) for name, confirmed, *more in rows]
