"""Let consumers of logical replication slots with `failover` go on after a failover, and miss nothing.

Each standby's PostgreSQL copies these slots from its primary (sync_replication_slots). What is left to the agents:

**A consumer never has a change that the next primary lacks.** PostgreSQL hands a change over when every slot that
synchronized_standby_slots names has flushed it. The list names the standbys that stream in this epoch, and k of them
at the least; until there are as many it names NOBODY, for whom consumers wait. So a change that was handed over is on
k + 1 members, as an acknowledged write is, and whoever wins the next election has it for the same reason (failover.md).

That holds while the list changes, too, in whatever order processes read it: each list is enough by itself, the one that
PostgreSQL starts with is NOBODY, and a slot is of one epoch. Only a copy of the primary moves the slot of a member that
could not vote with it: it begins when no list names that slot any more (`is_awaited`).

**Each standby has a copy.** What keeps PostgreSQL from making one is put right once the standby follows another primary
(slot_copies.py), and not before: it might have been elected again, with the slots of its time as primary.

**Nobody waits for any of this.** It runs in threads of its own without the vote's lock, and changes no setting that an
election looks at.
"""

from __future__ import annotations

import logging
from collections.abc import Collection, Iterable
from functools import cache
from pathlib import Path

import psycopg2
import psycopg2.extensions

from ha.base.atomic_file import put
from ha.base.settings import Settings
from ha.postgres.alter_system import Values, contexts, wal_level
from ha.postgres.health import Sampler
from ha.postgres.server import Server, slot_name
from ha.postgres.slots.absent_standby import forget_dead_rows
from ha.postgres.slots.slot_copies import SlotCopies
from ha.postgres.slots.wal_limit import SlotRoom
from ha.postgres.status import NodeStatus
from ha.quorum.record import Epoch
from ha.quorum.vote_record import Voter

__all__ = ["NOBODY", "LogicalSlots", "awaited", "decoders", "is_awaited", "keep_wal_level"]

log = logging.getLogger("ha.logical_slots")
NOBODY = "no_standby_yet"
"""A slot that never exists; kube-flask.conf names it, too, until the file below is there."""
FILE = "consumers.conf"
"""In the run folder; kube-flask.conf includes it where WAL is logical."""
LOGICAL = "wal_level = logical\n"
LIBRARIES = Path("/usr/lib/postgresql/17/lib")
DECODES = b"_PG_output_plugin_init"
"""The function by which PostgreSQL knows a library that decodes changes."""
BUILT_IN = ("pgoutput", "test_decoding")
AWAITED = "SELECT %s = ANY (string_to_array(current_setting('synchronized_standby_slots', true), ', '))"


def awaited(streaming: Iterable[str], needed: int) -> str:
    """Return the value of synchronized_standby_slots. streaming: the slots of standbys that stream; needed: k."""
    slots = sorted(streaming)
    return ", ".join(slots) if len(slots) >= needed else NOBODY


def is_awaited(primary: psycopg2.extensions.connection, slot: str) -> bool:
    """Return whether this primary hands consumers the changes that this slot has flushed. Raises psycopg2.Error."""
    with primary.cursor() as cursor:
        cursor.execute(AWAITED, (slot,))
        return cursor.fetchone() == (True,)


def keep_wal_level(wanted: Values, slots: Collection[str]) -> Values:
    """Keep wal_level logical while there are logical slots: with a lower one PostgreSQL exits at once."""
    if not slots or wal_level(wanted) == "logical":
        return wanted
    log.warning("wal_level stays logical until these replication slots are dropped: %s", ", ".join(slots))
    return {**wanted, "wal_level": "logical"}


@cache
def decoders(folder: Path = LIBRARIES) -> str:
    """Return the configuration line that allows the image's output plugins; it is empty before PostgreSQL 17.11.

    From then on PostgreSQL takes only those that are named. Who builds a package into the image trusts it.
    """
    if "output_plugin_libraries" not in contexts():
        return ""
    found = (file.stem for file in sorted(folder.glob("*.so")) if DECODES in file.read_bytes())
    return f"output_plugin_libraries = '{', '.join(dict.fromkeys([*BUILT_IN, *found]))}'\n"


class LogicalSlots:
    """Keeps synchronized_standby_slots in step with the sampler, and more rarely looks after the slots themselves."""

    def __init__(self, settings: Settings, voter: Voter, server: Server, sampler: Sampler) -> None:
        self._settings = settings
        self._voter = voter
        self._server = server
        self._sampler = sampler
        self._room = SlotRoom(settings, server)
        self._copies = SlotCopies(settings, server)
        self._told = NOBODY

    def begin(self) -> None:
        """Before a start, make consumers wait, as no standby streams yet. A promotion then needs no reload for that.

        Raises OSError and CommandFailed.
        """
        self._write(NOBODY)
        self._room.begin()

    @property
    def problems(self) -> tuple[str, ...]:
        """Warnings about the slots here, one sentence each."""
        lacking = self._copies.lacking if self._sampler.status.role == "standby" else ()
        copies = (
            f"{self._settings.me} has no copy yet of the replication slot {name}, and makes one while it is read"
            for name in lacking
        )
        return (*copies, *self._room.idle)

    @property
    def _is_logical(self) -> bool:
        return LOGICAL in (self._settings.run / "kube-flask.conf").read_text()

    def visit(self) -> None:
        """On a primary, name the standbys that consumers wait for. Raises OSError."""
        leads, status = self._voter.leads, self._sampler.status
        if leads is not None and status.role == "primary" and self._is_logical:
            self._tell(leads, status)

    def keep(self) -> None:
        """Look after the slots themselves, which may take a minute. Raises psycopg2.Error and OSError."""
        following, status = self._voter.following, self._sampler.status
        if status.role not in ("primary", "standby"):
            return
        self._room.visit()
        if status.role == "primary":
            forget_dead_rows(self._settings, self._server)
        if following is not None and status.streaming and self._is_logical:
            self._copies.look_after(self._voter.owner(following))

    def _tell(self, epoch: Epoch, status: NodeStatus) -> None:
        """Name the standbys that stream; each reload makes every backend read its configuration again."""
        names = {replica.name for replica in status.replicas if replica.state == "streaming"}
        listed = self._voter.started_with
        slots = [slot_name(peer, epoch) for peer in listed.peers if peer.name in names]
        value = awaited(slots, listed.sync_standbys)
        if value == self._told:
            return
        self._write(value)
        self._server.reload()
        log.info("consumers of changes wait for %s", value or "nobody")

    def _write(self, value: str) -> None:
        more = decoders() if self._is_logical else ""
        put(self._settings.run / FILE, f"synchronized_standby_slots = '{value}'\n{more}")
        self._told = value
