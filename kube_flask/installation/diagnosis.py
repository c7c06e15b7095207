"""Pure logic that explains why an installation's pods do not start, and names the command that corrects it."""

import shlex
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from kube_flask.installation import refusals
from kube_flask.installation.containers import own_container
from kube_flask.installation.installation import HELM_RELEASE

__all__ = ["COMPONENT", "KINDS", "Problem", "diagnose", "is_settled", "needs_events", "outdated_pods"]

Object = Mapping[str, Any]
KINDS = "statefulsets,deployments,jobs,pods,persistentvolumeclaims"
"""The kinds of objects that `diagnose` needs, besides events."""
COMPONENT = "app.kubernetes.io/name"
REVISION = "controller-revision-hash"
IMAGE_ERRORS = ("ErrImagePull", "ImagePullBackOff", "ErrImageNeverPull", "InvalidImageName")
OTHER_ERRORS = ("CrashLoopBackOff", "CreateContainerConfigError", "CreateContainerError", "RunContainerError")
NO_VOLUME = ("ProvisioningFailed", "FailedBinding", "ExternalProvisioning")
"""The reasons of a claim's events when it waits for storage, and not for its pod to be scheduled."""
RESTORE_TEST = "restore-test"
AGAIN = "and apply the settings again"


@dataclass(frozen=True)
class Problem:
    """What is wrong, and what to do about it. A note does not make the installation unhealthy."""

    what: str
    remedy: str
    command: str = ""
    is_note: bool = False
    refused: str = ""
    """The workload, as `Kind/name`, if the problem is that the API server refuses its pods."""


def diagnose(
    objects: Sequence[Object], events: Sequence[Object], kubectl: str, namespace: str
) -> list[Problem]:
    """Return the problems among an installation's objects. At most one of them has a command, the next to run.

    `events` are sorted, oldest first. `kubectl` is the command line that selects the cluster.
    """
    sets, deployments, jobs, pods, claims = (
        [one for one in objects if one["kind"] == kind and "deletionTimestamp" not in one["metadata"]]
        for kind in ("StatefulSet", "Deployment", "Job", "Pod", "PersistentVolumeClaim")
    )
    latest = {event["involvedObject"].get("uid"): event for event in events}
    delete = f"{kubectl} -n {namespace} delete"
    if storage := _without_volumes(sets, claims, latest, delete):
        return [_with_apply(storage, objects, kubectl)]
    if outdated := outdated_pods([*sets, *pods]):
        what = f"{', '.join(outdated)}: not started, and still on the previous settings"
        remedy = "the rollout may never reach them, so replace them (volumes are kept)"
        return [Problem(what, remedy, f"{delete} pod {' '.join(outdated)}")]
    current = _awaited_jobs(jobs)
    obsolete = {_name(job) for job in jobs} - {_name(job) for job in current}
    problems = [
        *_refused_pods([*sets, *deployments, *current, *filter(_owner, jobs)], latest),
        *_failing([one for one in pods if _owner(one) not in obsolete]),
    ]
    failed = [_name(job) for job in current if _condition(job, "Failed").get("status") == "True"]
    if failed and all(one.is_note for one in problems):
        what, command = f"{', '.join(failed)}: the Job has given up", f"{delete} job {' '.join(failed)}"
        return [_with_apply(Problem(what, "run it again", command), objects, kubectl)]
    return problems


def _with_apply(problem: Problem, objects: Sequence[Object], kubectl: str) -> Problem:
    """Add how to recreate the objects that the problem's command deletes. A Helm release has no dist/."""
    if any(HELM_RELEASE in one["metadata"].get("annotations", {}) for one in objects):
        return replace(problem, remedy=f"{problem.remedy} with this command, followed by helm upgrade")
    return replace(problem, command=f"{problem.command} && {kubectl} apply --server-side -f dist")


