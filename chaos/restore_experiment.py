"""`chaos run restore`: tests point-in-time recovery (PITR) across failovers.

The experiment kills the primary, marks a recovery target, and kills the next primary. It then restores a second
cluster, in its own namespace, from the first one's backups. The first cluster is checked as in any experiment. The
second must hold the writes acknowledged before the recovery target, and none started after it.
"""

from __future__ import annotations

import argparse
import json
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import yaml

from kube_flask.base import paths
from kube_flask.base.settings import Settings as ClusterSettings
from kube_flask.base.shell import Shell, StepFailed
from kube_flask.chaos.campaign import new_history
from kube_flask.chaos.checkers.history_index import kind_of
from kube_flask.chaos.checkers.judge import judge
from kube_flask.chaos.checkers.restored import Call, restored
from kube_flask.chaos.checkers.verdict import RESTORED, Finding, Verdict
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.chaos.events import Operation
from kube_flask.chaos.experiment import Experiment, load
from kube_flask.chaos.history import stream
from kube_flask.chaos.progress import SILENT, Progress
from kube_flask.chaos.run import check, recording, recover
from kube_flask.chaos.settings import Settings, SettingsError
from kube_flask.chaos.target import RestoreFailed, Target, TargetError, wait_until
from kube_flask.chaos.targets.health import STATUS
from kube_flask.chaos.targets.kind import KindTarget
from kube_flask.images.builder import loaded_tags

NAME = "restore"
EXPERIMENT = Path(__file__).parent / f"{NAME}.yaml"
"""Kept out of chaos/experiments because it needs backups and a second cluster."""
NAMESPACE = "kube-flask-again"
SECRET = "kube-flask-backup"
SUPERUSER = ("psql", "--host=/run/postgresql", "--username=postgres", "-qAt")
POINT = "SELECT '{name}' FROM pg_create_restore_point('{name}')"
"""Each restore point needs a unique name, because recovery stops at the first point with that name."""
CLOCK = "SELECT to_char(clock_timestamp() AT TIME ZONE 'UTC', 'YYYY-MM-DD\"T\"HH24:MI:SS.US\"+00:00\"')"
"""Reads a recovery target time from the primary's clock, which also timestamps its commits."""
BACKED_UP_S = 420.0
ARCHIVED_S, RESTORED_S = 180.0, 300.0
"""Timeouts for a small test database. They allow for the one-minute retry after a backup repository outage."""
POLL_S, GONE_S = 2.0, 120.0
ADVICE = "`kube-flask up --set backup.kind=volume` enables backups"


def run_once(
    target: Target, settings: Settings, args: argparse.Namespace, progress: Progress
) -> tuple[Verdict, Path]:
    """Enter the target and run the experiment once. Its measurements are not aggregated into a series.

    Raises SettingsError unless the target is kind, and the same errors as `run_restore`.
    """
    if not isinstance(target, KindTarget):
        raise SettingsError(f"`run {NAME}` needs --on kind, because it deploys a second cluster.")
    experiment = load(str(EXPERIMENT)).slowed(args.share).adjusted(args.hold, args.bound)
    path = new_history(settings.build / NAME)
    with target:
        return run_beside(settings.cluster, target, experiment, path, progress=progress), path


def run_beside(
    settings: ClusterSettings, target: KindTarget, experiment: Experiment, path: Path, *, progress: Progress
) -> Verdict:
    """Call `run_restore` on an entered target, restoring into a second namespace of the same kind cluster."""
    with RestoredCluster(settings, path.with_suffix(".log"), target.control.kube.secret) as twin:
        return run_restore(target, experiment, path, twin, progress)


