"""Reads and changes Secrets, and sends requests to the pods, for `kube-flask rotate`.

Passwords are passed on standard input, and kubectl's output is not logged, so no secret reaches a log or a command
line.
"""

import base64
import json
import shlex
import time
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from typing import Any

from kube_flask.base.shell import Shell, StepFailed, as_step_failure
from kube_flask.base.waiting import attempts
from kube_flask.installation.containers import LOCAL_PSQL, own_container
from kube_flask.installation.installation import PART_OF, Installation
from kube_flask.installation.pods import ALL, INSTANCES, POOLERS, exec_arguments, pod_objects

__all__ = ["ALL", "INSTANCES", "POOLERS", "Pods", "Secret", "Task", "encoded"]

SECRETS_DIR = "/etc/kube-flask/secrets"
HELPER = "ha.commands.rotation"
"""The module that handles a request inside a pod. It prints what the pod is still waiting for, or nothing."""
NO_POD = "there is no such pod"
KUBECTL_TIMEOUT_S, POLL_S = 45.0, 2.0
STEP_TIMEOUT_S = 300.0
"""Timeout for a step, sized for the worst case.

The kubelet takes up to 90 s to update a Secret volume. The primary then waits 60 s for clients before it changes a
password. A failover can make that wait start over.
"""


@dataclass(frozen=True, repr=False)
class Secret:
    """A Secret with its values decoded. It has no repr, to keep the values out of tracebacks."""

    values: Mapping[str, str]
    metadata: Mapping[str, Any]

    @property
    def is_ours(self) -> bool:
        """Whether kube-flask created the Secret."""
        return str((self.metadata.get("labels") or {}).get(PART_OF)).endswith("kube-flask")

    @property
    def owner(self) -> str:
        """The object that manages the Secret, such as an ExternalSecret; empty if there is none."""
        owners = self.metadata.get("ownerReferences")
        return f"{owners[0]['kind']} {owners[0]['name']}" if owners else ""


def encoded(values: Mapping[str, str]) -> dict[str, str]:
    """Base64-encode values for the `data` of a Secret."""
    return {key: base64.b64encode(value.encode()).decode() for key, value in values.items()}


