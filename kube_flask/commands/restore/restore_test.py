"""`kube-flask restore --test`: runs the restore test's Job now, shows its progress, and deletes it afterwards.

The Job has a name of its own and no owner, so it neither collides with a scheduled test nor makes the CronJob skip one.
"""

import copy
import json
import re
import secrets
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Literal

from rich.console import Console

from kube_flask.base.shell import Shell, StepFailed
from kube_flask.base.signals import interrupted_by_signals, signals_ignored
from kube_flask.base.steps import duration
from kube_flask.base.waiting import attempts
from kube_flask.commands.restore.partial_restore import START_S, TEMPLATE, job_labels, lifetime_s, why_pending
from kube_flask.installation.installation import Installation
from kube_flask.installation.plain_text import printable
from kube_flask.installation.pod_requests import Pods

__all__ = ["Progress", "RestoreTest", "job_from", "progress_of"]

POLL_S, REPORT_S = 2.0, 15.0
API_OUTAGE_S = 300.0
"""How long the API server may fail to answer. A short outage must not end a test that has run for hours."""
KEPT_S = 600
"""Kubernetes deletes the finished Job and its volume after this time, if this process was killed."""
LOG_LINES = 12
LOG_PREFIX = re.compile(r"^[\d-]+ [\d:,]+ INFO \S+ ")
SKIPPED = "this is a standby site"
"""How the Job's log says that it has exited with 0 without a test (ha/commands/restore_test.py)."""


@dataclass(frozen=True)
class Progress:
    """The state of the Job. `why` is what Kubernetes says about a pod that is pending or has failed."""

    phase: Literal["pending", "running", "passed", "failed"]
    pod: str = ""
    why: str = ""


def job_from(cron_job: Mapping[str, Any], name: str) -> dict[str, Any]:
    """Return a Job that runs the CronJob's pod once, and again only after an eviction."""
    spec = copy.deepcopy(cron_job["spec"]["jobTemplate"]["spec"])
    # The test ignores SIGTERM, and its data is disposable.
    spec["template"]["spec"]["terminationGracePeriodSeconds"] = 1
    return {
        "apiVersion": "batch/v1",
        "kind": "Job",
        "metadata": {"name": name, "labels": job_labels(spec["template"])},
        "spec": {**spec, "backoffLimit": 0, "ttlSecondsAfterFinished": KEPT_S},
    }


def progress_of(job: Mapping[str, Any] | None, pods: Sequence[Mapping[str, Any]]) -> Progress:
    """Derive the test's state from its Job and that Job's pods."""
    if job is None:
        return Progress("failed", why="its Job was deleted")
    if "podFailurePolicy" in job.get("spec", {}):
        # The Job replaces an evicted pod. That of release 0.15 fails instead.
        pods = [pod for pod in pods if not _was_evicted(pod["status"])]
    name, status = (pods[0]["metadata"]["name"], pods[0]["status"]) if pods else ("", {})
    # A sidecar that a service mesh injects can keep the pod running after the test.
    states = [one["state"] for one in status.get("containerStatuses", ()) if one["name"] == TEMPLATE]
    if ended := next((state["terminated"] for state in states if "terminated" in state), None):
        if ended["exitCode"] == 0:
            return Progress("passed", name)
        reason = status.get("message") or ended.get("reason", "Error")
        return Progress("failed", name, f"its container exited with {ended['exitCode']} ({reason})")
    for condition in job.get("status", {}).get("conditions", ()):
        if (condition["type"], condition["status"]) == ("Failed", "True"):
            return Progress("failed", name, status.get("message") or condition.get("message", ""))
    if any("running" in state for state in states):
        return Progress("running", name)
    return Progress("pending", name, why_pending(status) if pods else "the Job has created no pod")


def _was_evicted(status: Mapping[str, Any]) -> bool:
    """Return whether an eviction has ended the pod, or is about to, before its test has passed."""
    conditions = {(one.get("type"), one.get("status")) for one in status.get("conditions", ())}
    return ("DisruptionTarget", "True") in conditions and status.get("phase") != "Succeeded"


