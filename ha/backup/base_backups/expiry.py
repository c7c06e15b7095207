"""Decide which backups have expired, and delete them.

pgBackRest's own rule counts every backup, also one whose WAL is missing, and so can delete the last one that restores.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Callable, Collection, Iterable, Sequence

from ha.backup.base_backups.completeness import Completeness
from ha.backup.catalog import Backup
from ha.backup.pgbackrest import PgBackRest, failed
from ha.base.process import CommandFailed
from ha.postgres.cloning.clone import Abandoned

__all__ = ["Expiry", "full_backups_to_keep", "oldest_needed", "superseded_failures"]

log = logging.getLogger("ha.backup")
DAY_S = 86400
AGAIN_S = 3600.0
"""The pause after an expiry that has failed, or has left something to expire."""
Read = Callable[[Sequence[Backup]], Completeness]
"""Reads the repository, and lists the WAL of these backups whatever is known about it."""
Run = Callable[[list[str]], None]
"""Runs a pgBackRest command. Raises CommandFailed and Abandoned."""


def oldest_needed(complete: Iterable[Backup], keep_d: int, now: float) -> Backup | None:
    """Return the newest complete full backup that is at least `keep_d` days old. Everything before it has expired.

    The last full backup without corrupt pages never expires, because a repair needs it.
    """
    full = [one for one in complete if one.full]
    last_intact = max((one.ended for one in full if not one.damaged), default=now)
    old_enough = (one for one in full if one.ended <= min(now - keep_d * DAY_S, last_intact))
    return max(old_enough, key=lambda one: one.label, default=None)


def full_backups_to_keep(stored: Iterable[Backup], needed: Backup | None) -> int | None:
    """Return how many of the newest full backups must stay, usable or not; None if no backup has expired."""
    labels = [one.label for one in stored if one.full]
    if needed is None or needed.label not in labels or min(labels) == needed.label:
        return None
    # A label begins with the time at which its backup began.
    return sum(label >= needed.label for label in labels)


def superseded_failures(listing: Completeness, never_complete: Collection[str]) -> list[Backup]:
    """Return the full backups that have never had their WAL, and that a later attempt has replaced.

    While WAL is being lost, every retry is a full backup, and these would fill the repository. A backup that once was
    complete is not among them, because its WAL may come back, as while a bucket is copied.
    """
    full = [one for one in listing.stored if one.full]
    newest = max((one.label for one in full), default="")
    # pgBackRest deletes the incremental backups with their full one, and restores them without that one's WAL.
    needed = {one.label.partition("_")[0] for one in listing.stored if one.label not in listing.lost}
    return [one for one in full if one.label in never_complete and one.label not in {newest, *needed}]


class Expiry:
    """Deletes backups during one term of a primary. A failure shows in `error`, and holds up no backup."""

    def __init__(self) -> None:
        self.error = ""
        self._not_before = 0.0
        self._never_complete: set[str] = set()
        """The labels of the backups that this primary has made, and that no listing has shown to be complete."""

    def note(self, listing: Completeness, made: Iterable[Backup] = ()) -> None:
        """Note a new listing, and the backups in it that this primary has just made."""
        open_ones = {one.label for one in listing.stored if one not in listing.stanza.backups}
        self._never_complete = (self._never_complete | {one.label for one in made}) & open_ones

    def hurry(self) -> None:
        """End the pause."""
        self._not_before = 0.0

    def run_once(
        self, tool: PgBackRest, listing: Completeness, keep_d: int, read: Read, run: Run
    ) -> Completeness:
        """Delete what has expired, and return the new listing. Raises what `read` raises, but for CommandFailed."""
        # pgBackRest takes a backup from its list before it deletes the files, so the list does not show a failure.
        is_retry = bool(self.error)
        if time.monotonic() < self._not_before or not (is_retry or self._is_due(listing, keep_d)):
            return listing
        self._not_before, self.error = time.monotonic() + AGAIN_S, ""
        try:
            listing = self._discard_failures(tool, listing, read, run)
            if is_retry or full_backups_to_keep(listing.stored, _needed(listing, keep_d)):
                listing = self._expire_by_age(tool, listing, keep_d, read, run, is_retry=is_retry)
        except Abandoned as why:
            log.info("gave up the expiry: %s", why)
        except CommandFailed as error:
            self.error = f"old backups cannot be deleted: {failed(error)}"
            log.warning("%s", self.error)
        if not (self.error or self._is_due(listing, keep_d)):
            self.hurry()
        return listing

    def _is_due(self, listing: Completeness, keep_d: int) -> bool:
        has_expired = full_backups_to_keep(listing.stored, _needed(listing, keep_d))
        return bool(has_expired or superseded_failures(listing, self._never_complete))

    def _discard_failures(
        self, tool: PgBackRest, listing: Completeness, read: Read, run: Run
    ) -> Completeness:
        if not (suspects := superseded_failures(listing, self._never_complete)):
            return listing
        labels = tuple(one.label for one in suspects)
        listing = read([one for one in listing.stored if one.label.startswith(labels)])
        for backup in superseded_failures(listing, self._never_complete.intersection(labels)):
            log.info("decision expire backups: deleting %s, which lacks its WAL", backup.label)
            run(tool.discard(listing.stanza.lineage, backup.label))
        return read(())

    @staticmethod
    def _expire_by_age(
        tool: PgBackRest, listing: Completeness, keep_d: int, read: Read, run: Run, *, is_retry: bool
    ) -> Completeness:
        # Only a backup whose WAL this very read has listed may take the place of older ones.
        needed, lineage = _needed(listing, keep_d), listing.stanza.lineage
        listing = read([needed] if needed else [])
        stored = tool.full_backups(lineage)
        count = full_backups_to_keep(stored, needed) if _needed(listing, keep_d) == needed else None
        if not (count := count or (len(stored) if is_retry else None)):
            return listing
        log.info("decision expire backups: keeping the last %d full ones of %s", count, lineage)
        run(tool.expire(lineage, count))
        return read(())


def _needed(listing: Completeness, keep_d: int) -> Backup | None:
    return oldest_needed(listing.stanza.backups, keep_d, time.time())
