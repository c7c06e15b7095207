"""What the further steps of the aged shape do. sequences.py describes their variants."""

from __future__ import annotations

import os
import re
import secrets
import shutil
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from datetime import UTC, datetime

from e2e.lifecycle import bucket, client, clock
from e2e.lifecycle.aged import checks, history, space
from e2e.lifecycle.checks import LABEL, LINEAGE, listed_backups
from e2e.lifecycle.clock import DAY_S, HOUR_S
from e2e.lifecycle.installation import BACKUP, Pod
from e2e.lifecycle.ledger import BACKUPS, ELECTION, PROGRESS, Violation
from e2e.lifecycle.sequences import Step
from e2e.lifecycle.steps import BURST, CONFIRMATION, Steps
from e2e.lifecycle.world import NotYet, World
from ha.postgres.slots.wal_limit import LIFTED

FILES = "(?:bundle|pg_data)/"
"""The folders of a backup that have the database's files."""
WAL_BURST = (
    "SELECT pg_logical_emit_message(false, '', ''), pg_walfile_name(pg_switch_wal() - 1) "
    f"FROM generate_series(1, {BURST})"
)
SLOT_LIMIT = "SELECT pg_size_bytes(current_setting('max_slot_wal_keep_size'))"
KEEP_THE_PRIMARY = ("day", "archive", "rule", "keys", "space", "clone")
JOB_ORDINAL = 9
LISTING_S = 0.06