def run_restore(
    target: Target, experiment: Experiment, path: Path, twin: RestoredCluster, progress: Progress = SILENT
) -> Verdict:
    """Run the experiment with a recovery target just before its last fault. Raises as `run_experiment` does."""
    check(target, experiment)
    *before, last = experiment.faults
    with recording(target, experiment, path, progress=progress) as live:
        live.wait_steady(DEADLINES.served)
        live.play(before)
        live.wait_healthy()
        begun = time.monotonic()
        recovery_target = twin.mark()
        call = Call(begun, time.monotonic())
        progress.step(f"the recovery target is {recovery_target}")
        live.hold(experiment.steady_s)
        live.play([last])
        recover(live, experiment)
    progress.step("restoring a second cluster to the recovery target")
    began = time.monotonic()
    verdict = judge(stream(path))
    try:
        values = twin.rows(recovery_target, live.run)
    except RestoreFailed as error:
        return replace(verdict, findings=(*verdict.findings, Finding(RESTORED, str(error), 1, ())))
    took = time.monotonic() - began
    written = [op for op in stream(path) if isinstance(op, Operation) and kind_of(op.workload) == "ledger"]
    findings = (*verdict.findings, *restored(written, call, values))
    figures = {**verdict.figures, "restored_s": took, "restored_rows": float(len(values))}
    return replace(verdict, findings=findings, figures=figures)


