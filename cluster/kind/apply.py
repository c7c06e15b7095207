"""The last steps of `kube-flask up`: applies the manifests, and waits until a todo can be written and read back."""

import json
import shlex
import time
from collections.abc import Mapping, Sequence

import requests

from cluster import manifests
from cluster.kubectl import Kubectl
from cluster.settings import Preset, Settings
from cluster.shell import Shell, StepFailed, as_step_failure
from cluster.volumes import number
from cluster.waiting import attempts

REQUEST_TIMEOUT_S = 5.0
WORKLOADS = ("statefulset/postgres", "deployment/pgpool", "deployment/todo")
TODO = ("deployment/todo", "service/todo", "poddisruptionbudget/todo")
ROLLED_OUT = ("successfully rolled out", "roll out complete", "rolling update complete")
MAX_RESTARTS = 4
POLL_S = 1.0
SHOW_EVERY_S = 15.0
SIZE_JSONPATH = "{.spec.volumeClaimTemplates[0].spec.resources.requests.storage}"
APPLY: Mapping[Preset, tuple[str, ...]] = {
    # The chaos suite modifies these objects when it deploys a deliberately broken variant. This apply must override
    # those changes.
    "kind": ("apply", "--server-side", "--force-conflicts"),
    # This preset uses client-side apply, which users may also run on a cluster of their own.
    "single-node": ("apply",),
}


def size_change_error(live: str, wanted: str) -> str | None:
    """Return an error message if applying the manifests would change the volume size, else None."""
    if not live or not wanted or number(live) == number(wanted):
        return None
    return (
        f"the StatefulSet has volumes of {live} but the manifests request {wanted}; "
        "kubectl apply cannot resize volumes"
    )


def apply(shell: Shell, settings: Settings) -> str:
    """Apply the manifests. Idempotent.

    Raises:
        StepFailed: the API server rejected an object, or the volume size would change.

    """
    documents = manifests.documents(manifests.folder(settings))
    kubectl = shell.kubectl(settings.namespaced_kubectl)
    prefix = manifests.prefix(manifests.folder(settings))
    query = [
        "get",
        "statefulset",
        f"{prefix}postgres",
        "--ignore-not-found",
        f"--output=jsonpath={SIZE_JSONPATH}",
    ]
    with as_step_failure(f"cannot read the StatefulSet {prefix}postgres"):
        size = kubectl.run(*query).strip()
    wanted = manifests.postgres_size(documents)
    if message := size_change_error(size, wanted):
        larger = f"kube-flask grow {wanted}, or " if number(wanted) > number(size) else ""
        raise StepFailed(message, f"{larger}set storage.size to {size}")
    folder = manifests.folder(settings)
    with as_step_failure(
        "kubectl apply failed", f"if an immutable field changed: {settings.recreate_commands}"
    ):
        # No --namespace: the manifests name their own.
        applied = shell.kubectl(settings.kubectl).run(
            *APPLY[settings.preset], "--filename", str(folder), timeout_s=120
        )
    removed = "" if manifests.has_todo(folder) else _remove_todo(kubectl, prefix)
    return f"{len(applied.splitlines())} objects{removed}"


def _prefixed(objects: Sequence[str], prefix: str) -> list[str]:
    return [one.replace("/", f"/{prefix}") for one in objects]


def _remove_todo(kubectl: Kubectl, prefix: str) -> str:
    """Delete the disabled todo application, but not its data.

    `kubectl apply` deletes nothing, so the application would keep running without a role to log in as.
    """
    with as_step_failure("cannot delete the todo application"):
        deleted = kubectl.run("delete", "--ignore-not-found", *_prefixed(TODO, prefix))
    return ", removed the todo application" if deleted.strip() else ""


