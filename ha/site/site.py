"""Connect the code of the sites to an instance's agent: run its actions, and report its state."""

from __future__ import annotations

import time
from functools import partial
from typing import Any

from ha.backup.pgbackrest import failed
from ha.backup.recovery_target import shown
from ha.base import settings
from ha.failover.instance import Instance
from ha.site import activate, retire
from ha.site.claim import Claim
from ha.site.copy_files import is_consistent, last_commit, wal_end
from ha.site.decide import Do, SiteAction
from ha.site.follow import Follower
from ha.site.marker import Kind, Marker
from ha.site.record import Role
from ha.site.report import names_another
from ha.site.repository import Repository
from ha.site.state import REPOSITORY_ERRORS, SiteState

__all__ = ["Site"]

NO_COPY = "this instance has no copy yet"


class Site(SiteState):
    """The part of an instance's agent that exists only with the setting `site`."""

    def __init__(self, instance: Instance, site: settings.Site) -> None:
        super().__init__(instance, site)
        self._follower = Follower(self)
        instance.site_status = self.status
        instance.control.is_barred = lambda: self.is_deposed
        instance.control.use_site_copy = partial(activate.use_as_first_data, self)
        instance.resync.use_site_copy = partial(activate.use_as_clone, self)

    def run(self, action: SiteAction) -> str | None:
        """Execute an action, and return why it has failed, or None. Raises psycopg2.Error, RuntimeError and OSError."""
        try:
            return self._run(action)
        except REPOSITORY_ERRORS as error:
            self.instance.once.say(why := f"the step `{action.do.name.lower()}` failed: {failed(error)}")
            return why

    def _run(self, action: SiteAction) -> str | None:
        instance = self.instance
        match action.do:
            case Do.SAVE | Do.JOIN if action.record:
                self.save(action.record)
                if action.do is Do.JOIN:
                    instance.control.stop(action.why)
                if action.why:
                    instance.once.last = ""
                    self.step(action.why)
            case Do.STOP:
                instance.control.stop(action.why, immediate=True)
                self.step(f"clients are shut out: {action.why}")
            case Do.RETIRE:
                return retire.retire(self, action.to)
            case Do.ARCHIVE:
                retire.archive_last_segments(self)
            case Do.KEEP | Do.DELETE | Do.SET_ASIDE:
                retire.give_up_data(self, action)
            case Do.FOLLOW:
                self._follower.run()
            case Do.PROMOTE:
                activate.promote(self)
        return None

    def prepare_switch(self) -> str | None:
        """Give this standby site its name, and have it poll often. Return why no switch to it may begin, or None."""
        self.hurry()
        if self.record.role is not Role.STANDBY or not self.record.copy:
            return None
        try:
            record = self.read_markers()
            if record.is_owner or record.marker is None:
                return None
            if record.marker.site == record.site:
                return names_another(record.site)
            self._add(record.next_claim(record.marker.term + 1))
            if (now := self.read_markers()).marker and now.marker.term > record.marker.term:
                # The name's former owner may have read that marker before the claim, so leave the term to it.
                self._add(now.next_claim(now.marker.term + 1))
                self.read_markers()
                return names_another(record.site)
        except REPOSITORY_ERRORS as error:
            return f"the backup repository does not work: {failed(error)}"
        return None

    def take_over(self, *, without_repository: bool = False) -> str | None:
        """Make this standby site the active one with a marker. Return why that is not possible, or None.

        without_repository: keep the marker in the instances' records until the repository can be written again.
        """
        try:
            record = self.heard(self.peers().values()) if without_repository else self.read_markers()
            marker = record.marker
            if record.is_named and marker and marker.kind is not Kind.SWITCH:
                return None
            if marker is None or record.role is not Role.STANDBY or not record.copy:
                return NO_COPY
            claim = record.claim if record.is_owner else record.next_claim(marker.term + 1)
            takeover = Marker(marker.term + 1, Kind.TAKEOVER, marker.lineage, record.site)
            if without_repository:
                self.update(marker=takeover, claim=claim)
                self.step("this site takes over without the backup repository")
                return None
            if claim and not record.is_owner:
                self._add(claim)
            self._add(takeover)
            self.read_markers()
        except REPOSITORY_ERRORS as error:
            return f"the backup repository does not work: {failed(error)}"
        return None

    def inspect_copy(self) -> dict[str, Any]:
        """Return the last commit and the end of the WAL in this instance's copy, or why it could not be promoted."""
        copy = self.instance.volume.site_copy
        try:
            if not self.record.copy:
                return {"unfit": self._follower.error or NO_COPY}
            if not is_consistent(copy):
                return {"unfit": self._follower.error or "its copy has yet to replay the WAL of its backup"}
            _, end = wal_end(copy)
            return {"last_commit": shown(last_commit(copy, end)), "lsn": end}
        except REPOSITORY_ERRORS as error:
            return {"unfit": f"its copy cannot be read: {failed(error)}"}

    def _add(self, entry: Marker | Claim) -> None:
        Repository(self.instance.settings).add(entry, self.instance.volume.site_copy)

    def status(self) -> dict[str, Any]:
        """Return the part of GET /status that the peers and `ha site` read.

        is_idle: a standby site's instance that works as it should. Its pod is ready, and its agent polls rarely.
        """
        if self.is_inert:
            return {}
        record, follower = self.record, self._follower
        found = record.to_json() | {"is_checked": self.is_checked, "error": follower.error or self.error}
        if record.role is not Role.STANDBY:
            return found
        if self.instance.settings.self_member.ordinal >= len(self.instance.wanted().members):
            return found | {"is_idle": True}
        progress = follower.progress
        return found | {
            "is_idle": follower.is_replaying and not record.is_activating,
            "behind": max(progress.end.number - progress.position.number, 0)
            if progress.end and progress.position
            else None,
            "lag_s": round(time.monotonic() - progress.current_at, 1),
            "archived_at": progress.stored_at,
        }
