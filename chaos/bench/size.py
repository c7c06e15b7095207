"""The stage `size`: kube-flask's downtime, and the time of a clone, a backup and a restore, with much data."""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from functools import partial

from kube_flask.base.kubectl import Kubectl, KubectlError
from kube_flask.chaos.bench import downtime
from kube_flask.chaos.bench.plan import OURS, SIZE, SIZE_FAULTS, TABLES
from kube_flask.chaos.bench.platforms import KubeFlask
from kube_flask.chaos.bench.session import Outcome, Session, wait_healthy
from kube_flask.chaos.bench.sql import run_alone
from kube_flask.chaos.clients.postgres import Endpoint, Login
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.chaos.progress import Progress, RunError
from kube_flask.chaos.target import TargetError, retry_call, wait_until
from kube_flask.chaos.targets.health import STATUS
from kube_flask.chaos.targets.loads.bulk import ROWS_PER_MB

DATABASE = "kube_flask_bench"
DROP = f"DROP DATABASE IF EXISTS {DATABASE} WITH (FORCE)"
BATCH_MB, BATCH_TABLES = 64, 500
CREATE_TABLES = """
DO $$ BEGIN FOR n IN {first}..{last} LOOP
  EXECUTE format('CREATE TABLE small_%s AS SELECT 1 AS n', n);
END LOOP; END $$
"""
INSERT = (
    "INSERT INTO large SELECT n, repeat(md5(n::text), 8) FROM (SELECT generate_series({first}, {last}) n) s"
)
BASE_BACKUPS = "SELECT pid FROM pg_stat_progress_basebackup"
JOB = "bench-restore"
LOAD, CLONE, BACKUP, RESTORE = "bulk load", "clone", "full backup", "restore test"
COPIES = 6
"""The disk space needed for each gigabyte: three instances, a clone or a restore, the WAL and the backups."""
LEAST_S, S_PER_GB = 300, 180
"""An operation times out after LEAST_S plus S_PER_GB for each gigabyte."""


def fill(primary: Sequence[Endpoint], login: Login, megabytes: int, tables: int, progress: Progress) -> float:
    """Create small tables and a large one, and return the seconds that the large one took. Raises TargetError."""
    for first in range(0, tables, BATCH_TABLES):
        progress.remind([f"{first} of {tables} tables"])
        run_alone(
            primary, login, CREATE_TABLES.format(first=first + 1, last=min(tables, first + BATCH_TABLES))
        )
    run_alone(primary, login, "CREATE TABLE large (n bigint, t text)")
    began = time.monotonic()
    for done in range(0, megabytes, BATCH_MB):
        progress.remind([f"{done} of {megabytes} MB"])
        last = min(megabytes, done + BATCH_MB) * ROWS_PER_MB
        run_alone(primary, login, INSERT.format(first=done * ROWS_PER_MB + 1, last=last))
    return time.monotonic() - began