class RestoredCluster:
    """The restored second cluster. It is driven with kubectl, as an operator would. Methods raise TargetError.

    `secret` reads a Secret in the first cluster's namespace. `mark_sql` marks a recovery target and returns it.
    """

    def __init__(
        self,
        settings: ClusterSettings,
        log: Path,
        secret: Callable[[str], Mapping[str, str]],
        mark_sql: str = POINT,
    ) -> None:
        self._settings, self._shell, self._secret, self._mark_sql = settings, Shell(log), secret, mark_sql
        self._source = (*settings.kubectl, "--namespace", settings.namespace)
        self._restored = (*settings.kubectl, "--namespace", NAMESPACE)
        self._lineage, self._backed_up_at = "", 0

    def __enter__(self) -> RestoredCluster:
        """Take a full backup, then create the second namespace with a copy of the backup passphrase."""
        # Take a new backup, so that damage to the archive by an earlier run cannot affect this one.
        before = self._until(self._backup, BACKED_UP_S, f"there is no backup; {ADVICE}")["last"]
        command = [*self._source, "exec", "statefulset/postgres", "--", "ha", "backup", "--full"]
        self._until(lambda: self._shell.try_output(command), BACKED_UP_S, "no backup could be started")
        made = self._until(
            lambda: (status := self._backup()) and status["last"] > before and status,
            BACKED_UP_S,
            "no backup was made",
        )
        self._lineage, self._backed_up_at = made["lineage"], made["last"]
        # An earlier run's namespace may still be terminating, and would take the new objects with it.
        gone = ("wait", "--for=delete", f"namespace/{NAMESPACE}", f"--timeout={GONE_S:.0f}s")
        self._shell.try_output([*self._settings.kubectl, *gone], timeout_s=GONE_S + 5)
        password = {"password": self._secret(SECRET).get("password", "")}
        secret = {"metadata": {"name": SECRET, "namespace": NAMESPACE}, "stringData": password}
        objects = [{"kind": "Namespace", "metadata": {"name": NAMESPACE}}, {"kind": "Secret", **secret}]
        # Pass the Secret on standard input, which is not logged.
        text = yaml.safe_dump_all([{"apiVersion": "v1", **item} for item in objects])
        self._need([*self._settings.kubectl, "apply", "--server-side", "--filename=-"], text=text)
        return self

    def __exit__(self, *_: object) -> None:
        """Delete the second cluster's namespace."""
        self._shell.try_output([*self._settings.kubectl, "delete", "namespace", NAMESPACE, "--wait=false"])

    def mark(self) -> str:
        """Mark a recovery target on the primary, and return its name or timestamp."""
        return self._sql(self._mark_sql.replace("{name}", f"chaos-{time.time():.0f}"))

    def rows(self, recovery_target: str, run: str) -> set[str]:
        """Restore to the recovery target and return this run's values in the result. Also raises RestoreFailed."""
        # Complete the current WAL segment so that it is archived.
        self._sql("SELECT pg_switch_wal()")
        archived = partial(self._backup, idle=True)
        if not (backup := wait_until(archived, ARCHIVED_S, every_s=POLL_S)):
            raise RestoreFailed(f"WAL archiving did not catch up within {ARCHIVED_S:g} s")
        # A new lineage has a new backup, whose restore would not cross the failovers and would hide the gap before it.
        if backup["lineage"] != self._lineage:
            raise RestoreFailed(
                f"The lineage {self._lineage} was abandoned, which leaves a time without restores"
            )
        # So would the backup that a primary takes as soon as it has found a gap.
        if backup["first"] > self._backed_up_at:
            raise RestoreFailed(
                "The WAL archive has a gap since the first backup, which leaves a time without restores"
            )
        self._restore(self._lineage, recovery_target)
        # The first statement fails until the instance has finished recovery and is primary.
        statements = (
            "SELECT pg_current_xact_id() IS NULL",
            f"SELECT value FROM chaos_ledger WHERE value LIKE '{run}%'",
        )
        words = [*SUPERUSER, "--dbname=todo", *(f"--command={statement}" for statement in statements)]
        command = [*self._restored, "exec", "postgres-0", "--container=postgres", "--", *words]
        shown = partial(self._shell.try_output, command)
        if not (output := wait_until(shown, RESTORED_S, every_s=POLL_S)):
            raise RestoreFailed(f"The restore to {recovery_target} did not finish within {RESTORED_S:g} s")
        return set(output.splitlines()[1:])

    def _restore(self, lineage: str, recovery_target: str) -> None:
        overrides = {
            **{f"images.tag.{image}": tag for image, tag in loaded_tags(self._settings).items()},
            "namespace": NAMESPACE,
            "backup.kind": "volume",
            "backup.namespace": self._settings.namespace,
            # A clone has no guard against the deletion of its namespace, and leaves no backups behind.
            "backup.read_only": "true",
            "restore.purpose": "copy",
            "todo.enabled": "false",
            "backup.test_every_d": "0",
            "restore.lineage": lineage,
            "restore.at": recovery_target,
        }
        options = [word for name, value in overrides.items() for word in ("--set", f"{name}={value}")]
        with TemporaryDirectory() as folder:
            synth = [sys.executable, "-m", "kube_flask.synth", "--preset", self._settings.preset, *options]
            self._need(["env", "-C", paths.IMPORT_ROOT, *synth, "--out", folder])
            self._need([*self._restored, "apply", "--server-side", f"--filename={folder}"])

    def _status(self) -> list[Mapping[str, Any]]:
        answer = self._shell.try_output(
            [*self._source, "exec", "statefulset/postgres", "--", "sh", "-c", STATUS]
        )
        nodes: list[Mapping[str, Any]] = json.loads(answer)["nodes"] if answer else []
        return nodes

    def _backup(self, *, idle: bool = False) -> Mapping[str, Any] | None:
        """Return the primary's backup status, or None if there is no backup or, with `idle`, unarchived WAL."""
        status = next((node["backup"] for node in self._status() if node.get("backup")), None)
        return status if status and status["last"] and not (idle and status["backlog"]) else None

    def _sql(self, statement: str) -> str:
        def primary() -> str | None:
            return next((str(node["name"]) for node in self._status() if node.get("leads") is not None), None)

        name = self._until(primary, BACKED_UP_S, "there is no primary")
        words = ["exec", name, "--container=postgres", "--", *SUPERUSER, f"--command={statement}"]
        return self._need([*self._source, *words])

    def _need(self, command: Sequence[str | Path], text: str | None = None) -> str:
        try:
            return self._shell.require_output(command, text=text, timeout_s=120)
        except StepFailed as error:
            raise TargetError(f"{error}; see {self._shell.log}.") from error

    def _until(self, probe: Callable[[], Any], within_s: float, what: str) -> Any:
        if seen := wait_until(probe, within_s, every_s=POLL_S):
            return seen
        raise TargetError(f"Timed out after {within_s:g} s: {what}; see {self._shell.log}.")
