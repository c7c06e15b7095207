"""Run the rewind or clone that a rejoining instance has planned.

See failover.md, rules 11 and 12. A clone may take hours, and an election may need this instance's vote meanwhile. So
neither a clone nor a rewind holds the vote lock. If the primary fails while the old data is still intact, either is
abandoned and the instance votes with its old data.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Callable
from contextlib import closing
from functools import partial

from ha.base.process import CommandFailed
from ha.base.settings import Settings
from ha.base.timeouts import ALONE_S, REWIND_GRACE_S, UNLED_S
from ha.corruption.repair_sources import Clone, is_out_of_space
from ha.corruption.scan import ChecksumScan
from ha.corruption.verify_copy import has_checksums
from ha.failover.election_timing import next_step
from ha.failover.peers import TIMEOUT_S, Peers
from ha.failover.rejoin import Plan
from ha.failover.server_control import ServerControl
from ha.postgres.cloning.clone import (
    STALLED_S,
    Abandoned,
    Place,
    adopt,
    is_held_by_others,
    need,
    place,
)
from ha.postgres.cloning.rewind import rewind
from ha.postgres.cloning.source_queries import abandonable, checkpoint_source
from ha.postgres.data_directory import Volume
from ha.postgres.data_removal import NoKnownCopy, OnInstance, set_aside_data
from ha.postgres.limits.disk_space import MB
from ha.postgres.monitoring.status import Answers, ConditionTimer, is_confirmed, peers_of
from ha.postgres.replication import connect_to
from ha.quorum.follow_or_elect import Release, release, why_not_follow
from ha.quorum.follow_or_elect import adopt as adopted
from ha.quorum.record import Epoch, Memory, Record
from ha.quorum.timeline import RejoinMethod, fork_point
from ha.quorum.vote import Facts
from ha.quorum.vote_record import Voter

__all__ = ["NotEnoughSpace", "Resync", "why_abandon"]

log = logging.getLogger("ha.node")
SETTLE_S = 0.2
STATUS_S = 10.0
"""The timeout for the status of a clone's source. It is long, because a finished copy depends on the answer."""


class NotEnoughSpace(RuntimeError):
    """There is not enough free space for a clone, and the existing data must not be deleted."""


def why_abandon(
    memory: Memory, epoch: Epoch, answers: Answers, unled_s: float, alone_s: float, *, can_vote: bool
) -> str | None:
    """Return why the clone from the primary of `epoch` must be abandoned, or None if it may continue.

    unled_s: for how long no instance has claimed to be the primary of that epoch.
    alone_s: for how long too few standbys have acknowledged to it. That by itself is no reason, because the primary may
    be waiting for this very clone.
    can_vote: whether the local data is intact. If not, abandoning the clone would not help an election.
    """
    newer = [
        status
        for status in answers.values()
        if status and status.primary_in_epoch is not None and status.primary_in_epoch > epoch
    ]
    if newer:
        return f"{newer[0].name} is primary of the newer epoch {newer[0].primary_in_epoch}"
    if not can_vote or not isinstance(memory, Record):
        return None
    if memory.promise > epoch and alone_s >= ALONE_S:
        return f"the primary of epoch {epoch} lacks standbys, and this instance's vote for {memory.promise} is needed"
    return f"epoch {epoch} has had no primary for {unled_s:.0f} s" if unled_s >= UNLED_S else None