def wait(shell: Shell, settings: Settings, url: str | None = None) -> str:
    """Wait until a todo can be written and read back through the application's Service, then delete that todo.

    If the todo application is disabled, wait only for the rollouts. `url` defaults to `settings.url`.

    Raises:
        StepFailed: `settings.ready_timeout_s` passed, or a pod is crash-looping.

    """
    url, has_todo = url or settings.url, manifests.has_todo(manifests.folder(settings))
    workloads = WORKLOADS if has_todo else [name for name in WORKLOADS if name != "deployment/todo"]
    workloads = _prefixed(workloads, manifests.prefix(manifests.folder(settings)))
    kubectl = shell.kubectl(settings.namespaced_kubectl)
    shown, problem = time.monotonic() - SHOW_EVERY_S, None
    for _ in attempts(settings.ready_timeout_s, POLL_S):
        problem = rollout(shell, settings, workloads) or (round_trip(url) if has_todo else None)
        if problem is None:
            return f"a todo was written and read back at {url}" if has_todo else "the database is ready"
        shell.note(problem)
        if time.monotonic() - shown > SHOW_EVERY_S:
            shown = time.monotonic()
            _fail_if_crash_looping(kubectl)
            shell.say(pod_summary((kubectl.try_run("get", "pods", "--no-headers") or "").strip()))
    _log_diagnostics(kubectl)
    raise StepFailed(
        f"not ready within {settings.ready_timeout_s} s: {problem}",
        f"{settings.words('status')}, or {shlex.join(kubectl.command('get', 'pods'))}",
    )


def crash_looping_pod(pods: str) -> str | None:
    """Return a pod in CrashLoopBackOff with more than `MAX_RESTARTS` restarts, from `kubectl get pods -o json`."""
    for pod in json.loads(pods)["items"]:
        for container in pod["status"].get("containerStatuses", ()):
            waiting = container["state"].get("waiting", {}).get("reason")
            if waiting == "CrashLoopBackOff" and container["restartCount"] > MAX_RESTARTS:
                return str(pod["metadata"]["name"])
    return None


def _fail_if_crash_looping(kubectl: Kubectl) -> None:
    pods = kubectl.try_run("get", "pods", "--output=json")
    if pods and (pod := crash_looping_pod(pods)):
        kubectl.try_run("logs", pod, "--tail=20")
        raise StepFailed(f"{pod} keeps crashing", shlex.join(kubectl.command("logs", pod, "--previous")))


def rollout(shell: Shell, settings: Settings, workloads: Sequence[str] = WORKLOADS) -> str | None:
    """Return the status of the first unfinished rollout, or None if all are complete.

    Check this before testing the application, or an old pod could answer in place of a new one.
    """
    kubectl = shell.kubectl(settings.namespaced_kubectl)
    for workload in workloads:
        status = (kubectl.try_run("rollout", "status", "--watch=false", workload) or "").strip()
        if not any(phrase in status for phrase in ROLLED_OUT):
            return status or f"cannot get the rollout status of {workload}"
    return None


def round_trip(url: str) -> str | None:
    """Write a todo, read it back and delete it. Return an error message, or None on success."""
    todos = f"{url}/api/todos"
    try:
        created = requests.post(todos, json={"title": "kube-flask is up"}, timeout=REQUEST_TIMEOUT_S)
        if created.status_code != 201:
            return f"POST returned {created.status_code}: {created.text[:200]}"
        path = f"{todos}/{created.json()['todo_id']}"
        read = requests.get(path, timeout=REQUEST_TIMEOUT_S)
        requests.delete(path, timeout=REQUEST_TIMEOUT_S)
    except requests.RequestException as error:
        return str(error)
    if read.status_code != 200 or read.json().get("title") != "kube-flask is up":
        return f"GET returned {read.status_code}: {read.text[:200]}"
    return None


def pod_summary(pods: str) -> str:
    """Summarize the pods that are neither ready nor completed, from `kubectl get pods --no-headers`."""
    rows = [line.split() for line in pods.splitlines()]
    if not rows:
        return "no pods yet"
    waiting = [
        f"{name} {state}" for name, ready, state, *_ in rows if state != "Completed" and _unready(ready)
    ]
    return f"waiting for {', '.join(waiting)}" if waiting else "all pods are ready"


def _unready(ready: str) -> bool:
    """Return whether kubectl's READY column, such as `0/1`, shows a container that is not ready."""
    count, _, total = ready.partition("/")
    return count != total


def _log_diagnostics(kubectl: Kubectl) -> None:
    """Write pod logs, events and pods to the step's log. Pods come last, because a failure shows the log's tail."""
    for name in ("postgres", "pgpool", "todo"):
        kubectl.try_run("logs", "--selector", f"app.kubernetes.io/name={name}", "--tail=10", "--prefix")
    kubectl.try_run("get", "events", "--sort-by=.lastTimestamp")
    kubectl.try_run("get", "pods", "--output=wide")