class AgedSteps(Steps):
    """Runs a sequence on the aged shape. Create it before the pods start."""

    def __init__(self, world: World, steps: Sequence[Step]) -> None:
        super().__init__(world, steps)
        self._rule_d, self._is_bucket_small = 0, False
        self._short_until = 0.0
        """The time up to which the bucket's rule justifies a short window."""
        self._first_backups = {one: checks.stored(one)[0].ended for one in world.lineages}
        self._costs: dict[str, int] = {}
        self._baseline: dict[str, int] = {}
        self._job = Pod(world.active, JOB_ORDINAL, "prove")
        self._mount_keys(bucket.keys().secret)
        # By default, pgBackRest pauses for 15 s before it gives up a file that does not fit.
        os.environ["PGBACKREST_JOB_RETRY_INTERVAL"] = "0"

    def _run_step(self, step: Step) -> None:
        world = self._world
        before = world.until("the primary", world.primary)[1]["leads"]
        super()._run_step(step)
        checks.check_window(world, self._first_backups, may_be_short=time.time() < self._short_until)
        after = world.until("the primary", world.primary)[1]["leads"]
        if step.kind in KEEP_THE_PRIMARY and after != before:
            raise Violation(ELECTION, f"the epoch {after} follows {before}")

    def _mount_keys(self, secret: str) -> None:
        def certificate() -> str:
            if not (file := bucket.ROOT / "tls.crt").exists():
                raise NotYet("the bucket has not started")
            return file.read_text()

        ca = self._world.until("the bucket's certificate", certificate)
        for site in self._world.sites:
            site.mount_credentials(
                {"access-key-id": bucket.keys().name, "secret-access-key": secret, "ca.crt": ca}
            )

    def _write_burst(self) -> None:
        """Write many WAL segments at once, and wait until the primary has archived them or given them up."""
        world = self._world
        segment = world.until("a burst", lambda: client.query(world.primary()[0].address, WAL_BURST))[-1][1]

        def attempt() -> None:
            status = checks.backup_status(world)
            if (world.primary()[1]["archived"] or "")[8:] < segment[8:] and not status["broken"]:
                raise NotYet(f"the primary reports {status}")

        world.until(f"archiving {segment}", attempt)

    def _be_busy(self) -> None:
        """Do what happens during a large database's backup. Its first segment is then no longer in pg_wal."""
        self._write_burst()
        self._world.until(
            "a checkpoint", lambda: client.query(self._world.primary()[0].address, "CHECKPOINT")
        )

    @contextmanager
    def _counted(self, operation: str) -> Iterator[None]:
        before = len(bucket.requests())
        yield
        self._costs[f"requests for {operation}"] = len(bucket.requests()) - before

    def _pass_days(self, days: int) -> None:
        """Apply the bucket's rule as of the new day, and move the clock there."""
        oldest = time.time() + (days - self._rule_d) * DAY_S
        files = [one for one in bucket.REPOSITORY.rglob("*") if self._rule_d and one.is_file()]
        for file in (one for one in files if one.stat().st_mtime < oldest):
            file.unlink()
            self._short_until = time.time() + days * DAY_S + checks.KEEP_S + HOUR_S
            for folder in file.parents:
                if folder == bucket.REPOSITORY or any(folder.iterdir()):
                    break
                folder.rmdir()
        clock.advance(days * DAY_S)

    def _follow_schedule(self, days: int, meanwhile: Callable[[], None]) -> None:
        """Let days pass, and wait until the schedule is met. Call `meanwhile` while the bucket holds up each backup."""
        world, today, seen = self._world, time.time() + days * DAY_S, len(bucket.requests())
        released = ["none"]

        def upload() -> str:
            return rf" (?:PUT|POST) \S*/backup/{LINEAGE}/(?!(?:{'|'.join(released)})/)({LABEL})/{FILES}"

        def attempt() -> str:
            status = checks.backup_status(world)
            has_full = (status["last_full"] or 0) > today - BACKUP["full_every_d"] * DAY_S
            is_excused = self._is_bucket_small and "is full" in status["error"] and not self._has_space()
            if (status["last"] or 0) >= today and (has_full or is_excused):
                return str(status["lineage"])
            if held := re.search(upload(), "\n".join(bucket.requests()[seen:])):
                meanwhile()
                released.append(held[1])
                bucket.change(held=upload())
            raise NotYet(f"the primary reports {status}")

        world.await_backup()
        bucket.change(held=upload())
        self._pass_days(days)
        lineage = world.until("the scheduled backup", attempt)
        bucket.change(held="")
        checks.check_retention(lineage)

    def _full_backup_bytes(self) -> int:
        newest = max(
            one for one in bucket.REPOSITORY.glob("backup/*/*F") if (one / "backup.manifest").exists()
        )
        return sum(file.stat().st_size for file in newest.rglob("*"))

    def _has_space(self) -> bool:
        return shutil.disk_usage(bucket.STORE).free > 1.25 * self._full_backup_bytes()

    def day(self, variant: str) -> None:
        """Move the clock to that day, unless it is there already. A backup sees as much WAL as a large one would."""
        if (days := int(variant) - clock.offset_s() // DAY_S) <= 0:
            return
        with self._counted("a backup"):
            self._follow_schedule(days, self._be_busy)
        checks.await_warnings(self._world, *checks.OLD_DATA)

    def archive(self, variant: str) -> None:
        """Lengthen the archive."""
        history.lengthen_archive(self._world.await_backup(), int(variant))
        bucket.change(listing_s=LISTING_S)

    def rule(self, variant: str) -> None:
        """Give the bucket an expiry rule. The rule may delete all of a lineage, which justifies a new one."""
        self._rule_d = int(variant)
        self._world.new_lineages += self._rule_d > 0

    def keys(self, variant: str) -> None:
        """Put new keys into the Secret, and revoke the former ones, which the primary has already used."""
        self._world.archive()
        self._mount_keys(secret := secrets.token_hex(16))
        bucket.change(secret=secret)

    def space(self, variant: str) -> None:
        """Leave little free space. The data volumes then get a burst of WAL, and the backup volume a warning."""
        world = self._world
        if variant == "bucket":
            space.shrink_bucket(self._full_backup_bytes() // 2)
            self._is_bucket_small = True
            if world.active.settings["backup"]["kind"] == "volume":
                clock.advance(HOUR_S)
                checks.await_warnings(world, "the backup volume has")
            return
        free_gib, size_gib = (90, 1000) if variant == "large" else (4, 50)
        space.set_data_volumes(free_gib, size_gib)

        def attempt() -> None:
            primary, status = world.primary()
            if status["free_bytes"] != free_gib * space.GIB:
                raise NotYet("the primary has not measured it")
            [(limit,)] = client.query(primary.address, SLOT_LIMIT)
            # The limit comes into force only when a slot other than the archive's nears it.
            if limit != LIFTED and not 0 < limit < status["free_bytes"]:
                raise NotYet(f"replication slots may keep {limit} bytes of WAL")

        world.until("the free space", attempt)
        self._write_burst()

    def _kill_primary(self) -> None:
        primary, _ = self._world.until("the primary", self._world.primary)
        primary.kill()
        self._world.read()
        primary.start()

    def interrupt(self, variant: str) -> None:
        """Kill the primary during an operation, which must succeed all the same."""
        self._world.await_standbys()
        if variant == "backup":
            actions = [self._kill_primary]
            self._follow_schedule(1, lambda: (actions.pop() if actions else self._be_busy)())
            return
        download, seen = rf"^{self._job.address} GET \S*/{LABEL}/{FILES}", len(bucket.requests())

        def attempt() -> None:
            if not any(re.search(download, request) for request in bucket.requests()[seen:]):
                raise NotYet("it has not begun to restore")

        bucket.change(held=download)
        self._job.start()
        self._world.until("ha prove", attempt)
        self._kill_primary()
        bucket.change(held="")
        self._await_restore_test()

    def _await_restore_test(self) -> None:
        def attempt() -> None:
            if not self._job.has_exited():
                raise NotYet("it still runs")

        self._world.until("ha prove", attempt)
        if self._job.wait_status:
            raise Violation(BACKUPS, f"`ha prove` has failed: {self._job.log.read_text()[-300:]}")
        shutil.rmtree(self._job.volume)

    def clone(self, variant: str) -> None:
        """Destroy a standby with its volume, and wait until it streams again."""
        world = self._world
        world.await_standbys()
        primary, _ = world.until("the primary", world.primary)
        standby = next(pod for pod in world.active.pods if pod is not primary)
        standby.kill()
        shutil.rmtree(standby.volume)
        world.write()
        standby.start()
        world.await_standbys()

    def rewind(self, variant: str) -> None:
        """Run `ha restore` to the beginning of the window, or of a younger lineage."""
        world, began = self._world, time.time()
        at = max(began - checks.KEEP_S, self._first_backups[world.await_backup()])
        allowed = [state.rows for state in self._ledger.states if state.since <= at <= state.until]
        world.new_lineages += 1
        target = f"--at={datetime.fromtimestamp(at, UTC).isoformat()}"
        world.insist("ha restore", lambda: world.ha("restore", target, typed=CONFIRMATION))
        self._expect(allowed, began, f"after `ha restore {target}`")

    def measure(self, variant: str) -> None:
        """Measure the costs, and compare them with the first ones. No agent restarts, so a leak adds up."""
        world = self._world
        world.await_standbys()
        self._costs |= checks.resources(world.active.pods)
        with self._counted("`ha backups`"):
            listed_backups(world)
        with self._counted("`ha prove`"):
            self._job.start()
            self._await_restore_test()
        with self._counted("a switchover"):
            if error := world.ha("switchover").error:
                raise Violation(PROGRESS, f"`ha switchover`: {error}")
            world.await_backup()
        self._baseline = self._costs | self._baseline
        checks.check_costs(self._costs, self._baseline)