@dataclass(frozen=True)
class Sized:
    """The measurements at one size. Methods raise RunError and TargetError."""

    session: Session
    ours: KubeFlask
    kubectl: Kubectl
    gigabytes: int

    @property
    def within_s(self) -> int:
        """The timeout of one operation."""
        return LEAST_S + S_PER_GB * self.gigabytes

    def case(self, what: str) -> str:
        """Return the name under which a measurement is recorded."""
        return f"{what} at {self.gigabytes} GB"

    def measure(self, runs: int) -> None:
        """Load the data and run the measurements that have no record yet."""
        faults = {self.case(fault): fault for fault in SIZE_FAULTS}
        operations = {self.case(CLONE): self.clone}
        if self._has_backups():
            operations |= {self.case(BACKUP): self.backup, self.case(RESTORE): self.restore}
        else:
            self.session.progress.note(
                "skipping backup and restore: `kube-flask up --set backup.kind=volume` enables them"
            )
        session = self.session
        if not session.missing(SIZE, runs, list(faults), [OURS]) + session.missing(
            SIZE, 1, list(operations), [OURS]
        ):
            return

        def inject(case: str, _: str) -> Outcome:
            self._wait_healthy()
            return downtime.measure(self.ours, faults[case], session.folder, session.progress)

        with self._loaded():
            session.repeat(SIZE, runs, list(faults), [OURS], inject)
            session.repeat(SIZE, 1, list(operations), [OURS], lambda case, _: self._timed(operations[case]))

    @contextmanager
    def _loaded(self) -> Iterator[None]:
        """Keep the data in a database of its own during the block, and record how long it took to load."""
        self._wait_healthy()
        # A standby refuses a login to a database that it has not replayed yet, and libpq then tries no further host.
        primary = [self.ours.clients.of(name) for name in self.ours.snapshot().named("primary")]
        progress = self.session.progress
        self._sql(DROP)
        self._require_space()
        progress.step(f"{SIZE}: loading {self.gigabytes} GB and {TABLES} tables")
        try:
            self._sql(f"CREATE DATABASE {DATABASE}")
            login = replace(self.ours.superuser, database=DATABASE)
            figures = {"seconds": round(fill(primary, login, 1024 * self.gigabytes, TABLES, progress), 1)}
            if self._has_backups():
                began = time.monotonic()
                if not wait_until(self._is_archived, self.within_s, every_s=1.0):
                    raise RunError(f"WAL archiving did not catch up within {self.within_s} s.")
                figures["archive_lag"] = round(time.monotonic() - began, 1)
            self.session.save(SIZE, self.case(LOAD), OURS, Outcome(figures, f"{figures['seconds']} s"))
            yield
        finally:
            progress.step(f"dropping the database {DATABASE}")
            retry_call(lambda: self._sql(DROP), TargetError, DEADLINES.served, every_s=1.0)

    def _require_space(self) -> None:
        free_gb = int(self.ours.control.sh(self.ours.access.entry.node, "df --output=avail /var")[-1]) / 2**20
        if free_gb < COPIES * self.gigabytes:
            raise TargetError(
                f"{self.gigabytes} GB of data need {COPIES * self.gigabytes} GB of disk, but Docker has "
                f"{free_gb:.0f} GB free; choose less with --gigabytes."
            )

    def _timed(self, operation: Callable[[], None]) -> Outcome:
        self._wait_healthy()
        began = time.monotonic()
        try:
            operation()
        except KubectlError as error:
            raise TargetError(f"`kubectl {' '.join(error.arguments)}` failed: {error.reason}") from error
        seconds = round(time.monotonic() - began, 1)
        return Outcome({"seconds": seconds}, f"{seconds} s")

    def clone(self) -> None:
        """Make a standby clone the primary, and wait until it streams again."""
        snapshot, login = self.ours.snapshot(), self.ours.superuser
        [primary], [standby] = snapshot.named("primary"), snapshot.named("standby")
        # The agent discards the data of an instance that was promoted without an election.
        run_alone([self.ours.clients.of(standby)], login, "SELECT pg_promote(false)")
        cloning = partial(run_alone, [self.ours.clients.of(primary)], login, BASE_BACKUPS)
        if not wait_until(cloning, DEADLINES.served, every_s=0.5):
            raise RunError(f"{standby} did not start a clone within {DEADLINES.served:g} s.")
        # A health check logs in to every pod, which would slow the clone.
        wait_until(lambda: not cloning(), self.within_s, every_s=1.0)
        self._wait_healthy()

    def backup(self) -> None:
        """Take a full backup."""
        command = ("ha", "backup", "--wait", "--full")
        self.kubectl.run(
            "exec", "postgres-0", "--container=postgres", "--", *command, timeout_s=self.within_s
        )

    def restore(self) -> None:
        """Run the restore test, which restores the newest backup into a scratch pod and verifies it."""

        def ended() -> set[str]:
            conditions = self.kubectl.get("job", JOB)["status"].get("conditions", [])
            return {one["type"] for one in conditions if one["status"] == "True"} & {"Complete", "Failed"}

        self.kubectl.run("delete", "job", JOB, "--ignore-not-found")
        self.kubectl.run("create", "job", JOB, "--from=cronjob/restore-test")
        try:
            if "Complete" not in wait_until(ended, self.within_s, every_s=2.0):
                log = self.kubectl.try_run("logs", f"job/{JOB}", "--tail=3") or ""
                raise RunError(f"The restore test did not pass within {self.within_s} s: {log}")
        finally:
            self.kubectl.try_run("delete", "job", JOB, "--wait=false")

    def _is_archived(self) -> bool:
        """Return whether the primary's agent has archived every complete WAL segment."""
        output = self.kubectl.try_run("exec", "postgres-0", "--container=postgres", "--", "sh", "-c", STATUS)
        nodes = json.loads(output or "{}").get("nodes", [])
        return any(node["backup"]["backlog"] == 0 for node in nodes if node.get("backup"))

    def _has_backups(self) -> bool:
        return self.kubectl.try_run("get", "cronjob", "restore-test") is not None

    def _wait_healthy(self) -> None:
        wait_healthy([self.ours], self.session.progress, self.within_s)

    def _sql(self, statement: str) -> list[tuple[object, ...]]:
        return run_alone(self.ours.clients.direct, self.ours.superuser, statement)
