"""The readiness check of `kube-flask up`, on kind and on GKE: a todo can be written and read back."""

import shlex
from collections.abc import Callable

lazy import requests

from kube_flask.base import manifests
from kube_flask.base.kubectl import Kubectl
from kube_flask.base.settings import Settings
from kube_flask.base.shell import Shell, StepFailed
from kube_flask.installation.installation import Installation
from kube_flask.installation.rollout import unfinished, wait_until

__all__ = ["installation", "round_trip", "wait"]

REQUEST_TIMEOUT_S = 5.0


def installation(settings: Settings) -> Installation:
    """Return the installation that `up` deployed."""
    name = manifests.prefix(manifests.folder(settings)).removesuffix("-")
    return Installation(settings.kubectl, settings.namespace, settings.context, name)


def wait(
    shell: Shell, settings: Settings, check: Callable[[], str | None] | None = None, route: str = ""
) -> str:
    """Wait until the pods are rolled out, and the todo application works if it is enabled. Raises StepFailed.

    `check` replaces the round trip at `settings.url`, and `route` says how it reaches the application.
    """
    check, route = check or (lambda: round_trip(settings.url)), route or f"at {settings.url}"
    has_todo = manifests.has_todo(manifests.folder(settings))
    deployed = installation(settings)
    kubectl = deployed.kubectl(shell, log_output=False)
    workloads = [f"statefulset/{deployed.named('postgres')}", f"deployment/{deployed.named('pgpool')}"]
    workloads += [f"deployment/{deployed.named('todo')}"] if has_todo else []

    def pending() -> str:
        # The rollouts come first, or an old pod could answer in place of a new one.
        if rollouts := unfinished(kubectl.get(*workloads)["items"]):
            return rollouts
        return f"the todo application ({error})" if has_todo and (error := check()) else ""

    try:
        wait_until(
            shell, deployed, pending, settings.ready_timeout_s, shlex.join(kubectl.command("get", "pods"))
        )
    except StepFailed:
        _log_diagnostics(deployed.kubectl(shell, log_output=True))
        raise
    return f"a todo was written and read back {route}" if has_todo else "the database is ready"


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


def _log_diagnostics(kubectl: Kubectl) -> None:
    """Write pod logs, events and pods to the step's log. Pods come last, because a failure shows the log's tail."""
    for name in ("postgres", "pgpool", "todo"):
        kubectl.try_run("logs", "--selector", f"app.kubernetes.io/name={name}", "--tail=10", "--prefix")
    kubectl.try_run("get", "events", "--sort-by=.lastTimestamp")
    kubectl.try_run("get", "pods", "--output=wide")
