"""The instance's record and what it knows of the markers, shared by the decider and the long operations."""

from __future__ import annotations

import json
import logging
import threading
import time
from collections.abc import Iterable, Mapping
from dataclasses import replace
from typing import Any

from ha.backup.pgbackrest import failed
from ha.base.atomic_file import AtomicFile
from ha.base.logs import FailureLog
from ha.base.process import CommandFailed
from ha.base.settings import SettingsError, Site
from ha.failover.instance import Instance
from ha.postgres.monitoring.status import NodeStatus, primary_of
from ha.site.claim import newest_claim
from ha.site.decide import View
from ha.site.marker import newest
from ha.site.publish import next_entry
from ha.site.record import FILE, Role, SiteRecord, load
from ha.site.repository import Listing, Repository

__all__ = ["REPOSITORY_ERRORS", "SiteState"]

log = logging.getLogger("ha.site")
REPOSITORY_ERRORS = (CommandFailed, SettingsError, OSError, ValueError)
MARKERS_S = 10.0
"""How often a primary reads the markers. The other instances share one such read, and pass on what they find."""
HURRY_S, HURRIED_S = 120.0, 0.5
"""For how long, and how often, the first instance reads the markers when a switch to its site is about to begin."""
UNCHECKED_S = 2.0
"""How often an agent reads the markers until it first succeeds, or can write its takeover's. Also how long
it tries before it trusts its peers.
"""


