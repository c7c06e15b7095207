"""Waits for the rollout of an installation's workloads and Jobs, for `deploy` and `up`."""

from collections.abc import Callable, Iterable, Mapping
from typing import Any

from kube_flask.base.kubectl import KubectlError
from kube_flask.base.shell import Shell, StepFailed
from kube_flask.base.waiting import attempts
from kube_flask.installation import status
from kube_flask.installation.containers import has_succeeded
from kube_flask.installation.installation import Installation

__all__ = ["JOB_FAILED", "JOB_NAME", "POLL_S", "job_state", "unfinished", "wait_until", "workload_state"]

Object = Mapping[str, Any]
JOB_NAME = "batch.kubernetes.io/job-name"
JOB_FAILED = "failed"
POLL_S = 2.0
DIAGNOSE_S = 30.0
"""The period of the search for pods that cannot start. In the first seconds, every pod waits for its volume."""
WAIT_AGAIN = "the manifests are applied, and Kubernetes continues; run the same command to wait again"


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
        and (state := job_state(one) if one["kind"] == "Job" else workload_state(one))
    )


def job_state(job: Object) -> str:
    """Return "running" or "failed", or "" if the Job is complete."""
    conditions = {one["type"] for one in job["status"].get("conditions", ()) if one["status"] == "True"}
    return "" if "Complete" in conditions else JOB_FAILED if "Failed" in conditions else "running"


def workload_state(workload: Object) -> str:
    """Describe the progress of a rollout; empty if it is done."""
    state, wanted = workload["status"], workload["spec"]["replicas"]
    if state.get("observedGeneration", 0) < workload["metadata"]["generation"]:
        return "starting"
    total, updated, ready = (state.get(name, 0) for name in ("replicas", "updatedReplicas", "readyReplicas"))
    if total == updated == ready == wanted:
        return ""
    return f"{ready} of {wanted} ready" if total == updated else f"{updated} of {total} updated"
