"""Secrets and pods of a running platform, for requests that hold passwords: these go by a pipe, and into no log."""

import base64
import json
import shlex
import subprocess
import time
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from typing import Any

from cluster.grow import Platform
from cluster.shell import Shell, StepFailed

__all__ = ["ALL", "OURS", "POOLS", "SERVERS", "Pods", "Secret", "encoded"]

SERVERS, POOLS = ("postgres", "postgres-reader"), ("pgpool",)
ALL = (*SERVERS, *POOLS)
OURS = "app.kubernetes.io/part-of", "kube-flask"
HELPER = "ha.commands.rotation"
ANSWER_S, POLL_S = 45.0, 3.0
PATIENCE_S = 300.0
"""For one step: a kubelet's 90 s, the minute for clients, a failover, and that minute again."""


@dataclass(frozen=True, repr=False)
class Secret:
    """One Secret, its values as pods read them."""

    values: Mapping[str, str]
    metadata: Mapping[str, Any]


def encoded(values: Mapping[str, str]) -> dict[str, str]:
    """Return values as the `data` of a Secret."""
    return {key: base64.b64encode(value.encode()).decode() for key, value in values.items()}


@dataclass(frozen=True)
class Pods:
    """kubectl for one step. Its methods raise StepFailed."""

    place: Platform
    shell: Shell

    def kubectl(self, *words: str, given: Any = None) -> str:
        """Return what it prints. given: for its standard input, as JSON."""
        command = [*self.place.here, *words]
        self.shell.note(f"$ {shlex.join(command)}")
        try:
            done = subprocess.run(
                command,
                input=json.dumps(given),
                capture_output=True,
                text=True,
                timeout=ANSWER_S,
                check=False,
            )
        except subprocess.TimeoutExpired:
            raise StepFailed(f"no answer within {ANSWER_S:.0f} s") from None
        except OSError as error:
            raise StepFailed(f"kubectl could not be started: {error}") from error
        if done.returncode:
            said = [line for line in done.stderr.splitlines() if not line.startswith("command terminated")]
            raise StepFailed(said[-1] if said else f"kubectl ended with {done.returncode}")
        return done.stdout.strip()

    def get(self, kind: str, name: str) -> Any:
        """Return an object; None where there is none."""
        return json.loads(self.kubectl("get", kind, name, "--ignore-not-found", "--output=json") or "null")

    def secret(self, name: str) -> Secret | None:
        """Return a Secret; None where there is none."""
        if (found := self.get("secret", name)) is None:
            return None
        raw = {key: base64.b64decode(value) for key, value in (found.get("data") or {}).items()}
        values = {key: value.decode(errors="replace").rstrip("\r\n") for key, value in raw.items()}
        return Secret(values, found["metadata"])

    def change(self, secret: str, values: Mapping[str, str]) -> None:
        """Give these keys of a Secret these values."""
        patch = {"data": encoded(values)}
        self.kubectl("patch", "secret", secret, "--type=merge", "--patch-file=/dev/stdin", given=patch)

    def hurry(self) -> None:
        """Make the kubelets bring changed Secrets now: they do with any change of a pod, else within 90 s."""
        mark = f"kube-flask/rotated={time.time():.0f}"
        try:
            self.kubectl("annotate", "pods", f"--selector={'='.join(OURS)}", "--overwrite", mark)
        except StepFailed as failure:
            self.shell.note(f"# the kubelets take their time: {failure}")

    def everywhere(
        self, kinds: Sequence[str], request: Mapping[str, Any], meanwhile: Callable[[], object] = lambda: None
    ) -> str:
        """Ask the pods of these kinds until none has anything to wait for; return who they are."""
        deadline, told = time.monotonic() + PATIENCE_S, ""
        while True:
            meanwhile()
            answers = self.ask(kinds, request)
            waiting = "; ".join(f"{pod}: {why}" for pod, why in answers.items() if why)
            if not waiting:
                return ", ".join(answers)
            if f"No module named {HELPER}" in waiting:
                raise StepFailed("pods of an older release run there", "upgrade the platform first")
            if time.monotonic() > deadline:
                status = f"kubectl -n {self.place.namespace} exec postgres-0 -- ha status"
                raise StepFailed(
                    f"not within {PATIENCE_S / 60:.0f} min: {waiting}",
                    f"{status}; when that says healthy, the same command again",
                )
            if waiting != told:
                self.shell.say(told := waiting)
            time.sleep(POLL_S)

    def ask(self, kinds: Sequence[str], request: Mapping[str, Any]) -> dict[str, str]:
        """Return what each pod of these kinds still waits for (ha.commands.rotation.py); raises nothing."""
        selector = f"--selector={'='.join(OURS)},app.kubernetes.io/name in ({','.join(kinds)})"
        try:
            listed = json.loads(self.kubectl("get", "pods", selector, "--output=json"))["items"]
        except StepFailed as failure:
            return {"the API server": str(failure)}
        pods = [pod for pod in listed if pod["status"].get("phase") not in ("Failed", "Succeeded")]
        if not pods:
            return {kinds[0]: "there is no such pod"}
        with ThreadPoolExecutor(len(pods)) as threads:
            return dict(threads.map(lambda pod: self._ask(pod, request), pods))

    def _ask(self, pod: Any, request: Mapping[str, Any]) -> tuple[str, str]:
        name, container = pod["metadata"]["name"], pod["spec"]["containers"][0]["name"]
        # Its start must not take the processor from the agent beside it.
        program = "nice", "-n19", "/opt/kube-flask/bin/python3", "-m", HELPER
        try:
            return name, self.kubectl(
                "exec", "--stdin", name, f"--container={container}", "--", *program, given=request
            )
        except StepFailed as failure:
            return name, str(failure)
