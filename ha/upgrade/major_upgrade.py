"""The primary's side of `ha upgrade`: a switchover in which the stopped primary upgrades its data and is elected again.

pg_upgrade begins the new WAL above the end of the old. To an election the new data is therefore WAL of the old epoch
that no standby has acknowledged. Either it wins, or a clone replaces it, and neither loses an acknowledged write
(docs/design/major-upgrade.md). The standbys' side is in link_standby.py.
"""

from __future__ import annotations

import logging
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, replace
from functools import partial
from typing import Any, NamedTuple

import psycopg2

from ha.backup.pgbackrest import PgBackRest
from ha.backup.wal_archiving.archiving import ArchivePosition
from ha.backup.wal_archiving.last_wal import archive_last_wal
from ha.base.settings import SettingsError
from ha.failover.instance import Instance
from ha.failover.start_decision import StartStandby
from ha.failover.switchover import checkpoint_holders, newer_primary
from ha.postgres.cloning.clone import Abandoned
from ha.postgres.data_directory import read_control
from ha.postgres.limits.disk_space import MB, disk_space_of
from ha.postgres.monitoring.status import is_confirmed
from ha.postgres.version import major_of, wanted_major
from ha.quorum.candidacy import close, start_election
from ha.quorum.record import NEVER, Epoch, Record
from ha.quorum.vote import Bound, Facts
from ha.upgrade import checks, estimates, remaining_tasks
from ha.upgrade.catalog_archive import CatalogArchive, Origin
from ha.upgrade.checks import UpgradeRefused
from ha.upgrade.pg_upgrade import PgUpgrade
from ha.upgrade.stale_indexes import close_stale_databases
from ha.upgrade.trial_load import trial_load
from ha.upgrade.untrusted_code import untrusted_code
from ha.upgrade.work_folder import WorkFolder

__all__ = ["NO_WAIVERS", "MajorUpgrade", "Waivers"]

log = logging.getLogger("ha.upgrade")
POLL_S = 0.02
CHECK_LIMIT_S = 3600.0
REPLAY_S = 30.0
"""How long the standbys get to replay the shutdown checkpoint. One that lags further would have to be cloned."""
STATUS_S = 3.0
MAKE_WAY_S = 60.0
"""How long a primary without upgraded standbys stays down, so that they abandon their clones and hold an election."""
REINDEX_WAIT_S = 60.0
"""How long all clients wait for the indexes. Afterwards, only the databases that still lack some stay closed."""
FAILURES = (RuntimeError, psycopg2.Error, OSError, SettingsError)


class Waivers(NamedTuple):
    """The checks that the operator skips."""

    no_way_back: bool = False
    trust_functions: bool = False
    recompute_later: bool = False


NO_WAIVERS = Waivers()


@dataclass(frozen=True)
class Prepared:
    """The result of the quick checks. `tasks` are for the operator to do after the upgrade."""

    pg_upgrade: PgUpgrade
    counts: estimates.Counts
    warnings: list[str]
    tasks: list[str]
    warned: Mapping[str, set[int]]
    icu_version: str
    indexes: list[str]


