"""Keep a standby site's copy up to date: restore a backup, replay the archive, and seal the copy for an activation."""

from __future__ import annotations

import logging
import secrets
import time
from dataclasses import dataclass, field

from ha.backup.catalog import Backup, Span, Stanza
from ha.backup.pgbackrest import failed
from ha.backup.recovery_target import parse_point
from ha.backup.restore.backup_choice import newest_intact
from ha.backup.restore.clone_from_backup import copy_backup
from ha.backup.restore.failures import Unreachable
from ha.backup.restore.wal_gaps import WalGaps
from ha.base.atomic_file import sync_folder
from ha.base.logs import FailureLog
from ha.base.process import CommandFailed, back_off_s
from ha.postgres.cloning.clone import Abandoned
from ha.postgres.data_directory import read_control
from ha.postgres.data_removal import (
    InRepository,
    NeverAcknowledged,
    NoKnownCopy,
    Reason,
    move_data,
    remove_data,
    set_aside_data,
)
from ha.postgres.limits.disk_space import MB
from ha.postgres.version import why_unsupported
from ha.postgres.wal.timeline_files import add_missing_histories
from ha.postgres.wal.wal_end import end_at, partial_record
from ha.postgres.wal.wal_names import Segment, history_name, segment_of
from ha.site.copy_files import checkpoint, is_consistent, wal_end
from ha.site.marker import Kind, Marker
from ha.site.record import Role
from ha.site.replay import Replay
from ha.site.repository import Repository
from ha.site.state import REPOSITORY_ERRORS, SiteState

__all__ = ["Follower", "Progress", "has_all", "has_gap"]

log = logging.getLogger("ha.site")
LIST_S = 7.0
"""The site's instances together list the archive this often. With the markers, that is 0.8 requests a second."""
HURRIED_S = 3.0
STALLED_S = 5.0
"""If a replay fetches no segment for this long although it is behind, the agent searches the archive for a hole."""
LASTING_S = 20.0
"""An error that stops the replay for this long counts as a gap: a later backup bridges it, or a takeover ends there."""
BUSY_S, IDLE_S = 0.1, 1.0
AGAIN_S, MAX_PAUSE_S = 2.0, 60.0
MAX_EXITS = 3
"""A copy on which PostgreSQL exits this many times without progress is replaced."""


@dataclass
class Progress:
    """How far the copy is. Monotonic times, except for `stored_at`, which is on the repository's clock.

    position: the last segment in the copy. end: the newest in the archive, as of `listed_at`. reachable: the last one
    before a hole. current_at: when the archive last had nothing that the copy lacks. damaged: the segment that
    PostgreSQL has fetched but cannot replay.
    """

    position: Segment | None = None
    end: Segment | None = None
    reachable: Segment | None = None
    damaged: Segment | None = None
    stored_at: float | None = None
    listed_at: float = float("-inf")
    moved_at: float = field(default_factory=time.monotonic)
    current_at: float = field(default_factory=time.monotonic)

    @property
    def is_current(self) -> bool:
        """Whether the copy has the archive's newest segment."""
        return self.position is not None and self.end is not None and self.position >= self.end


def has_all(marker: Marker, progress: Progress) -> bool:
    """Return whether a copy has all WAL that the activation needs, given a listing from after the marker."""
    position, reachable = progress.position, progress.reachable
    if position is None:
        return False
    if marker.kind is Kind.SWITCH:
        return progress.is_current and position.number >= segment_of(marker.end - 1)
    # A primary that failed during parallel uploads has left holes that nobody will fill.
    return progress.is_current or (reachable is not None and position >= reachable)


def has_gap(last: int, spans: list[Span]) -> bool:
    """Return whether a copy that ends in the segment `last` can continue only from a later backup."""
    return bool(spans) and spans[-1].wal[0].number > last + 1


