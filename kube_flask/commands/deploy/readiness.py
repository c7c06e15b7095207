"""Waits until an applied installation is rolled out, is healthy, lets its roles log in and makes backups."""

import hashlib
import json
import math
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property

from kube_flask.base.kubectl import Kubectl, KubectlError
from kube_flask.base.shell import Shell, StepFailed, as_step_failure
from kube_flask.base.waiting import attempts
from kube_flask.commands.deploy import first_backup, objects, outcome, served_names
from kube_flask.commands.deploy.objects import WORKLOADS, Key, Object
from kube_flask.commands.deploy.reasons import Reason, why_no_login, why_unhealthy
from kube_flask.installation import diagnosis, status
from kube_flask.installation.ha_report import HaReport
from kube_flask.installation.installation import CONFIG_MAP, STATEFUL_SET, Installation
from kube_flask.installation.rollout import (
    JOB_FAILED,
    JOB_NAME,
    POLL_S,
    job_state,
    unfinished,
    wait_until,
    workload_state,
)
from kube_flask.synth.settings import Settings

__all__ = ["wait"]

BACKUP = "backup"
AGENTS_S = 10.0
"""The period of `ha status` during a rollout. Each run takes a second of an instance's CPU."""
CORRECT = "the manifests are applied; correct that, and run the same command again"


def wait(
    shell: Shell,
    installation: Installation,
    settings: Settings,
    wanted: Sequence[Object],
    timeout_s: float,
    *,
    is_final: bool = True,
) -> str:
    """Wait until the workloads and Jobs among `wanted` are done, clients can log in, and backups have begun.

    Then, if this wait `is_final`, print what was restored and the status's warnings. Raises StepFailed.
    """
    rollout, deadline = _Rollout(shell, installation, settings, wanted), time.monotonic() + timeout_s
    try:
        wait_until(shell, installation, rollout.pending, timeout_s)
    except StepFailed as timeout:
        # The log ends with the commands of the last poll, which explain nothing.
        advice = CORRECT if rollout.reason and rollout.reason.is_error else timeout.advice
        raise StepFailed(str(timeout), advice, has_explained=True) from timeout
    if rollout.failure:
        raise rollout.failure
    if rollout.is_standby:
        _announce_warnings(shell, _report(shell, installation))
        return "the standby site follows the active one"
    if not rollout.may_exec:
        return "the pods are ready; the database was not checked, for lack of permission to run `ha status`"
    if not is_final:
        return "the pods have the settings"
    report = rollout.report
    if settings.backup.is_written:
        report = _await_first_backup(shell, installation, report, deadline - time.monotonic())
    _announce_outcome(shell, installation, settings, rollout.report)
    _announce_warnings(shell, report if report.instances else rollout.report)
    return "the rollout is done, but clients are not served" if report.by_clients else "the database is ready"


@dataclass
class _Rollout:
    """Polls an applied installation, and remembers what the last poll has found."""

    shell: Shell
    installation: Installation
    settings: Settings
    wanted: Sequence[Object]
    is_standby: bool = False
    report: HaReport = field(default_factory=HaReport)
    reason: Reason | None = None
    failure: StepFailed | None = None
    """Set if waiting cannot help."""
    _asked_at: float = -math.inf
    _failing_since: float | None = None
    _replaced: set[str] = field(default_factory=set)

    @cached_property
    def _kubectl(self) -> Kubectl:
        return self.installation.kubectl(self.shell, log_output=False)

    @cached_property
    def may_exec(self) -> bool:
        """Whether the user may run commands in the pods. Raises KubectlError if the API server is down."""
        if self._kubectl.try_run("auth", "can-i", "create", "pods", "--subresource=exec") is None:
            self._kubectl.run("get", "--raw=/version")
            return False
        return True

    def pending(self) -> str:
        """Describe what is still awaited; empty if the wait is over. Raises KubectlError and StepFailed."""
        shell, installation = self.shell, self.installation
        self.is_standby = bool(self.settings.site.name) and _is_healthy_standby(shell, installation)
        if self.is_standby:
            return ""
        awaited = [one for one in self.wanted if one["kind"] in (*WORKLOADS, "Job")]
        live = objects.live(Kubectl(installation.program, log=shell.note), awaited)
        has_open_job = any(job_state(one) for one in live.values() if one["kind"] == "Job")
        rollouts = unfinished(live.values(), _job_pods(shell, installation) if has_open_job else [])
        if f"({JOB_FAILED})" in rollouts:
            for problem in status.start_problems(installation, shell):
                shell.announce(status.paragraph(problem))
            self.failure = StepFailed(f"a Job has given up: {rollouts}", CORRECT, has_explained=True)
        elif not rollouts or time.monotonic() - self._asked_at >= AGENTS_S:
            self._ask_agents(live, is_rolled_out=not rollouts)
        if self.failure:
            return ""
        if self.reason or rollouts:
            return (rollouts or "the database") + (f": {self.reason}" if self.reason else "")
        return self._unserved_names()

    def _ask_agents(self, live: Mapping[Key, Object], *, is_rolled_out: bool) -> None:
        """Update `report`, `reason` and `failure`, and replace the pods that the rollout would never reach."""
        # The pods are listed first, so that a report is never taken for that of their replacements.
        listed = self._kubectl.try_run(
            "get", "statefulsets,pods", self.installation.selector(), "--output=json"
        )
        pods, instances = json.loads(listed)["items"] if listed else [], self.installation.named(STATEFUL_SET)
        if self.may_exec:
            self.report = _report(self.shell, self.installation)
        self.reason = why_unhealthy(self.report)
        if is_rolled_out and self.may_exec:
            self.reason = self.reason or why_no_login(self.report, self._digest())
        now = self._asked_at = time.monotonic()
        reason = self.reason or Reason("")
        self._replace(diagnosis.outdated_pods(pods, without_data=instances if reason.lacks_data else ""))
        backup = live.get(Key("StatefulSet", self.installation.named(BACKUP), self.installation.namespace))
        # The pod of a backup volume may be slow to start, like any other.
        is_error = reason.is_error and (backup is None or not workload_state(backup))
        if (is_error or reason.needs_person) and diagnosis.is_settled(pods, instances):
            self._failing_since = now if self._failing_since is None else self._failing_since
            if reason.needs_person or now - self._failing_since >= first_backup.PATIENCE_S:
                self.failure = StepFailed(reason.text, CORRECT, has_explained=True)
        elif not reason.is_retry:
            self._failing_since = None

    def _digest(self) -> str:
        config = self._kubectl.get("configmap", self.installation.named(CONFIG_MAP))
        return hashlib.sha256(config["data"]["databases.json"].encode()).hexdigest()

    def _replace(self, outdated: Sequence[str]) -> None:
        """Delete these pods, each at most once."""
        if not (names := [name for name in outdated if name not in self._replaced]):
            return
        try:
            self._kubectl.run("delete", "pod", *names, "--wait=false", "--ignore-not-found")
        except KubectlError as error:
            if "(Forbidden)" not in error.stderr:
                raise
            self.failure = StepFailed(
                f"pods with the previous settings cannot start, and were not replaced: {error.reason}",
                f"{self.installation.kubectl_command} delete pod {' '.join(names)}",
                has_explained=True,
            )
        else:
            self._replaced.update(names)
            self.shell.announce(
                f"replaced, because the previous settings kept them from starting: {', '.join(names)}"
            )

    def _unserved_names(self) -> str:
        tls = self.settings.tls
        # A pooler that is full may not answer at all.
        if tls.secret or not tls.names or not self.may_exec or self.report.by_clients:
            return ""
        return served_names.unserved(self._kubectl, self.installation, tls.names)


