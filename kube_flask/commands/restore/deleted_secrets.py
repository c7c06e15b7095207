"""`kube-flask restore --secrets`: creates deleted Secrets again, with the values that the running pods still have.

The values pass through this process's memory, and reach no log and no command line (ha/commands/recover_secrets.py).
"""

import json
from collections.abc import Mapping, Sequence
from typing import Any

from kube_flask.base.kubectl import EXEC_EXIT_NOTICE, KubectlError
from kube_flask.base.shell import StepFailed
from kube_flask.installation.command_line import Invocation, note
from kube_flask.installation.containers import own_container
from kube_flask.installation.ha_command import running_pods
from kube_flask.installation.pod_requests import POOLERS

__all__ = ["restore_secrets"]

Pod = Mapping[str, Any]


def restore_secrets(invocation: Invocation) -> int:
    """Return 0 if no Secret is missing afterwards. Raises StepFailed and KubectlError."""
    exported = _export(invocation)
    instances, errors = _oldest_first(running_pods(invocation)), []
    if not instances:
        raise StepFailed("no PostgreSQL pod is running, so only your saved copy has the values")
    for pod in instances:
        try:
            _create(invocation, _secrets(invocation, pod, "recover", exported))
        except KubectlError as error:
            if error.arguments[0] != "exec":
                raise
            # It has printed the Secrets that it can restore. Another instance may have the rest.
            _create(invocation, error.stdout)
            errors = [line for line in error.stderr.splitlines() if not line.startswith(EXEC_EXIT_NOTICE)]
            errors = errors or [error.reason]
        else:
            print("No Secret that the pods use is missing.")
            return 0
    raise StepFailed("\n".join(line.removeprefix("ha secrets: ") for line in errors))


def _export(invocation: Invocation) -> str:
    """Return the passwords that only the pooler pods have, or "" if none of them answers."""
    for pod in _oldest_first(running_pods(invocation, POOLERS)):
        try:
            return _secrets(invocation, pod, "export")
        except KubectlError as error:
            note(f"cannot use {pod['metadata']['name']}: {error.reason}")
    return ""


def _oldest_first(pods: Sequence[Pod]) -> list[Pod]:
    """Sort by age, because a pod that has started after the deletion lacks the values."""
    return sorted(pods, key=lambda pod: pod["metadata"]["creationTimestamp"])


def _secrets(invocation: Invocation, pod: Pod, action: str, stdin: str = "") -> str:
    where = pod["metadata"]["name"], f"--container={own_container(pod)}"
    return invocation.kubectl.run("exec", "--stdin", *where, "--", "ha", "secrets", action, stdin=stdin)


def _create(invocation: Invocation, printed: str) -> None:
    if printed.strip() and json.loads(printed)["items"]:
        print(invocation.kubectl.run("create", "--filename=-", stdin=printed), end="")