class Resync:
    """Runs the planned rewind or clone while PostgreSQL is down. Only the decider's long operation calls it."""

    def __init__(
        self,
        settings: Settings,
        voter: Voter,
        control: ServerControl,
        volume: Volume,
        peers: Peers,
        why_cancel: Callable[[], str | None],
        scan: ChecksumScan,
    ) -> None:
        self._settings = settings
        self._voter = voter
        self._control = control
        self._volume = volume
        self._peers = peers
        self._why_cancel = why_cancel
        self._scan = scan
        self.use_site_copy: Callable[[], bool] = lambda: False
        """Puts a standby site's copy in the place of a finished clone, and returns whether there was a suitable one."""
        self.awaits_deletion = False
        """Whether the last clone lacked free space while data is set aside on the volume."""
        self._ran_out = False
        self._scan_needed_at: float | None = None
        """When a clone first had to delete the old data, which then waits for a verified source."""

    def run(self, plan: Plan) -> None:
        """Run the rewind or clone.

        Raises CommandFailed, psycopg2.Error, NotEnoughSpace, NoIntactSource, OSError, and Abandoned, which does not
        count as a failure.
        """
        self._control.sampler.idle("starting", f"{plan.way.name.lower()} from {plan.primary}")
        why_stop = partial(self._why_abandon, plan, ConditionTimer(), ConditionTimer())
        if plan.way is RejoinMethod.REWIND and self._rewind(plan, why_stop):
            return
        if not self.use_site_copy():
            self._copy(plan, why_stop)
        if not plan.no_copy:
            # Delete the data that an earlier clone has replaced. That can take long, so do it without the vote lock.
            self._volume.drop_aside(OnInstance(plan.primary), self._control.beat)
        while not self._adopt(plan):
            self._control.beat()
            if why := why_stop():
                raise Abandoned(why)
            time.sleep(SETTLE_S)

    def _copy(self, plan: Plan, why_stop: Callable[[], str | None]) -> None:
        self._ensure_space(plan, why_stop)
        self._scan_needed_at = None
        try:
            self._clone(plan, why_stop).run()
        except CommandFailed as error:
            self._ran_out = is_out_of_space(error)
            raise
        self._ran_out = self.awaits_deletion = False

    def _clone(self, plan: Plan, why_stop: Callable[[], str | None]) -> Clone:
        return Clone(
            self._settings,
            self._volume,
            plan.primary,
            plan.epoch,
            statuses=self._peers.all_statuses,
            status_now=lambda name: self._peers.fetch_status(self._settings.member(name), STATUS_S),
            beat=self._control.beat,
            unwanted=why_stop,
            announce=lambda source: self._control.sampler.idle("starting", f"clone from {source}"),
            request_scan=self._request_scan,
        )

    def _request_scan(self, name: str) -> None:
        self._peers.post(self._settings.member(name), "verify", {}, TIMEOUT_S)

    def _rewind(self, plan: Plan, why_stop: Callable[[], str | None]) -> bool:
        """Run pg_rewind, and return whether it succeeded."""
        source, stopping = self._settings.member(plan.primary), ConditionTimer()
        checkpoint_source(self._settings, source, self._control.beat, why_stop)
        with self._voter.locked():
            memory = self._voter.record
            if why := why_not_follow(memory, plan.epoch):
                raise Abandoned(why)
            # Half-rewound data belongs to neither history. With this mark it casts no vote, so the record stays.
            self._volume.note(rewinding=True)
        assert isinstance(memory, Record)

        def why_interrupt() -> str | None:
            why = why_stop()
            return why if stopping.update(why is not None) >= REWIND_GRACE_S else None

        began, fork = time.time(), fork_point(memory.history, plan.history)
        try:
            rewind(self._settings, self._volume, source, self._control.beat, fork, why_interrupt)
        except CommandFailed as error:
            log.warning("pg_rewind failed, cloning instead: %s", error)
            self._control.sampler.idle("starting", f"clone from {plan.primary}")
            return False
        with self._voter.locked():
            self.record(plan)
            # pg_rewind verifies no page that it copies. They replace only diverged pages, which could not be kept.
            self._scan.verify_files_written_since(began)
        return True

    def _ensure_space(self, plan: Plan, why_stop: Callable[[], str | None]) -> None:
        """Ensure free space for a clone. If necessary delete the old data, provided that other standbys have it."""
        self._volume.clear_incoming(self._control.beat)
        with closing(connect_to(self._settings, self._settings.member(plan.primary), STALLED_S)) as source:
            with abandonable(source, self._control.beat, why_stop):
                needed, space = need(source), self._volume.disk_space()
            if space is None:
                return
            old = self._volume.old_bytes(self._control.beat)
            where = place(needed, space.free, old, cramped=self._ran_out)
            sizes = f"a clone of {plan.primary} needs {needed.data // MB} MB and {space.free // MB} MB are free here"
            if plan.no_copy and where is not Place.BESIDE:
                # This frees no space, but lets an operator delete the data.
                with self._voter.locked():
                    if why := why_not_follow(self._voter.record, plan.epoch):
                        raise Abandoned(why)
                    self._set_aside(plan.no_copy)
                old, where = 0, place(needed, space.free, 0)
            is_short = where is Place.NOWHERE or self._ran_out
            self.awaits_deletion = is_short and bool(set_aside_data(self._volume.root))
            if where is Place.NOWHERE:
                other = (
                    ", or delete its set-aside data with `kube-flask restore --done`"
                    if self.awaits_deletion
                    else ""
                )
                raise NotEnoughSpace(
                    f"{sizes}, {(space.free + old) // MB} MB without the old data: enlarge this volume{other}"
                )
            if where is Place.BESIDE:
                return
            if self._volume.has_complete_data and not self._has_verified_source(plan):
                raise NotEnoughSpace(
                    f"{sizes}; the old data is kept until another instance passes a checksum scan"
                )
            with self._voter.locked():
                if why := why_not_follow(self._voter.record, plan.epoch):
                    raise Abandoned(why)
                if not is_held_by_others(self._settings, source, plan.epoch, self._control.beat):
                    raise NotEnoughSpace(
                        f"{sizes}; the old data is kept until enough other standbys acknowledge to {plan.primary}"
                    )
                log.warning("decision give up the old data: %s, and other standbys have all of it", sizes)
                self._volume.note(rewinding=True)
            self._volume.drop_data(OnInstance(plan.primary), self._control.beat)

    def _set_aside(self, why: NoKnownCopy) -> None:
        self._volume.note(rewinding=True)
        self._volume.drop_data(why, self._control.beat)

    def _has_verified_source(self, plan: Plan) -> bool:
        """Return whether a source has passed a checksum scan since the old data was to be deleted. If not, request one.

        The copy cannot be verified before that deletion, and the old data may have the last intact version of a page.
        """
        try:
            if not has_checksums(self._volume.pgdata):
                return True
        except (CommandFailed, OSError):
            return True  # Nothing can be recovered from data without a readable pg_control.
        self._scan_needed_at = self._scan_needed_at or time.monotonic()
        waited_s = time.monotonic() - self._scan_needed_at
        sources = [
            one
            for one in self._peers.all_statuses().values()
            if one and not one.corrupt and (one.name == plan.primary or one.following == plan.epoch)
        ]
        if any(one.verified_ago_s is not None and one.verified_ago_s <= waited_s for one in sources):
            return True
        for one in sources:
            self._request_scan(one.name)
        return False

    def _why_abandon(self, plan: Plan, unled: ConditionTimer, alone: ConditionTimer) -> str | None:
        if why := self._why_cancel():
            return why
        answers = self._peers.voter_statuses()
        primary = answers.get(plan.primary)
        leads = primary is not None and primary.primary_in_epoch == plan.epoch
        confirmed = leads and primary is not None and is_confirmed(primary)
        return why_abandon(
            self._voter.record,
            plan.epoch,
            answers,
            unled.update(not leads),
            alone.update(not confirmed),
            can_vote=self._volume.has_complete_data,
        )

    def _adopt(self, plan: Plan) -> bool:
        """Replace the data with the clone, unless this instance has voted for a candidate that may still win."""
        with self._voter.locked():
            memory, peers = self._voter.record, peers_of(self._settings, self._peers.all_statuses())
            match next_step(self._voter.quorum, memory, Facts(has_complete_data=False), peers):
                case Release(words) if isinstance(memory, Record):
                    self._voter.persist(release(memory, dict(words)))
            if why_not_follow(self._voter.record, plan.epoch):
                return False
            if plan.no_copy:
                self._set_aside(plan.no_copy)
            adopt(self._volume)
            self.record(plan)
            return True

    def record(self, plan: Plan) -> None:
        """Record that the data now has the primary's history. The caller holds the vote lock."""
        memory = self._voter.record
        assert isinstance(memory, Record)
        self._voter.persist(adopted(memory, plan.history))
        self._volume.note(rewinding=False)
