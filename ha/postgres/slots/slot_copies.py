"""Compare a standby's copies of the logical slots with the primary's slots.

PostgreSQL's slot sync worker makes the copies, with the help of ha/module/slot_copies.c. The agent reports missing
copies, lets a switchover wait for them, and removes two obstacles on a standby:

- **A consumer still reads a slot from the instance's time as primary.** It is disconnected, so the slot becomes a copy.
- **An unused slot without `failover` has the name of one of the primary's slots.** It is dropped.
"""

from __future__ import annotations

import logging
import threading
import time
from collections.abc import Collection, Iterable
from contextlib import closing, suppress
from dataclasses import dataclass
from typing import Any

import psycopg2

from ha.base.settings import Member, Settings
from ha.base.terminations import Reason, record
from ha.postgres.replication import connect_to
from ha.postgres.server import Server

__all__ = ["Repairs", "Slot", "SlotCopies", "needed_repairs"]

log = logging.getLogger("ha.logical_slots")
POLL_S = 0.05
SLOTS = """
SELECT slot_name::text, active_pid, failover, synced,
       slot_type = 'logical' AND NOT temporary AND invalidation_reason IS NULL AND confirmed_flush_lsn IS NOT NULL
       AND (failover OR NOT starts_with(slot_name, 'kube_flask_move_'))
FROM pg_replication_slots
"""
TERMINATE = "SELECT pg_terminate_backend(%s, 1000)"
DROP = """
SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name = %s AND pg_is_in_recovery()
"""


@dataclass(frozen=True)
class Slot:
    """A row of pg_replication_slots.

    reader: active_pid. is_copy: synced. is_lasting: logical, permanent, usable, and not a slot of `ha move`, which
    starts over after a failover.
    """

    name: str
    reader: int | None = None
    failover: bool = False
    is_copy: bool = False
    is_lasting: bool = True


@dataclass(frozen=True)
class Repairs:
    """What a standby needs: its slots whose consumers must be disconnected, those to drop, and the missing copies."""

    disconnected: tuple[Slot, ...] = ()
    dropped: tuple[str, ...] = ()
    lacking: tuple[str, ...] = ()


def needed_repairs(mine: Collection[Slot], theirs: Iterable[Slot], *, is_voting: bool = True) -> Repairs:
    """Compare the slots of a standby with those of its primary."""
    wanted = {slot.name for slot in theirs if slot.is_lasting}
    own = [slot for slot in mine if not slot.is_copy]
    return Repairs(
        # A `failover` slot cannot be created on a standby, so it is left over from this instance's time as primary.
        disconnected=tuple(slot for slot in own if slot.failover and slot.reader is not None),
        # Any other slot may belong to a consumer that decodes on this standby. A read replica needs no copy instead.
        dropped=tuple(
            slot.name
            for slot in own
            if is_voting and not slot.failover and slot.reader is None and slot.name in wanted
        ),
        lacking=tuple(sorted(wanted - {slot.name for slot in mine if slot.is_copy and slot.is_lasting})),
    )


class SlotCopies:
    """Maintains this instance's copies while it is a standby, and checks those of the others while it is primary."""

    def __init__(self, settings: Settings, server: Server) -> None:
        self._settings = settings
        self._server = server
        self.lacking: tuple[str, ...] = ()
        """The primary's slots that have no usable copy on this standby."""

    def repair(self, primary: Member) -> None:
        """Compare the local slots with the primary's, and remove the obstacles. Raises psycopg2.Error."""
        with closing(connect_to(self._settings, primary)) as session, session.cursor() as cursor:
            cursor.execute(SLOTS)
            theirs = _slots(cursor.fetchall())
        is_voting = not self._settings.self_member.is_reader
        todo = needed_repairs(_slots(self._server.query(SLOTS)), theirs, is_voting=is_voting)
        self.lacking = todo.lacking
        for slot in todo.disconnected:
            self._server.query(TERMINATE, (slot.reader,))
            record(Reason.STALE_SLOT, f"pid {slot.reader}", f"it reads slot {slot.name} on a former primary")
        for name in todo.dropped:
            self._server.query(DROP, (name,))
            log.info("dropped slot %s, so that the primary's slot of that name can be copied", name)

    def await_on(self, standbys: Collection[Member], within_s: float) -> list[str]:
        """Wait until these standbys have a copy of each local slot, and return the names of those that may lack one.

        Each standby has a thread, so that one that hangs delays neither the others nor the deadline. Raises
        psycopg2.Error.
        """
        originals = _slots(self._server.query(SLOTS))
        if not any(slot.is_lasting for slot in originals):
            return []
        deadline = time.monotonic() + within_s
        ready = {standby.name: threading.Event() for standby in standbys}

        def watch(standby: Member) -> None:
            with (
                suppress(psycopg2.Error, OSError),
                closing(connect_to(self._settings, standby)) as session,
                session.cursor() as cursor,
            ):
                while time.monotonic() < deadline:
                    cursor.execute(SLOTS)
                    if not needed_repairs(_slots(cursor.fetchall()), originals).lacking:
                        ready[standby.name].set()
                        return
                    time.sleep(POLL_S)

        threads = [
            threading.Thread(target=watch, args=(one,), name="slot copies", daemon=True) for one in standbys
        ]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join(max(0.0, deadline - time.monotonic()))
        return [name for name, event in ready.items() if not event.is_set()]


def _slots(rows: Iterable[tuple[Any, ...]]) -> list[Slot]:
    return [Slot(*row) for row in rows]