def _report(shell: Shell, installation: Installation) -> HaReport:
    kubectl = installation.kubectl(shell, log_output=True)
    return HaReport.parse(status.ha_status(kubectl, installation.selector(STATEFUL_SET), "--json")[0])


def _announce_outcome(shell: Shell, installation: Installation, settings: Settings, report: HaReport) -> None:
    kubectl = installation.kubectl(shell, log_output=True)
    if settings.restore.lineage not in ("", "none") and report.primary:
        try:
            shell.announce(outcome.restored(kubectl, report.primary.name))
        except KubectlError as error:
            shell.announce(f"note: what was restored could not be read: {error.reason}")
    if settings.pgpool.service_type != "ClusterIP":
        with as_step_failure(installation.cluster):
            service = kubectl.get("service", installation.named(outcome.EXTERNAL_SERVICE))
        shell.announce(outcome.external_address(service, installation.kubectl_command))


def _announce_warnings(shell: Shell, report: HaReport) -> None:
    # Clients that fill a limit would never end the wait, and this deployment may raise the limit.
    for message in dict.fromkeys([*report.by_clients, *report.warnings]):
        shell.announce(f"warning: {message}")


def _await_first_backup(
    shell: Shell, installation: Installation, report: HaReport, left_s: float
) -> HaReport:
    """Wait until the first backup has begun, and return the last report. Raises StepFailed if it cannot."""
    if not (awaited := first_backup.pending(report)):
        return report
    shell.say(f"waiting for {awaited}")
    fine_at = 0.0
    for elapsed in attempts(min(left_s, first_backup.SILENT_S), POLL_S):
        report = _report(shell, installation)
        before, awaited = awaited, first_backup.pending(report, otherwise=awaited)
        if not awaited:
            return report
        if not awaited.is_first and (awaited.error or elapsed >= first_backup.READ_S):
            break
        if awaited != before:
            shell.say(f"waiting for {awaited}")
        fine_at = fine_at if awaited.error else elapsed
        if elapsed - fine_at >= first_backup.PATIENCE_S:
            break
    if not awaited.is_first:
        why = awaited.error or "the primary has not read the repository yet; check `kube-flask status` later"
        shell.announce(f"warning: backups exist, but no new ones are made: {why}")
    elif awaited.error:
        raise first_backup.failure(awaited.error)
    else:
        shell.announce(
            "note: no backup is confirmed yet, and the primary is still trying: check `kube-flask status` later"
        )
    return report


def _job_pods(shell: Shell, installation: Installation) -> list[Object]:
    """Return the pods of the installation's Jobs, or none if the user may not list them."""
    kubectl = installation.kubectl(shell, log_output=False)
    listed = kubectl.try_run("get", "pods", f"{installation.selector()},{JOB_NAME}", "--output=json")
    return list(json.loads(listed)["items"]) if listed else []


def _is_healthy_standby(shell: Shell, installation: Installation) -> bool:
    """Return whether this is a standby site whose instances are rolled out. Raises KubectlError."""
    kubectl = installation.kubectl(shell, log_output=False)
    if workload_state(kubectl.get("statefulset", installation.named(STATEFUL_SET))):
        return False
    instances = installation.selector(STATEFUL_SET)
    return status.is_standby_site(kubectl, instances) and status.ha_status(kubectl, instances)[1]