class Follower:
    """The long operation of a standby site's voting instance. Other threads may read its attributes."""

    def __init__(self, site: SiteState) -> None:
        self._site, self._instance = site, site.instance
        self._beat, self._copy = site.instance.heartbeat.beat, site.instance.volume.site_copy
        self._repository = Repository(site.instance.settings, beat=self._beat)
        self._stanza = Stanza("")
        self._replay: Replay | None = None
        self._listed_for: object = None
        self._exits, self._why_replace, self._woken_at = 0, "", 0.0
        self._failing_since: float | None = None
        self._stuck_at: Marker | None = None
        """The newest marker at the last attempt, if a lasting error then left no way to more WAL."""
        self._searched_at = float("-inf")
        self.progress = Progress()
        self.error = ""

    @property
    def is_replaying(self) -> bool:
        """Whether PostgreSQL runs on the copy, and has fetched WAL from the archive."""
        return self._replay is not None and self.progress.position is not None

    def run(self) -> None:
        """Follow until the copy is sealed, the site is active or the pod terminates. Errors are retried."""
        self.progress, self._listed_for = Progress(), None
        self._failing_since = self._stuck_at = None
        failure_log = FailureLog(log)
        try:
            while not self._why_stop():
                self._site.changed.clear()
                marker = self._site.record.marker
                try:
                    pause_s = self._run_once()
                    failure_log.reset()
                except Abandoned:
                    return
                except (*REPOSITORY_ERRORS, Unreachable) as error:
                    failures, self.error = failure_log.in_a_row + 1, failed(error)
                    self._stuck_at = marker if self._note_failure() >= LASTING_S else None
                    is_awaited = self._site.record.is_activating
                    pause_s = AGAIN_S if is_awaited else back_off_s(failures, AGAIN_S, MAX_PAUSE_S)
                    failure_log.report(
                        f"cannot follow the active site, retrying in {pause_s:.0f} s", self.error
                    )
                    self._say(f"cannot follow the active site: {self.error}")
                self._pause(pause_s)
        finally:
            self.error = ""
            self._stop_replay()

    def _note_failure(self) -> float:
        """Return for how long errors have kept the copy from advancing."""
        now = time.monotonic()
        self._failing_since = now if self._failing_since is None else self._failing_since
        return now - self._failing_since

    def _why_stop(self) -> str | None:
        record = self._site.record
        if self._site.is_inert:
            return "this installation is a copy"
        if record.role is not Role.STANDBY or (record.is_activating and record.is_sealed_for(record.marker)):
            return "the site becomes active"
        return "the pod is terminating" if self._instance.ending.is_set() else None

    def _pause(self, seconds: float) -> None:
        deadline = time.monotonic() + seconds
        while (left := deadline - time.monotonic()) > 0 and not self._why_stop():
            self._beat()
            if self._site.changed.wait(min(left, IDLE_S)):
                return

    def _say(self, note: str) -> None:
        self._instance.control.sampler.idle("empty", note)

    def _run_once(self) -> float:
        """Take one step, and return the pause before the next."""
        record, marker = self._site.record, self._site.record.marker
        if marker is None:
            self._say(self._site.error or "waiting for the first backup of the active site")
            return IDLE_S
        if self._is_given_up(marker):
            log.warning("decision site: the takeover does without the rest of the archive: %s", self.error)
            self._seal(marker)
            return BUSY_S
        if record.copy != marker.lineage or self._why_replace or not self._copy.exists():
            self._restore(marker.lineage, self._why_replace, keeps_old=self._is_takeover)
        awaited = self._awaited(marker) if record.is_activating else []
        # An activation needs a listing from after its marker, and the first instance one from after the others' seals.
        if (key := (marker, not awaited)) != self._listed_for or self._is_listing_due():
            self._list(marker.lineage)
            self._listed_for = key
        self._keep_replaying()
        self._check_fetches(marker)
        waiting = f"waiting for the copy of {', '.join(awaited)}" if awaited else ""
        self._say(self.error or waiting or f"replaying {marker.lineage}")
        is_due = record.is_activating and not awaited and has_all(marker, self.progress)
        # PostgreSQL fetches a backup's checkpoint first. That may be in the newest segment, and the redo point not.
        if is_due and is_consistent(self._copy):
            self._seal(marker)
        return IDLE_S if self.progress.is_current and not record.is_activating else BUSY_S

    @property
    def _is_takeover(self) -> bool:
        record = self._site.record
        return record.is_activating and record.marker is not None and record.marker.kind is Kind.TAKEOVER

    def _is_given_up(self, marker: Marker) -> bool:
        """Return whether a takeover must do with the copy as it is. A switch never does, because it loses no write."""
        record = self._site.record
        # The repository gets one more attempt after the marker, unless the operator has just seen it fail.
        is_stuck = self._stuck_at == marker or (self._stuck_at is not None and record.is_unwritten)
        is_usable = bool(record.copy) and self._exits < MAX_EXITS
        return self._is_takeover and is_stuck and is_usable and is_consistent(self._copy)

    def _check_fetches(self, marker: Marker) -> None:
        """Report a segment that is listed but is unusable. If that lasts, continue from a later backup."""
        damage = f"the WAL segment {self.progress.damaged.name} is damaged" if self.progress.damaged else ""
        if not (error := (self._replay.error() or damage) if self._replay else ""):
            self.error = ""
            return
        failing_s, now = self._note_failure(), time.monotonic()
        self.error = error if failing_s > STALLED_S else ""
        if failing_s < LASTING_S or (self._stuck_at == marker and now - self._searched_at < MAX_PAUSE_S):
            return
        self._searched_at = now
        backup = newest_intact(self._spans(marker.lineage))
        if backup is None or backup.first <= self._last_segment() + 1:
            self._stuck_at = marker
            return
        try:
            self._restore(marker.lineage, error, keeps_old=True)
        except (*REPOSITORY_ERRORS, Unreachable) as failure:
            self._stuck_at = marker
            log.warning("a later backup cannot replace the copy: %s", failed(failure))

    def _awaited(self, marker: Marker) -> list[str]:
        """Return the peers that must seal their copies first, so that none gets ahead of the copy that is promoted."""
        # After a switch the archive no longer grows.
        if self._instance.settings.self_member.ordinal or marker.kind is Kind.SWITCH:
            return []
        return [name for name, one in self._site.peers().items() if not (one and one.is_sealed_for(marker))]

    def _is_listing_due(self) -> bool:
        period_s = HURRIED_S if self._site.is_hurried else LIST_S * len(self._instance.wanted().members)
        # A takeover must not chase the archive of a former site that still writes.
        is_chasing = self._site.record.is_activating and not self.progress.is_current
        return time.monotonic() - self.progress.listed_at >= (MAX_PAUSE_S if is_chasing else period_s)

    def _read_stanza(self, lineage: str) -> Stanza:
        self._repository.configure_reader()
        stanza = self._repository.stanza(lineage)
        if stanza.why or not stanza.backups:
            raise Unreachable(f"{lineage} cannot be read: {stanza.why or 'it has no backup'}")
        return stanza

    def _spans(self, lineage: str) -> list[Span]:
        self._stanza = self._read_stanza(lineage)
        return self._repository.spans(self._stanza, parse_point("latest"))

    def _list(self, lineage: str) -> None:
        progress, at = self.progress, time.monotonic()
        if self._stanza.lineage != lineage:
            self._stanza = self._read_stanza(lineage)
        if (newest := self._repository.newest_segment(self._stanza)) is None:
            raise Unreachable(f"the archive of {lineage} is empty")
        progress.end, progress.stored_at = newest
        progress.reachable, progress.listed_at, progress.moved_at = None, at, time.monotonic()
        if self._replay and not progress.is_current:
            self._replay.wake()

    def _keep_replaying(self) -> None:
        progress, now = self.progress, time.monotonic()
        assert progress.end is not None
        if self._replay and self._replay.timeline < progress.end.timeline:
            self._stop_replay()
        if self._replay is None:
            fetch = self._repository.fetch(self._stanza.lineage, self._copy)
            timeline = max(progress.end.timeline, self._own_timeline())
            self._replay = Replay(self._instance.settings, self._copy, fetch, timeline, self._beat)
            progress.moved_at = now
        restored = self._restored(self._replay)
        if restored and (progress.position is None or restored > progress.position):
            progress.position, progress.moved_at, self._exits = restored, now, 0
            self._failing_since = self._stuck_at = progress.damaged = None
        if progress.is_current:
            progress.current_at = progress.listed_at
            self._failing_since = self._stuck_at = None
            self._replay.forget_error()
        elif now - max(progress.moved_at, self._woken_at) > IDLE_S:
            self._retry(self._replay, now)

    def _retry(self, replay: Replay, now: float) -> None:
        """Wake a replay that has stopped short of the archive's end, as after a failed request or at a hole."""
        progress = self.progress
        if progress.reachable is None or progress.position is None or progress.position < progress.reachable:
            replay.wake()
        self._woken_at = now
        if progress.reachable is None and now - progress.moved_at > STALLED_S:
            self._search_hole()

    def _restored(self, replay: Replay) -> Segment | None:
        try:
            return replay.restored()
        except CommandFailed as failure:
            self._stop_replay()
            if error := replay.error():
                # PostgreSQL exits if it cannot fetch the history of its timeline, which says nothing about the copy.
                raise Unreachable(error) from failure
            # The cause may be the repository. The next start then waits for a listing, and does not count.
            self._exits, self._listed_for = self._exits + 1, None
            self._why_replace = "PostgreSQL keeps exiting on the copy" if self._exits >= MAX_EXITS else ""
            raise

    def _own_timeline(self) -> int:
        return int(read_control(self._copy)["Latest checkpoint's TimeLineID"])

    def _last_segment(self) -> int:
        position = self.progress.position
        return position.number if position else segment_of(checkpoint(self._copy))

    def _search_hole(self) -> None:
        progress, spans = self.progress, self._spans(self._stanza.lineage)
        if has_gap(self._last_segment(), spans):
            self._why_replace = "the archive has a gap"
        elif spans:
            progress.reachable = spans[-1].wal[-1]
            progress.damaged = WalGaps(self._repository, self._stanza).damaged_from(self._last_segment())
        progress.moved_at = time.monotonic()

    def _stop_replay(self) -> None:
        replay, self._replay = self._replay, None
        if replay:
            replay.finish()

    def _restore(self, lineage: str, cause: str, *, keeps_old: bool) -> None:
        """Replace the copy with the newest backup. The old copy stays until then, if there is space for both.

        keeps_old: fail if there is not, because the repository may never deliver the backup.
        """
        volume, spans = self._instance.volume, self._spans(lineage)
        backup, has_old = newest_intact(spans), bool(self._site.record.copy) and self._copy.exists()
        if why := why_unsupported(self._stanza.major, "the backup"):
            raise Unreachable(why)
        if backup is None:
            raise Unreachable(f"no backup of {lineage} is intact and has all WAL since")
        if has_old:
            self._repository.read_wal_of(self._stanza, spans[-1], backup)
        volume.clear_incoming(self._beat)
        if (space := volume.disk_space()) and backup.size > space.free - space.bound:
            if has_old and keeps_old:
                raise Unreachable(f"this volume has no space for {backup.label} beside the present copy")
            self._discard_copy()
        self._require_space(backup.size)
        log.warning("decision site: restore a copy of %s: %s", lineage, cause or "there is none yet")
        self._stop_replay()
        self._say(f"restoring {backup.label} of {lineage}")
        # A copy that may be promoted gives way only to a backup from after the WAL at which it is stuck.
        is_kept = has_old and keeps_old
        is_usable = is_kept and self._site.record.copy == lineage and self._exits < MAX_EXITS
        stuck_at = self._last_segment() + 1 if is_usable else -1

        def may_fall_back(older: Backup) -> bool:
            if older.first <= stuck_at or (is_kept and older not in spans[-1].backups):
                return False
            if is_kept:
                self._repository.read_wal_of(self._stanza, spans[-1], older)
            return True

        copy_backup(self._repository, volume, lineage, self._beat, self._why_stop, may_fall_back)
        self._discard_copy()
        move_data(volume.incoming, self._copy)
        self._add_first_history()
        sync_folder(volume.root)
        self._site.update(copy=lineage)
        self.progress, self._exits, self._why_replace = Progress(current_at=self.progress.current_at), 0, ""
        self._failing_since = self._stuck_at = None

    def _require_space(self, size: int) -> None:
        volume, resync = self._instance.volume, self._instance.resync
        volume.expect_data(size)
        space = volume.disk_space()
        resync.awaits_deletion = False
        if space and size > space.free:
            resync.awaits_deletion = bool(set_aside_data(volume.root))
            advice = ": enlarge it, or delete its set-aside data with `kube-flask restore --done`"
            raise Unreachable(
                f"the backup needs {size // MB} MB, and this volume has {space.free // MB} MB"
                + advice * resync.awaits_deletion
            )

    def _discard_copy(self) -> None:
        reason = self._why_discard()
        self._stop_replay()
        # After a crash, a partly deleted copy must not be used, and one that is to be set aside must still be known.
        if not isinstance(reason, NoKnownCopy):
            self._site.update(copy="")
        remove_data(self._copy, reason, self._beat)
        self._site.update(copy="")

    def _why_discard(self) -> Reason:
        """Return where else the copy's writes are. It may be the data with which this site was active."""
        record, retirement = self._site.record, self._site.record.retirement
        if retirement is None or record.copy != retirement.lineage:
            return NeverAcknowledged("a copy of a backup")
        if self._repository.can_restore(retirement.lineage, retirement.end):
            return InRepository(retirement.lineage)
        return NoKnownCopy(f"the backups of {retirement.lineage} lack writes that this site has acknowledged")

    def _add_first_history(self) -> None:
        """Add an empty history file, which the archive's replaces. It has none for a lineage's first timeline.

        Without the file, that timeline could be no recovery target, and no standby could stream it after a promotion.
        """
        if (timeline := self._own_timeline()) > 1:
            (self._copy / "pg_wal" / history_name(timeline)).write_text("# restored from a backup\n")

    def _seal(self, marker: Marker) -> None:
        """Stop replaying for good, and give the copy a name by which the first primary can vouch for it."""
        self._stop_replay()
        add_missing_histories(self._copy)
        # PostgreSQL would ask the new primary for the rest of a partial record, which that primary may never have had.
        timeline, end = wal_end(self._copy)
        for file in partial_record(self._copy, end):
            end_at(file, end)
        seal, branch = f"{marker.term}-{secrets.token_hex(4)}", f"{self._site.record.copy}/{timeline}"
        self._site.update(seal=seal, seal_branch=branch, seal_end=end)
        self._site.step("the copy is sealed")