def _without_volumes(
    sets: Sequence[Object], claims: Sequence[Object], latest: Mapping[str, Object], delete: str
) -> Problem | None:
    """Report the StatefulSets of which no claim has a volume, so that their claim template can be replaced."""
    stuck: dict[str, str] = {}
    for component in map(_component, sets):
        own = [claim for claim in claims if _component(claim) == component]
        events = [latest.get(claim["metadata"]["uid"], {}) for claim in own]
        reasons = [event["message"] for event in events if event.get("reason") in NO_VOLUME]
        if reasons and not any(claim["spec"].get("volumeName") for claim in own):
            stuck[component] = reasons[0]
    if not stuck:
        return None
    # The command deletes no claim, because one may be bound by the time it runs. The create-secret Job runs again,
    # and deletes only those that still have no volume.
    part_of = sets[0]["metadata"]["labels"]["app.kubernetes.io/part-of"]
    selector = f"app.kubernetes.io/part-of={part_of},{COMPONENT} in ({','.join(stuck)},create-secret)"
    size = "backup.size" if [*stuck] == ["backup"] else "storage.size"
    return Problem(
        f"{', '.join(stuck)}: no volume yet: {next(iter(stuck.values()))}",
        f"if storage.class_name or {size} is wrong, correct it, run kube-flask synth, and start again",
        f"{delete} statefulsets,jobs -l {shlex.quote(selector)}",
    )


def outdated_pods(objects: Sequence[Object], without_data: str = "") -> list[str]:
    """Return the pods that cannot start and that have an old template, given StatefulSets and pods.

    Before Kubernetes 1.37, a rollout replaces one pod and waits until it is ready, which needs the other instances.
    without_data: a StatefulSet whose pods cannot start although their containers run.
    """
    wanted = _wanted_revisions(objects)
    return sorted(
        _name(pod)
        for pod in objects
        if pod["kind"] == "Pod"
        and "deletionTimestamp" not in pod["metadata"]
        and wanted.get(_owner(pod)) not in (None, pod["metadata"]["labels"].get(REVISION))
        and (pod["status"].get("phase") == "Pending" or _waiting(pod) or _owner(pod) == without_data)
    )


def is_settled(objects: Sequence[Object], stateful_set: str) -> bool:
    """Return whether all pods of a StatefulSet have its newest template, and none is terminating."""
    wanted = _wanted_revisions(objects).get(stateful_set)
    return wanted is not None and all(
        pod["metadata"]["labels"].get(REVISION) == wanted and "deletionTimestamp" not in pod["metadata"]
        for pod in objects
        if pod["kind"] == "Pod" and _owner(pod) == stateful_set
    )


def _wanted_revisions(objects: Sequence[Object]) -> dict[str, str | None]:
    return {
        _name(one): one["status"].get("updateRevision")
        for one in objects
        if one["kind"] == "StatefulSet"
        and one["status"].get("observedGeneration") == one["metadata"]["generation"]
    }


def needs_events(objects: Sequence[Object]) -> bool:
    """Return whether a claim lacks its volume or a workload its pods, of which only events have the reason."""
    refusal = {"reason": "FailedCreate", "message": "any"}
    return any(
        not one["spec"].get("volumeName")
        if one["kind"] == "PersistentVolumeClaim"
        else _refusal(one, refusal)
        for one in objects
        if one["kind"] != "Pod"
    )


def _awaited_jobs(jobs: Sequence[Object]) -> list[Object]:
    """Return the newest Job of each component that has never completed one. Jobs of former settings stay around."""
    done = {_component(job) for job in jobs if _condition(job, "Complete").get("status") == "True"}
    newest = {_component(job): job for job in sorted(jobs, key=_created) if not _owner(job)}
    return [job for component, job in newest.items() if component not in done]