class RestoreTest:
    """One run of the command."""

    def __init__(self, installation: Installation, console: Console, log: Path) -> None:
        self._installation, self._console = installation, console
        self._job = installation.named(f"{TEMPLATE}-{secrets.token_hex(4)}")
        self._shell = Shell(log)
        self._pods = Pods(installation, self._shell)
        self._began = self._could_start_at = time.monotonic()
        self._shown, self._shown_at = "", 0.0

    def run(self) -> int:
        """Return 0 if the test passes and its Job is deleted. Raises StepFailed and KeyboardInterrupt, after that."""
        name = self._installation.named(TEMPLATE)
        if (cron_job := self._pods.get("cronjob", name)) is None:
            raise StepFailed(
                f"there is no CronJob {name}: backups are disabled, or it was deleted",
                "set backup.kind if it is none, and apply the manifests again",
            )
        self._say(
            f"Testing the backups of {self._installation} in the Job {self._job} (log {self._shell.log})"
        )
        try:
            with interrupted_by_signals():
                self._pods.kubectl("create", "--filename=-", payload=job_from(cron_job, self._job))
                self._report(*self._wait(lifetime_s(cron_job)))
        finally:
            with signals_ignored():
                is_deleted = self._delete_job()
        return 0 if is_deleted else 1

    def _wait(self, deadline_s: int) -> tuple[Progress, list[str]]:
        """Wait until the test has ended, and return its state and the end of its log."""
        events = f"{self._installation.kubectl_command} get events"
        answered_at = time.monotonic()
        # The Job's own deadline ends the test first.
        for _ in attempts(deadline_s + START_S, POLL_S):
            try:
                progress, log = self._observe()
            except StepFailed as failure:
                if time.monotonic() - answered_at > API_OUTAGE_S:
                    raise StepFailed(f"the result of the restore test is unknown: {failure}") from failure
                self._show(f"cannot read the Job's state: {failure}")
                continue
            answered_at = time.monotonic()
            if progress.phase in ("passed", "failed"):
                return progress, log
            if progress.phase == "running":
                # The replacement of an evicted pod gets the full time to start.
                self._could_start_at = answered_at
                self._show(log[-1] if log else "the pod has started")
            elif answered_at - self._could_start_at > START_S:
                raise StepFailed(f"the pod did not start in {START_S / 60:.0f} min: {progress.why}", events)
            else:
                self._show(f"waiting for the pod: {progress.why}")
        raise StepFailed(f"the restore test did not end within {deadline_s // 3600} h", events)

    def _observe(self) -> tuple[Progress, list[str]]:
        job, pods = self._pods.get("job", self._job), self._list_pods()
        own = [pod for pod in pods if pod["metadata"]["labels"].get("job-name") == self._job]
        progress = progress_of(job, own)
        if progress.phase == "pending":
            # The node or the quota may have capacity for only one test at a time.
            if any(pod["status"].get("phase") == "Running" for pod in pods if pod not in own):
                self._could_start_at = time.monotonic()
            return progress, []
        try:
            return progress, self._log(progress.pod) if progress.pod else []
        except StepFailed:
            # Only the log tells a test that has passed from one that was skipped.
            if progress.phase == "passed":
                raise
            return progress, []

    def _list_pods(self) -> list[Any]:
        """Return the pods of all restore tests and partial restores."""
        listed = self._pods.kubectl("get", "pods", self._installation.selector(TEMPLATE), "--output=json")
        return list(json.loads(listed)["items"])

    def _log(self, pod: str) -> list[str]:
        text = self._pods.kubectl("logs", pod, f"--container={TEMPLATE}", f"--tail={LOG_LINES}")
        return [LOG_PREFIX.sub("", line) for line in text.splitlines() if line.strip()]

    def _report(self, progress: Progress, log: Sequence[str]) -> None:
        """Print the result. Raises StepFailed unless the test has passed."""
        if progress.phase == "failed":
            for line in log:
                self._say(f"    {line}")
            advice = "docs/how-to/backups.md#backup-problems; then run this command again"
            raise StepFailed(f"the restore test failed: {printable(progress.why)}", advice)
        if any(SKIPPED in line for line in log):
            raise StepFailed(f"nothing was tested, because {SKIPPED}", "run this command for the active site")
        self._show(log[-1] if log else "")
        self._say(f"The restore test passed in {duration(time.monotonic() - self._began)}.")

    def _delete_job(self) -> bool:
        """Delete the Job, and with it the pod and the volume."""
        try:
            self._pods.kubectl("delete", "job", self._job, "--ignore-not-found", "--wait=false")
        except StepFailed as failure:
            command = f"{self._installation.kubectl_command} delete job {self._job}"
            self._say(f"The Job was not deleted ({failure}). Run `{command}`.")
            return False
        return True

    def _show(self, text: str) -> None:
        """Print the progress when it changes, and otherwise at intervals."""
        now = time.monotonic()
        if text != self._shown or now - self._shown_at > REPORT_S:
            self._shown, self._shown_at = text, now
            self._say(f"    {duration(now - self._began)}: {text}")

    def _say(self, text: str) -> None:
        # The log can contain the names of users' objects.
        self._shell.note(line := printable(text))
        self._console.print(line, markup=False, emoji=False, soft_wrap=True)
