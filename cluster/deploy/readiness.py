"""Waits until an applied installation is rolled out, is healthy and has its databases."""

import json
from collections.abc import Callable, Iterable, Sequence

from cluster.deploy import objects
from cluster.deploy.objects import WORKLOADS, Object
from cluster.kubectl import Kubectl, KubectlError
from cluster.operations import status
from cluster.operations.containers import LOCAL_PSQL, has_succeeded
from cluster.operations.installation import STATEFUL_SET, Installation
from cluster.shell import Shell, StepFailed
from cluster.waiting import attempts
from synth.settings import Settings

__all__ = ["unfinished", "wait", "wait_until"]

JOB_NAME = "batch.kubernetes.io/job-name"
POLL_S = 2.0
DIAGNOSE_S = 30.0
"""The period of the search for pods that cannot start. In the first seconds, every pod waits for its volume."""
WAIT_AGAIN = "the manifests are applied, and Kubernetes continues; run the same command to wait again"


def wait(
    shell: Shell, installation: Installation, settings: Settings, wanted: Sequence[Object], timeout_s: float
) -> str:
    """Wait until the workloads and Jobs among `wanted` are done, and clients can connect. Raises StepFailed."""
    kubectl = Kubectl(installation.program, log=shell.note)
    awaited = [one for one in wanted if one["kind"] in (*WORKLOADS, "Job")]
    is_standby = False

    def pending() -> str:
        nonlocal is_standby
        if is_standby := bool(settings.site.name) and _is_healthy_standby(shell, installation):
            return ""
        live = objects.live(kubectl, awaited).values()
        has_open_job = any(_job(one) for one in live if one["kind"] == "Job")
        job_pods = _job_pods(shell, installation) if has_open_job else []
        return unfinished(live, job_pods) or _unusable(shell, installation, settings)

    wait_until(shell, installation, pending, timeout_s)
    return "the standby site follows the active one" if is_standby else "the database is ready"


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


def _unusable(shell: Shell, installation: Installation, settings: Settings) -> str:
    """Describe what clients still lack once all pods are ready; empty if nothing. Raises KubectlError."""
    kubectl = installation.kubectl(shell, log_output=True)
    if kubectl.try_run("auth", "can-i", "create", "pods", "--subresource=exec") is None:
        kubectl.run("get", "--raw=/version")
        shell.announce("note: `ha status` was not checked, for lack of permission to run it")
        return ""
    output, _ = status.ha_status(kubectl, installation.selector(STATEFUL_SET), "--json")
    # Clients that fill a limit would never end this wait, and the deployment may be the one that raises the limit.
    if (by_clients := status.workload_problems(output)) is None:
        return "`ha status` to report a healthy cluster"
    for message in by_clients:
        shell.announce(f"warning: {message}")
    if settings.restore.lineage:
        # A restored cluster may be held read-only at its recovery target, without the databases declared since.
        return ""
    psql = *LOCAL_PSQL, "--dbname=postgres", "--command=SELECT datname FROM pg_database"
    present = kubectl.try_run("exec", installation.named("postgres-0"), "--container=postgres", "--", *psql)
    lacking = [name for name in settings.databases if name not in (present or "").splitlines()]
    return f"the database {', '.join(lacking)}" if lacking else ""