def _refused_pods(workloads: Sequence[Object], latest: Mapping[str, Object]) -> Iterator[Problem]:
    """Report the workloads whose pods the API server refuses, because of a policy or a quota."""
    for one in workloads:
        if message := _refusal(one, latest.get(one["metadata"]["uid"], {})):
            workload = f"{one['kind']}/{_name(one)}"
            waits = _component(one) == RESTORE_TEST and "exceeded quota" in message
            yield Problem(
                f"{_name(one)}: {message}", refusals.remedy(message), is_note=waits, refused=workload
            )


def _refusal(workload: Object, event: Object) -> str:
    status = workload["status"]
    if workload["kind"] == "Deployment":
        # The events are those of its ReplicaSet.
        failure = _condition(workload, "ReplicaFailure")
        return str(failure["message"]) if failure.get("status") == "True" else ""
    if workload["kind"] == "Job":
        lacks_pods = not status.get("active") and not status.get("conditions")
    else:
        lacks_pods = status.get("replicas", 0) < workload["spec"]["replicas"]
    return str(event["message"]) if lacks_pods and event.get("reason") == "FailedCreate" else ""


def _failing(pods: Sequence[Object]) -> Iterator[Problem]:
    """Report the pods that cannot start, together if they have the same cause.

    A restore test that waits for capacity is only a note, because the database does not need it.
    """
    causes: dict[tuple[str, str], list[str]] = {}
    for pod in pods:
        scheduled = _condition(pod, "PodScheduled")
        if _component(pod) == RESTORE_TEST and scheduled.get("reason") == "Unschedulable":
            what = f"{_name(pod)}: the restore test waits for capacity: {scheduled.get('message')}"
            yield Problem(what, "add a node, or patch the resources of CronJob/restore-test", is_note=True)
        elif cause := _cause(pod):
            causes.setdefault(cause, []).append(_name(pod))
    for (what, remedy), names in causes.items():
        yield Problem(f"{', '.join(names)}: {what}", remedy)


def _cause(pod: Object) -> tuple[str, str] | None:
    scheduled = _condition(pod, "PodScheduled")
    if scheduled.get("reason") == "Unschedulable":
        is_spread = "topology spread" in scheduled.get("message", "")
        settings = "zones or min_zones" if is_spread else "the resources, tolerations or node_selector"
        remedy = f"add a node, or correct {settings}, {AGAIN}"
        return f"no node fits: {scheduled.get('message')}", remedy
    if not (container := _waiting(pod)):
        return None
    reason = container["state"]["waiting"]["reason"]
    if container["name"] not in (own_container(pod), "hosts"):
        remedy = "correct the patch or the webhook that adds this container"
        return f"{reason} of the init container {container['name']}", remedy
    if reason in IMAGE_ERRORS:
        remedy = f"push it with kube-flask images, or correct the `images` settings, {AGAIN}"
        return f"cannot pull {container['image']}", remedy
    return reason, "read the pod's log and events"


def _waiting(pod: Object) -> Object | None:
    """Return the status of the pod's own container, or of an init container, if it fails to start."""
    status, own = pod["status"], own_container(pod)
    # A failing sidecar is no reason to delete a pod whose PostgreSQL runs.
    containers = [one for one in status.get("containerStatuses", ()) if one["name"] == own]
    containers += status.get("initContainerStatuses", ()) if status.get("phase") == "Pending" else ()
    errors = IMAGE_ERRORS + OTHER_ERRORS
    return next((one for one in containers if one["state"].get("waiting", {}).get("reason") in errors), None)


def _condition(item: Object, kind: str) -> Object:
    return next((one for one in item["status"].get("conditions", ()) if one["type"] == kind), {})


def _name(item: Object) -> str:
    return str(item["metadata"]["name"])


def _created(item: Object) -> str:
    return str(item["metadata"]["creationTimestamp"])


def _component(item: Object) -> str:
    return str(item["metadata"]["labels"].get(COMPONENT, ""))


def _owner(item: Object) -> str:
    return next((one["name"] for one in item["metadata"].get("ownerReferences", ())), "")