class MajorUpgrade:
    """Runs one check or upgrade at a time in a separate thread, so that it survives the command that requested it."""

    def __init__(self, instance: Instance) -> None:
        self._instance = instance
        self._work = WorkFolder(instance.volume, instance.heartbeat.beat)
        self._running = threading.Lock()
        self._epoch, self._deadline = NEVER, 0.0
        self._old, self._new = 0, wanted_major(instance.settings)
        self._checked: tuple[Epoch, float] | None = None
        """The epoch in which the last check passed, and the seconds that it expects clients to wait."""
        self.progress: dict[str, Any] = {}
        """For `ha upgrade`: the `state` (running, passed or failed), the `steps` so far, and the results."""
        self.holds_data = False
        """Whether PostgreSQL must stay down. It changes only under the vote lock."""
        self.holds_clients = False
        """Whether clients must keep waiting, because a closed database would give them errors."""
        self.upgraded_in: Epoch | None = None
        """While the upgraded data awaits its election: the epoch in which this instance was primary."""

    def reserve(self) -> bool:
        """Return whether a check or an upgrade may begin. If so, no other may until `finish`."""
        if is_free := self._running.acquire(blocking=False):
            self.progress = {"state": "running", "steps": []}
        return is_free

    def finish(self, result: dict[str, Any]) -> None:
        """Publish the result of the check or the upgrade."""
        self.progress = self.progress | result
        self._running.release()

    def start_check(self, waivers: Waivers) -> str | None:
        """Start the check, or return why that failed. It must not delay a switchover, so it is no long operation."""
        try:
            threading.Thread(
                target=self._run, args=(self._check, waivers), name="upgrade", daemon=True
            ).start()
        except RuntimeError as error:
            return str(error)
        return None

    def run(self, waivers: Waivers) -> None:
        """Run the upgrade. Only the decider's long operation calls this."""
        self._run(self._upgrade, waivers)

    def _run(self, work: Callable[[Waivers], dict[str, Any]], waivers: Waivers) -> None:
        result: dict[str, Any] = {"state": "failed", "error": "the agent failed unexpectedly; see its log"}
        try:
            result = {"state": "passed", **work(waivers)}
        except FAILURES as error:
            log.error("the upgrade has stopped: %s", error)
            result["error"] = str(error).strip()
        finally:
            self.holds_clients = False
            self._remove_work_folder()
            self.finish(result)

    def _remove_work_folder(self) -> None:
        # If PGDATA is missing, the folder has the only data, and the next start of the agent recovers it.
        if not self._instance.volume.empty:
            try:
                self._work.remove()
            except OSError as error:
                log.warning("could not remove %s: %s", self._work.root, error)

    def _step(self, name: str) -> None:
        log.info("upgrade step: %s", name)
        self.progress = self.progress | {"steps": [*self.progress["steps"], name]}
        if self._instance.is_upgrading:
            self._instance.control.sampler.idle("stopped", f"upgrade to PostgreSQL {self._new}: {name}")
            self._instance.settings.failpoints.hold("hold-in-upgrade", self._work.beat)

    def _check(self, waivers: Waivers) -> dict[str, Any]:
        """Run all checks, and a trial load of the schema, while the primary serves."""
        self._checked = None
        prepared = self._prepare(waivers)
        self._step(f"loading the schema into a scratch PostgreSQL {self._new}")
        settings, counts = self._instance.settings, prepared.counts
        trial = trial_load(settings, self._work, self._new, counts.large_objects, self._why_stop_writing)
        expected_s = estimates.expected_wait_s(trial, counts)
        self._checked = self._epoch, expected_s
        return {
            "from": self._old,
            "to": self._new,
            "expected_s": expected_s,
            "limit_s": estimates.time_limit_s(expected_s),
            "warnings": prepared.warnings,
            "notes": prepared.tasks,
            "indexes": prepared.indexes,
        }

    def _prepare(self, waivers: Waivers) -> Prepared:
        """Run the quick checks, and create the new version's empty data. Raises UpgradeRefused."""
        instance, me = self._instance, self._instance.status()
        self._step("checking the instances, backups and databases")
        self._old, self._epoch = me.major, NEVER if me.primary_in_epoch is None else me.primary_in_epoch
        self._deadline = time.monotonic() + CHECK_LIMIT_S
        if why := checks.version_problem(self._old, self._new):
            raise UpgradeRefused(why)
        counts = estimates.count_objects(instance.server)
        self._require(
            *self._instance_problems(counts),
            *(() if waivers.no_way_back else checks.backup_problems(instance.backups.status)),
            *checks.database_problems(instance.server),
            *(() if waivers.trust_functions else untrusted_code(instance.server)),
        )
        self._step("running pg_upgrade --check")
        pg_upgrade = PgUpgrade(instance.settings, self._work, self._old, self._new, self._why_stop_writing)
        pg_upgrade.initialize()
        warnings = pg_upgrade.check()
        server, warned = instance.server, warnings.relations
        tasks = remaining_tasks.text_tasks(server, warned)
        self._require(*(() if waivers.recompute_later else remaining_tasks.stale_values(tasks)))
        stale = [
            (database, index)
            for database in checks.databases(server)
            for index in remaining_tasks.stale_indexes(server, database, warned)
        ]
        if stale:
            counts = replace(counts, largest_stale_index_bytes=max(index.size for _, index in stale))
            self._require(*self._instance_problems(counts))
        return Prepared(
            pg_upgrade,
            counts,
            warnings.messages,
            tasks,
            warned,
            remaining_tasks.icu_version(server),
            [
                f"in the database {database}: {index.name} ({index.size // MB} MB)"
                for database, index in stale
            ],
        )

    def _instance_problems(self, counts: estimates.Counts) -> list[str]:
        instance = self._instance
        others = [one for one in instance.wanted().instances if one.name != instance.settings.me]
        statuses = {one.name: instance.peers.fetch_status(one, STATUS_S) for one in others}
        scaling = [f"scaling is unfinished: {why}" for why in [instance.scaling.why] if why]
        needed = partial(estimates.needed_bytes, counts)
        return [*checks.instance_problems(instance.status(), statuses, self._new, needed), *scaling]

    @staticmethod
    def _require(*problems: str) -> None:
        if problems:
            raise UpgradeRefused("\n".join(problems))

    def _why_stop(self) -> str | None:
        """Return why the check or the upgrade must be abandoned now, or None."""
        instance = self._instance
        # A check is no long operation, so the decider does not cancel it.
        if why := instance.why_cancelled() or (instance.ending.is_set() and "the pod is terminating"):
            return why
        if newer := newer_primary(instance.peers.voter_statuses().values(), self._epoch):
            return newer.why
        return "it has reached its time limit" if time.monotonic() > self._deadline else None

    def _why_stop_writing(self) -> str | None:
        """Return why a program that writes into the work folder must stop now. It must never fill the volume."""
        return self._why_stop() or estimates.why_low_on_space(disk_space_of(self._work.root))

    def _await(self, is_done: Callable[[], Any]) -> None:
        while not is_done():
            if why := self._why_stop():
                raise Abandoned(why)
            time.sleep(POLL_S)

    def _upgrade(self, waivers: Waivers) -> dict[str, Any]:
        """Upgrade this instance, have it elected, and wait until the new version acknowledges writes."""
        instance, checked = self._instance, self._checked
        if checked is None or checked[0] != instance.voter.primary_in_epoch:
            raise UpgradeRefused("the primary has changed since the check: run the command again")
        self._checked = None
        prepared = self._prepare(waivers)
        self._step("writing a checkpoint")
        self._work.sync()
        limit_s = estimates.time_limit_s(checked[1])
        try:
            instance.switchover.prepare()
            self._require(*self._instance_problems(prepared.counts))
            archive = instance.backups.archiving.position
            self._step("pausing PgBouncer")
            with instance.switchover.pools.paused(for_s=limit_s), self._holding_data():
                began = time.monotonic()
                origin = self._replace_data(prepared, began + limit_s)
            self.upgraded_in = self._epoch
            self._await(self._is_elected)
        finally:
            instance.upgrading_until, self.upgraded_in = 0.0, None
            instance.wake.set()
        self._await_acknowledgement()
        closed = self._await_indexes()
        waited_s = time.monotonic() - began
        log.info("decision upgraded to PostgreSQL %d: clients waited %.1f s", self._new, waited_s)
        notes = [*closed, *prepared.tasks, *self._finish(archive, origin)]
        # The operator may have closed the terminal.
        for note in notes:
            log.warning("to do after the upgrade: %s", note)
        return {"waited_s": waited_s, "old_lineage": archive.lineage if archive else "", "notes": notes}

    @contextmanager
    def _holding_data(self) -> Iterator[None]:
        """Let the decider start PostgreSQL again after the block, however that ends."""
        try:
            yield
        finally:
            with self._instance.voter.locked():
                self.holds_data = False

    def _await_acknowledgement(self) -> None:
        """Wait for enough upgraded standbys. At the time limit, make way for a primary of the old version."""
        instance = self._instance
        self._epoch = instance.voter.primary_in_epoch or self._epoch
        self._step("waiting for a standby to link its files")
        try:
            self._await(lambda: instance.control.primary and is_confirmed(instance.status()))
        except Abandoned:
            if time.monotonic() > self._deadline:
                self._make_way()
            raise

    def _await_indexes(self) -> list[str]:
        """Admit clients once the indexes are rebuilt or that takes too long. Return a note for each closed database."""
        rebuild = self._instance.index_rebuild
        if not self.holds_clients:
            return []
        self._step("rebuilding the indexes that depend on text rules")
        self._deadline = min(self._deadline, time.monotonic() + REINDEX_WAIT_S)
        while not (rebuild.is_finished or self._why_stop()):
            rebuild.start()
            self._work.beat()
            time.sleep(POLL_S)
        self.holds_clients = False
        self._instance.wake.set()
        problems = [] if rebuild.is_finished else rebuild.problems or ["some databases are still closed"]
        return [f"watch `kube-flask status`, because {one}" for one in problems]

    def _make_way(self) -> None:
        """Stay down until the standbys have elected a primary. This instance has the most WAL, and would win again."""
        self._deadline = time.monotonic() + MAKE_WAY_S
        with self._holding_data():
            with self._instance.voter.locked():
                self.holds_data = True
                self._instance.control.stop("no standby was upgraded in time", immediate=True)
            while not self._why_stop():
                self._work.beat()
                time.sleep(POLL_S)

    def _finish(self, archive: ArchivePosition | None, origin: Origin) -> list[str]:
        """Complete the old version's WAL archive, and return what is left for the operator to do."""
        instance, notes = self._instance, []
        if archive:
            self._step(f"archiving the last WAL of PostgreSQL {self._old}")
            push = partial(
                archive_last_wal, PgBackRest(instance.settings), archive, self._work.old, origin.wal_end
            )
            notes = _attempt(push, f"the backups of PostgreSQL {self._old} lack its last writes")
        tasks = partial(remaining_tasks.tasks_after_upgrade, instance.server)
        return [*notes, *_attempt(tasks, "check the versions of extensions yourself")]

    def _replace_data(self, prepared: Prepared, deadline: float) -> Origin:
        """Stop PostgreSQL, upgrade its data, and start it as a standby.

        A vote meanwhile binds this instance, but reports no position before PostgreSQL runs (failover.md, rule 4).
        After a failure the data has the old version again, and the standbys elect a primary as soon as they notice.
        """
        instance, work = self._instance, self._work
        with instance.voter.locked():
            if instance.voter.primary_in_epoch != self._epoch:
                raise UpgradeRefused("this instance is no longer primary")
            # The checkpoint and the pause take time. A terminating primary that still runs can switch over.
            if why := self._why_stop():
                raise Abandoned(why)
            log.info("decision upgrade from PostgreSQL %d to %d", self._old, self._new)
            instance.upgrading_until = self._deadline = deadline
            self.holds_data = True
            instance.control.stop(f"upgrade to PostgreSQL {self._new}")
        try:
            self._step("waiting for the standbys to replay the shutdown checkpoint")
            origin = self._await_standbys()
            self._step("running pg_upgrade --link")
            work.copy_configuration()
            prepared.pg_upgrade.link()
            self._step("looking for indexes that depend on text rules")
            self.holds_clients = bool(
                close_stale_databases(
                    instance.settings, work, prepared.warned, prepared.icu_version, self._why_stop
                )
            )
            self._step("archiving the new catalogs for the standbys")
            CatalogArchive(work).write(origin)
            work.sync()
            if why := self._why_stop():
                raise Abandoned(why)
            with instance.voter.locked():
                self._give_up_epoch()
                work.swap(between=lambda: self._step("replacing the data directory"))
        except BaseException:
            # The servers that pg_upgrade starts outlive it.
            self.holds_clients = False
            instance.server.kill_and_wait()
            work.recover()
            raise
        self._step(f"starting PostgreSQL {major_of(work.pgdata)}")
        with instance.voter.locked():
            assert isinstance(instance.voter.record, Record)
            instance.control.start(StartStandby(instance.voter.record))
        return origin

    def _await_standbys(self) -> Origin:
        """Wait until every voting standby has replayed the shutdown checkpoint, so that none has to be cloned."""
        instance, deadline = self._instance, time.monotonic() + REPLAY_S
        control, checkpoint = read_control(self._work.pgdata), instance.volume.checkpoint()
        if control["Database cluster state"] != "shut down":
            raise UpgradeRefused("PostgreSQL did not shut down cleanly")
        while True:
            statuses = [instance.peers.fetch_status(peer, STATUS_S) for peer in instance.voter.peers]
            if len(checkpoint_holders(statuses, self._epoch, checkpoint, None)) == len(statuses):
                return Origin.of(
                    control, min((status.lsn for status in statuses if status), default=checkpoint)
                )
            if why := self._why_stop() or (time.monotonic() > deadline and "a standby lags too far"):
                raise Abandoned(why)
            self._work.beat()
            time.sleep(POLL_S)

    def _give_up_epoch(self) -> None:
        """Record a lost election, so that after a crash the new data cannot resume as primary (failover.md, rule 13).

        In the old epoch, standbys would take the new version's WAL for a continuation of their own.
        """
        voter = self._instance.voter
        bound = start_election(voter.quorum, voter.record, Facts())
        if not isinstance(bound, Bound):
            raise UpgradeRefused(bound.why)
        voter.persist(close(bound.record))

    def _is_elected(self) -> bool:
        """Return whether this instance is primary again. If not, wake the decider once it can be a candidate."""
        instance = self._instance
        if not instance.server.running:
            raise UpgradeRefused(f"PostgreSQL {self._new} has exited; see the log of {instance.settings.me}")
        if (
            instance.voter.primary_in_epoch is None
            and instance.control.standby
            and instance.control.facts().replayed
        ):
            instance.wake.set()
        return instance.voter.primary_in_epoch is not None


def _attempt(task: Callable[[], list[str] | None], otherwise: str) -> list[str]:
    """Run a task that follows a successful upgrade, and return its notes for the operator, or why it failed."""
    try:
        return task() or []
    except FAILURES as error:
        log.warning("%s: %s", otherwise, error)
        return [f"{otherwise}: {error}"]