class SiteState:
    """Any thread may read the attributes. The record changes only under the vote lock."""

    def __init__(self, instance: Instance, site: Site) -> None:
        self.instance, self._site = instance, site
        self._file = AtomicFile(instance.volume.root / FILE)
        self.record = SiteRecord()
        self._repository = Repository(instance.settings)
        self._stored = Listing()
        self._began = self._read_at = self._hurry_until = float("-inf")
        self.is_checked = False
        self._failure_log = FailureLog(log)
        self.error = ""
        """Why the markers could not be read or written at the last attempt."""
        self.changed = threading.Event()
        """Set when the record changes, or when a switch is about to begin."""

    def load(self) -> None:
        """Read the record, once the agent holds the volume's lock."""
        self.record, self._began = load(self.instance.volume.root) or SiteRecord(), time.monotonic()

    def save(self, record: SiteRecord) -> None:
        """Write the record durably, and have the peers read it. Raises OSError."""
        with self.instance.voter.locked():
            self._file.write(json.dumps(record.to_json()))
            self.record = record
        self.changed.set()
        self.instance.pace.alert()

    def update(self, **changes: Any) -> None:
        """Change some fields of the record. Raises OSError."""
        with self.instance.voter.locked():
            self.save(replace(self.record, **changes))

    def step(self, what: str) -> None:
        """Log that a step of a switch or takeover is complete."""
        log.warning("decision site: %s", what)
        self.instance.settings.failpoints.hold("hold-in-site-switch", self.instance.heartbeat.beat)

    @property
    def is_inert(self) -> bool:
        """Whether this installation is a copy, which takes no part in the sites whatever its settings say."""
        return self.instance.installation.now.is_inert

    def heard(self, peers: Iterable[SiteRecord | None] = ()) -> SiteRecord:
        """Return the record with the newest marker and claim, also if the decider has not saved them yet."""
        records, stored, me = (
            [self.record, *filter(None, peers)],
            self._stored,
            self.instance.installation.now,
        )
        # A claim without an ID holds only where the volumes were when it was made.
        claims = [one.claim for one in records if one.claim and (one.claim.id or not me.is_moved)]
        return replace(
            records[0],
            marker=newest([*stored.markers, *(one.marker for one in records)]),
            stored=newest([*stored.markers, *(one.stored for one in records)]),
            claim=newest_claim(self._site.name, [*stored.claims, *claims]),
            installation=me.id,
        )

    @property
    def is_deposed(self) -> bool:
        """Whether the data's term has ended."""
        return not self.is_inert and self.heard().is_deposed

    @property
    def is_hurried(self) -> bool:
        """Whether a switch to this site is about to begin."""
        return time.monotonic() < self._hurry_until

    def hurry(self) -> None:
        """Poll the repository often for a while, because a switch to this site is about to begin."""
        self._hurry_until = time.monotonic() + HURRY_S
        self.changed.set()

    def peers(self) -> dict[str, SiteRecord | None]:
        """Return the records of the other voting instances."""
        return {name: _record_of(status) for name, status in self._statuses().items()}

    def _statuses(self) -> Mapping[str, NodeStatus | None]:
        settings, answers = self.instance.settings, self.instance.peers.all_statuses()
        return {
            one.name: answers.get(one.name)
            for one in settings.possible[: self._members]
            if one.name != settings.me
        }

    @property
    def _members(self) -> int:
        instance = self.instance
        return len(instance.wanted().members) if instance.volume.empty else instance.voter.quorum.members

    def view(self, me: NodeStatus) -> View | None:
        """Return the input of a decision, or None if no rule about sites applies. The caller holds the vote lock."""
        if self.is_inert and self.record.role is not Role.STANDBY:
            return None
        instance, statuses = self.instance, self._statuses()
        peers = {name: _record_of(status) for name, status in statuses.items()}
        is_vouched = any(one and one.site.get("is_checked") for one in statuses.values())
        heard = self.heard(peers.values())
        # The other site cannot have superseded a marker that it has never seen.
        self.is_checked |= (is_vouched or heard.is_unwritten) and time.monotonic() - self._began > UNCHECKED_S
        archiving, primary = instance.backups.archiving, primary_of(statuses)
        return View(
            name=self._site.name,
            first=self._site.first,
            record=self.record,
            heard=heard,
            is_inert=self.is_inert,
            is_checked=self.is_checked,
            me=me,
            peers=peers,
            newest_epoch=-1
            if primary is None or primary.primary_in_epoch is None
            else primary.primary_in_epoch,
            ordinal=instance.settings.self_member.ordinal,
            members=self._members,
            has_data=not instance.volume.empty,
            is_running=instance.server.running,
            admits_clients=instance.control.admission.is_open,
            can_retire=me.primary_in_epoch is not None
            and archiving.is_open
            and archiving.position is not None,
        )

    def poll(self) -> float:
        """Read the markers when that is due, and write what they lack. Return the pause until the next call."""
        if self.is_inert:
            return 1.0
        try:
            if time.monotonic() - self._read_at >= self._period_s():
                self._read_at = time.monotonic()
                self.read_markers()
                self.error = ""
            if not self.error:
                self._publish()
                self._failure_log.reset()
        except REPOSITORY_ERRORS as error:
            self.error = failed(error)
            self._failure_log.report("cannot use the sites' markers in the backup repository", self.error)
        return HURRIED_S if self.is_hurried else 1.0

    def _period_s(self) -> float:
        instance = self.instance
        if not self.is_checked or self.record.is_unwritten:
            return UNCHECKED_S
        is_awaiting = self.is_hurried and self.record.role is Role.STANDBY and not self.record.is_activating
        if is_awaiting and instance.settings.self_member.ordinal == 0:
            return 0.0
        return MARKERS_S * (1 if instance.control.primary else len(instance.wanted().instances))

    def read_markers(self) -> SiteRecord:
        """Read the markers and claims now, and return the record with the newest. Raises REPOSITORY_ERRORS."""
        self._stored = self._repository.listing()
        self.is_checked = True
        self.instance.wake.set()
        return self.heard()

    def _publish(self) -> None:
        """Claim the site's name, and have the standby site follow this primary's lineage once it can be restored."""
        instance, record = self.instance, self.heard()
        # Until an instance has data, its installation's ID is provisional, and a restore may yet make it a copy.
        if not (instance.control.primary or (record.role is Role.STANDBY and record.copy)):
            return
        lineage, backups = instance.backups.archiving.lineage, instance.backups.status
        restorable = lineage if backups and backups["last"] else ""
        if not next_entry(record, self._stored, instance.installation.now, restorable):
            return
        # Another installation may have claimed the name since the last read.
        if entry := next_entry(self.read_markers(), self._stored, instance.installation.now, restorable):
            volume = instance.volume
            self._repository.add(entry, volume.site_copy if volume.empty else volume.pgdata)
            self.read_markers()


def _record_of(status: NodeStatus | None) -> SiteRecord | None:
    return SiteRecord.from_json(status.site) if status and status.site else None