@dataclass(frozen=True)
class Pods:
    """Access to an installation's pods and Secrets during one step. Methods raise StepFailed."""

    installation: Installation
    shell: Shell

    @property
    def status_command(self) -> str:
        """The command with which the user checks this installation's health."""
        installation = self.installation
        where = f"--namespace={installation.namespace}", f"--name={installation.name}"
        return shlex.join(["kube-flask", "status", *installation.program[1:], *where])

    def kubectl(self, *arguments: str, payload: Any = None) -> str:
        """Run kubectl with `payload` as JSON on its standard input, and return its output."""
        kubectl = self.installation.kubectl(self.shell, log_output=False)
        with as_step_failure():
            return kubectl.run(*arguments, stdin=json.dumps(payload), timeout_s=KUBECTL_TIMEOUT_S).strip()

    def get(self, kind: str, name: str) -> Any:
        """Return an object, or None if it does not exist."""
        return json.loads(self.kubectl("get", kind, name, "--ignore-not-found", "--output=json") or "null")

    def secret(self, name: str) -> Secret | None:
        """Return a Secret, or None if it does not exist."""
        if (found := self.get("secret", name)) is None:
            return None
        raw = {key: base64.b64decode(value) for key, value in (found.get("data") or {}).items()}
        values = {key: value.decode(errors="replace").rstrip("\r\n") for key, value in raw.items()}
        return Secret(values, found["metadata"])

    def writable_secret(self, name: str) -> Secret:
        """Return a Secret; fail if it is missing, or if a controller would overwrite changes to it."""
        secret = self.secret(name)
        if secret is None:
            raise StepFailed(f"there is no Secret {name} in the namespace {self.installation.namespace}")
        if secret.owner:
            raise StepFailed(
                f"the Secret {name} is managed by {secret.owner}, which would undo the change; change it there"
            )
        return secret

    def patch_secret(self, name: str, values: Mapping[str, str | None], since: Secret | None = None) -> None:
        """Set keys of a Secret; None removes a key. With `since`, fail if the Secret changed after that read."""
        data = dict.fromkeys(values) | encoded({key: one for key, one in values.items() if one is not None})
        version = {"resourceVersion": since.metadata["resourceVersion"]} if since else {}
        patch = {"metadata": version, "data": data}
        self.kubectl("patch", "secret", name, "--type=merge", "--patch-file=/dev/stdin", payload=patch)

    def refresh_secret_volumes(self) -> None:
        """Annotate the pods, so that the kubelet updates their Secret volumes now instead of within 90 s."""
        annotation = f"kube-flask/rotated={time.time():.0f}"
        try:
            self.kubectl("annotate", "pods", self.installation.selector(), "--overwrite", annotation)
        except StepFailed as failure:
            self.shell.note(f"# cannot annotate the pods, so Secret updates may take 90 s: {failure}")

    def terminate_sessions(self, *users: str) -> str:
        """Terminate these roles' sessions in PgBouncer and PostgreSQL. Return the names of the pods."""
        poolers = self.wait_for_all(POOLERS, {"do": "end_clients", "users": users})
        return f"{poolers}, {self.wait_for_all(INSTANCES, {'do': 'end_sessions', 'users': users})}"

    def wait_for_all(
        self,
        components: Sequence[str],
        request: Mapping[str, Any],
        before_each: Callable[[], object] = lambda: None,
    ) -> str:
        """Repeat a request until every pod of these components reports it done. Return the names of the pods."""
        return self._poll(lambda: self.send(components, request), before_each)

    def wait_for_secret_file(self, components: Sequence[str], key: str, value: str) -> str:
        """Wait until every running pod of these components sees this value in its mounted Secret. Return the names."""

        def check(pod: Any) -> str:
            # A pod that is not running yet gets the current Secret before it starts.
            if pod["status"].get("phase") != "Running":
                return ""
            content = self._exec(pod, "sh", "-c", 'if [ -e "$0" ]; then cat "$0"; fi', f"{SECRETS_DIR}/{key}")
            return "" if content == value else "the kubelet has not updated the Secret volume yet"

        return self._poll(lambda: self._on_each_pod(components, check), lambda: None)

    def wait_for_revoked_login(self, role: str) -> str:
        """Wait until this role cannot log in at any instance. Return the names of the pods."""
        logins = "SELECT rolname FROM pg_catalog.pg_roles WHERE rolcanlogin"
        psql = *LOCAL_PSQL, "--dbname=repmgr", f"--command={logins}"

        def check(pod: Any) -> str:
            return f"{role} can still log in" if role in self._exec(pod, *psql).splitlines() else ""

        return self._poll(lambda: self._on_each_pod(INSTANCES, check) or {INSTANCES[0]: NO_POD}, lambda: None)

    def _poll(self, check: Callable[[], Mapping[str, str]], before_each: Callable[[], object]) -> str:
        shown = waiting = ""
        for _ in attempts(STEP_TIMEOUT_S, POLL_S):
            before_each()
            replies = check()
            waiting = "; ".join(f"{pod}: {why}" for pod, why in replies.items() if why)
            if not waiting:
                return ", ".join(replies)
            if waiting != shown:
                self.shell.say(shown := waiting)
        raise StepFailed(
            f"timed out after {STEP_TIMEOUT_S / 60:.0f} min: {waiting}",
            f"{self.status_command}; when it reports healthy, run the same command again",
        )

    def send(self, components: Sequence[str], request: Mapping[str, Any]) -> dict[str, str]:
        """Send a request to each pod once. Return pod → its error or what it still waits for; never raises."""
        # Run at the lowest priority, so that starting Python does not take CPU from the HA agent in the same container.
        program = "nice", "-n19", "/opt/kube-flask/bin/python3", "-m", HELPER
        replies = self._on_each_pod(components, lambda pod: self._exec(pod, *program, payload=request))
        return replies or {components[0]: NO_POD}

    def active(self, components: Sequence[str]) -> list[Any]:
        """Return the pods of these components that have not terminated."""
        pods = pod_objects(
            self.installation.kubectl(self.shell, log_output=False), self.installation, components
        )
        return [pod for pod in pods if pod["status"].get("phase") not in ("Failed", "Succeeded")]

    def _on_each_pod(self, components: Sequence[str], action: Callable[[Any], str]) -> dict[str, str]:
        def reply(pod: Any) -> tuple[str, str]:
            try:
                return pod["metadata"]["name"], action(pod)
            except StepFailed as failure:
                return pod["metadata"]["name"], str(failure)

        try:
            pods = self.active(components)
        except StepFailed as failure:
            return {"the API server": str(failure)}
        with ThreadPoolExecutor(len(pods) or 1) as threads:
            return dict(threads.map(reply, pods))

    def _exec(self, pod: Any, *program: str, payload: Any = None) -> str:
        return self.kubectl(
            *exec_arguments(pod["metadata"]["name"], own_container(pod)), *program, payload=payload
        )


Task = tuple[str, str, Callable[[Pods], str]]
"""A step's name, title and action."""
