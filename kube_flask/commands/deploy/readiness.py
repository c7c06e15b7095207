"""Waits until an applied installation is rolled out, is healthy, has its databases and makes backups."""

import json
import time
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass

from kube_flask.base.kubectl import Kubectl, KubectlError
from kube_flask.base.shell import Shell, StepFailed
from kube_flask.base.waiting import attempts
from kube_flask.commands.deploy import first_backup, objects
from kube_flask.commands.deploy.objects import WORKLOADS, Object
from kube_flask.installation import status
from kube_flask.installation.containers import LOCAL_PSQL, has_succeeded
from kube_flask.installation.installation import STATEFUL_SET, Installation
from kube_flask.synth.settings import Settings

__all__ = ["unfinished", "wait", "wait_until"]

BACKUP = "backup"
JOB_NAME = "batch.kubernetes.io/job-name"
POLL_S = 2.0
DIAGNOSE_S = 30.0
"""The period of the search for pods that cannot start. In the first seconds, every pod waits for its volume."""
WAIT_AGAIN = "the manifests are applied, and Kubernetes continues; run the same command to wait again"


def wait(
    shell: Shell, installation: Installation, settings: Settings, wanted: Sequence[Object], timeout_s: float
) -> str:
    """Wait until the workloads and Jobs among `wanted` are done, clients can connect, and backups have begun.

    Raises StepFailed.
    """
    rollout, deadline = _Rollout(shell, installation, settings, wanted), time.monotonic() + timeout_s
    wait_until(shell, installation, rollout.pending, timeout_s)
    if rollout.start_error:
        raise first_backup.failure(rollout.start_error)
    if rollout.is_standby:
        return "the standby site follows the active one"
    if settings.backup.is_written:
        _await_first_backup(shell, installation, rollout.report, deadline - time.monotonic())
    return "the database is ready"


@dataclass
class _Rollout:
    """Polls an applied installation, and remembers what the last poll has found."""

    shell: Shell
    installation: Installation
    settings: Settings
    wanted: Sequence[Object]
    is_standby: bool = False
    report: str = ""
    """The output of `ha status --json`, once the workloads are rolled out."""
    start_error: str = ""
    """Why the backup repository keeps the instances from starting."""
    _checked_at: float = 0.0
    _failing_since: float = 0.0

    def __post_init__(self) -> None:
        self._checked_at = time.monotonic()

    def pending(self) -> str:
        """Describe what is still awaited; empty if the wait is over. Raises KubectlError."""
        shell, installation = self.shell, self.installation
        self.is_standby = bool(self.settings.site.name) and _is_healthy_standby(shell, installation)
        if self.is_standby:
            self.start_error = ""
            return ""
        awaited = [one for one in self.wanted if one["kind"] in (*WORKLOADS, "Job")]
        live = objects.live(Kubectl(installation.program, log=shell.note), awaited).values()
        has_open_job = any(_job(one) for one in live if one["kind"] == "Job")
        rollouts = unfinished(live, _job_pods(shell, installation) if has_open_job else [])
        if self._has_given_up(live):
            return ""
        if self.start_error:
            return f"the instances to start: {self.start_error}"
        return rollouts or self._unusable()

    def _has_given_up(self, live: Iterable[Object]) -> bool:
        """Update `start_error`, and return whether it has lasted too long to end by itself."""
        sets = {one["metadata"]["name"]: one["status"] for one in live if one["kind"] == "StatefulSet"}
        instances, volume = (sets.get(self.installation.named(name)) for name in (STATEFUL_SET, BACKUP))
        # The pod of a backup volume may be slow to start, like any other.
        is_volume_starting = volume is not None and not volume.get("readyReplicas")
        if not instances or instances.get("readyReplicas") or is_volume_starting:
            self.start_error = ""
        elif (now := time.monotonic()) - self._checked_at > DIAGNOSE_S:
            self._failing_since = self._failing_since if self.start_error else now
            self._checked_at = now
            self.start_error = first_backup.start_error(_report(self.shell, self.installation))
            if self.start_error and instances.get("updatedReplicas") != instances.get("replicas"):
                # Before Kubernetes 1.37, a rollout replaces one pod and awaits it, but that pod needs the others.
                delete = f"{self.installation.kubectl_command} delete pod {self.installation.selector(STATEFUL_SET)}"
                self.start_error = (
                    f"pods with the previous settings report an error; replace them with `{delete}`"
                )
            return bool(self.start_error) and now - self._failing_since >= first_backup.PATIENCE_S
        return False

    def _unusable(self) -> str:
        """Describe what clients still lack once all pods are ready; empty if nothing. Raises KubectlError."""
        kubectl = self.installation.kubectl(self.shell, log_output=True)
        if kubectl.try_run("auth", "can-i", "create", "pods", "--subresource=exec") is None:
            kubectl.run("get", "--raw=/version")
            self.shell.announce("note: `ha status` was not checked, for lack of permission to run it")
            return ""
        self.report = _report(self.shell, self.installation)
        # Clients that fill a limit would never end this wait, and this deployment may raise the limit.
        if (by_clients := status.workload_problems(self.report)) is None:
            return "`ha status` to report a healthy cluster"
        for message in by_clients:
            self.shell.announce(f"warning: {message}")
        if self.settings.restore.lineage:
            # A restored cluster may be held read-only at its recovery target, without the databases declared since.
            return ""
        psql = *LOCAL_PSQL, "--dbname=postgres", "--command=SELECT datname FROM pg_database"
        pod = self.installation.named("postgres-0")
        present = kubectl.try_run("exec", pod, "--container=postgres", "--", *psql)
        lacking = [name for name in self.settings.databases if name not in (present or "").splitlines()]
        return f"the database {', '.join(lacking)}" if lacking else ""


