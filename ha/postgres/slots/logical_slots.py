"""Let consumers of logical replication slots resume after a failover without missing changes.

The module gives each slot the flag `failover` (ha/module/failover_slots.c), and PostgreSQL synchronizes it to each
standby. The agents guarantee the rest. Below, k is the number of standbys that must acknowledge a commit.

**A consumer never receives a change that the next primary lacks.** PostgreSQL sends a change once every slot in
synchronized_standby_slots has flushed it. The list names the standbys that stream in this epoch, if there are at least
k. Otherwise it names a nonexistent slot, which makes consumers wait. So a change that was sent is on k + 1 instances,
like an acknowledged write, and the winner of the next election has it too.

This also holds while the list changes, in whatever order processes reload it: each list is sufficient by itself,
PostgreSQL starts with the nonexistent slot, and every slot belongs to one epoch. Only a clone advances the slot of an
instance that cannot vote, so a clone waits until its slot has left the list (`is_awaited`).

**Each standby has a copy of each slot.** Obstacles to synchronization are removed once the standby follows another
primary (slot_copies.py). Until then a former primary might be reelected, and would need its own slots again. A
switchover waits for the copies.

**None of this delays a failover.** It runs in separate threads without the vote lock, and changes no parameter that an
election depends on.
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
from ha.postgres.config.alter_system import Values, contexts, wal_level
from ha.postgres.conninfo import slot_name
from ha.postgres.monitoring.health import Sampler
from ha.postgres.monitoring.status import NodeStatus
from ha.postgres.server import Server
from ha.postgres.slots.abandoned_slots import slot_warnings
from ha.postgres.slots.absent_standby import clear_stale_xmins
from ha.postgres.slots.archive_slot import remove_unwanted_slot
from ha.postgres.slots.slot_copies import SlotCopies
from ha.postgres.slots.wal_limit import SlotWalLimit
from ha.postgres.version import active, libraries
from ha.quorum.record import Epoch
from ha.quorum.vote_record import Voter

__all__ = [
    "NO_STANDBY",
    "LogicalSlots",
    "is_awaited",
    "keep_wal_level",
    "output_plugins",
    "synchronized_slots",
]

log = logging.getLogger("ha.logical_slots")
NO_STANDBY = "no_standby_yet"
"""The name of a slot that never exists. It is also the default in kube-flask.conf."""
FILE = "consumers.conf"
"""The file that sets synchronized_standby_slots. kube-flask.conf includes it if wal_level is logical."""
LOGICAL = "wal_level = logical\n"
DECODES = b"_PG_output_plugin_init"
"""The symbol that identifies a library as a logical decoding output plugin."""
BUILT_IN = ("pgoutput", "test_decoding")
AWAITED = "SELECT %s = ANY (string_to_array(current_setting('synchronized_standby_slots', true), ', '))"


def synchronized_slots(streaming: Iterable[str], needed: int) -> str:
    """Return synchronized_standby_slots: all `streaming` slots, or a nonexistent one if fewer than `needed`."""
    slots = sorted(streaming)
    return ", ".join(slots) if len(slots) >= needed else NO_STANDBY


def is_awaited(primary: psycopg2.extensions.connection, slot: str) -> bool:
    """Return whether the slot is in the primary's synchronized_standby_slots. Raises psycopg2.Error."""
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
def output_plugins(folder: Path) -> str:
    """Return the configuration line that allows the image's output plugins; it is empty before PostgreSQL 17.11.

    From that version on, PostgreSQL loads only the listed plugins. Every plugin built into the image is trusted.
    """
    if "output_plugin_libraries" not in contexts():
        return ""
    found = (file.stem for file in sorted(folder.glob("*.so")) if DECODES in file.read_bytes())
    return f"output_plugin_libraries = '{', '.join(dict.fromkeys([*BUILT_IN, *found]))}'\n"


class LogicalSlots:
    """Keeps synchronized_standby_slots equal to the streaming standbys, and runs periodic slot maintenance."""

    def __init__(self, settings: Settings, voter: Voter, server: Server, sampler: Sampler) -> None:
        self._settings = settings
        self._voter = voter
        self._server = server
        self._sampler = sampler
        self._wal_limit = SlotWalLimit(settings, server)
        self._copies = SlotCopies(settings, server)
        self._written = NO_STANDBY
        self._abandoned: tuple[str, ...] = ()

    def begin(self) -> None:
        """Before PostgreSQL starts, list only the nonexistent slot, so that consumers wait until standbys stream.

        Doing this now saves a reload at promotion. Raises OSError and CommandFailed.
        """
        self._write(NO_STANDBY)
        self._wal_limit.begin()
        remove_unwanted_slot(self._settings)

    @property
    def problems(self) -> tuple[str, ...]:
        """Warnings for the operator about this instance's replication slots."""
        lacking = self._copies.lacking if self._sampler.status.role == "standby" else ()
        copies = (f"{self._settings.me} has no copy yet of the replication slot {name}" for name in lacking)
        return (*copies, *self._abandoned)

    @property
    def _is_logical(self) -> bool:
        return LOGICAL in (self._settings.run / "kube-flask.conf").read_text()

    def run_once(self) -> None:
        """On a primary, update synchronized_standby_slots. Raises OSError."""
        leads, status = self._voter.primary_in_epoch, self._sampler.status
        if leads is not None and status.role == "primary" and self._is_logical:
            self._update_list(leads, status)

    def limit_wal(self) -> None:
        """Update max_slot_wal_keep_size. Raises psycopg2.Error and OSError."""
        if self._sampler.status.role in ("primary", "standby"):
            self._wal_limit.run_once()

    def keep(self) -> None:
        """Run slot maintenance, which may take a minute. Raises psycopg2.Error and OSError."""
        following, status = self._voter.following, self._sampler.status
        if status.role not in ("primary", "standby"):
            return
        self._abandoned = slot_warnings(self._settings.me, self._server)
        if status.role == "primary":
            clear_stale_xmins(self._settings, self._server)
        if following is not None and status.streaming and self._is_logical:
            self._copies.repair(self._voter.owner(following))

    def await_copies(self, standbys: Collection[str], within_s: float) -> list[str]:
        """Before a switchover, wait until these standbys have the logical slots. Return those that may lack one."""
        try:
            if not self._is_logical:
                return []
            lacking = self._copies.await_on([self._settings.member(name) for name in standbys], within_s)
        except (psycopg2.Error, OSError) as error:
            log.warning("could not list the logical slots before the switchover: %s", str(error).strip())
            return []
        if lacking:
            log.warning("standbys without a copy of every logical slot: %s", ", ".join(lacking))
        return lacking

    def _update_list(self, epoch: Epoch, status: NodeStatus) -> None:
        """List the streaming standbys' slots. Reload only on a change, since a reload affects every backend."""
        names = {replica.name for replica in status.replicas if replica.state == "streaming"}
        listed = self._voter.started_with
        slots = [slot_name(peer, epoch) for peer in listed.peers if peer.name in names]
        value = synchronized_slots(slots, listed.sync_standbys)
        if value == self._written:
            return
        self._write(value)
        self._server.reload()
        log.info("logical replication consumers wait for %s", value or "no standby")

    def _write(self, value: str) -> None:
        more = output_plugins(libraries(active())) if self._is_logical else ""
        put(self._settings.run / FILE, f"synchronized_standby_slots = '{value}'\n{more}")
        self._written = value