def _report(shell: Shell, installation: Installation) -> str:
    kubectl = installation.kubectl(shell, log_output=True)
    return status.ha_status(kubectl, installation.selector(STATEFUL_SET), "--json")[0]


def _await_first_backup(shell: Shell, installation: Installation, report: str, left_s: float) -> None:
    """Wait until the first backup has begun, unless `report` shows that already. Raises StepFailed if it cannot."""
    if not (awaited := first_backup.pending(report)):
        return
    shell.say(f"waiting for {awaited}")
    fine_at = 0.0
    for elapsed in attempts(min(left_s, first_backup.SILENT_S), POLL_S):
        before, awaited = awaited, first_backup.pending(_report(shell, installation), otherwise=awaited)
        if not awaited:
            return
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
        return
    if awaited.error:
        raise first_backup.failure(awaited.error)
    shell.announce(
        "note: no backup is confirmed yet, and the primary is still trying: check `kube-flask status` later"
    )


def wait_until(
    shell: Shell,
    installation: Installation,
    pending: Callable[[], str],
    timeout_s: float,
    advice: str = WAIT_AGAIN,
) -> None:
    """Show what `pending` returns until that is empty. Raises StepFailed at the timeout.

    Each reason why pods do not start is reported once. None of them ends the wait, because an autoscaler or a slow
    registry may still resolve it.
    """
    shown, diagnosed_at, reported = "", 0.0, set[str]()
    for elapsed in attempts(timeout_s, POLL_S):
        try:
            if not (awaited := pending()):
                return
            if elapsed - diagnosed_at > DIAGNOSE_S:
                diagnosed_at = elapsed
                for text in set(map(status.paragraph, status.start_problems(installation, shell))) - reported:
                    reported.add(text)
                    shell.announce(text)
        except (KubectlError, StepFailed) as error:
            awaited = f"the API server ({getattr(error, 'reason', error)})"
        if awaited != shown:
            shell.say(f"waiting for {(shown := awaited)}")
    raise StepFailed(f"after {timeout_s:g} s, still waiting for {shown}", advice)


def unfinished(live: Iterable[Object], job_pods: Iterable[Object] = ()) -> str:
    """Describe the workloads that are not rolled out and the Jobs that are not complete; empty if there are none."""
    done = {("Job", pod["metadata"]["labels"][JOB_NAME]) for pod in job_pods if has_succeeded(pod)}
    return ", ".join(
        f"{one['metadata']['name']} ({state})"
        for one in live
        if (one["kind"], one["metadata"]["name"]) not in done
        and (state := _job(one) if one["kind"] == "Job" else _rollout(one))
    )


def _job_pods(shell: Shell, installation: Installation) -> list[Object]:
    """Return the pods of the installation's Jobs, or none if the user may not list them."""
    kubectl = installation.kubectl(shell, log_output=False)
    listed = kubectl.try_run("get", "pods", f"{installation.selector()},{JOB_NAME}", "--output=json")
    return list(json.loads(listed)["items"]) if listed else []


def _job(job: Object) -> str:
    conditions = {one["type"] for one in job["status"].get("conditions", ()) if one["status"] == "True"}
    return "" if "Complete" in conditions else "failed" if "Failed" in conditions else "running"


def _rollout(workload: Object) -> str:
    state, wanted = workload["status"], workload["spec"]["replicas"]
    if state.get("observedGeneration", 0) < workload["metadata"]["generation"]:
        return "starting"
    total, updated, ready = (state.get(name, 0) for name in ("replicas", "updatedReplicas", "readyReplicas"))
    if total == updated == ready == wanted:
        return ""
    return f"{ready} of {wanted} ready" if total == updated else f"{updated} of {total} updated"


def _is_healthy_standby(shell: Shell, installation: Installation) -> bool:
    """Return whether this is a standby site whose instances are rolled out. Raises KubectlError."""
    kubectl = installation.kubectl(shell, log_output=False)
    if _rollout(kubectl.get("statefulset", installation.named(STATEFUL_SET))):
        return False
    instances = installation.selector(STATEFUL_SET)
    return status.is_standby_site(kubectl, instances) and status.ha_status(kubectl, instances)[1]
