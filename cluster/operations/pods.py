"""Secrets and pods of a running platform, for requests that hold passwords: these go by a pipe, and into no log."""

import base64
import json
import re
import shlex
import subprocess
import time
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from typing import Any

from cluster.operations.grow_volumes import Platform
from cluster.shell import Shell, StepFailed

__all__ = ["ALL", "OURS", "POOLS", "SERVERS", "Pods", "Secret", "Task", "encoded"]

SERVERS, POOLS = ("postgres", "postgres-reader"), ("pgpool",)
ALL = (*SERVERS, *POOLS)
OURS = "app.kubernetes.io/part-of", "kube-flask"
SECRETS_DIR = "/etc/kube-flask/secrets"
HELPER = "ha.commands.rotation"
OLDER = re.compile(rf"No module named {HELPER}|KeyError: '(answers|\w+_follows)'")
ANSWER_S, POLL_S = 45.0, 2.0
PATIENCE_S = 300.0
"""For one step: a kubelet's 90 s, the minute for clients, a failover, and that minute again."""


@dataclass(frozen=True, repr=False)
class Secret:
    """One Secret, its values as pods read them."""

    values: Mapping[str, str]
    metadata: Mapping[str, Any]

    @property
    def is_ours(self) -> bool:
        """Whether the platform has made it."""
        return OURS in (self.metadata.get("labels") or {}).items()

    @property
    def keeper(self) -> str:
        """What writes it from elsewhere, if anything does."""
        owners = self.metadata.get("ownerReferences")
        return f"{owners[0]['kind']} {owners[0]['name']}" if owners else ""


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

    def writable(self, name: str) -> Secret:
        """Return a Secret that is there, and in which a change would last."""
        secret = self.secret(name)
        if secret is None:
            raise StepFailed(f"there is no Secret {name} in the namespace {self.place.namespace}")
        if secret.keeper:
            raise StepFailed(
                f"the Secret {name} is written by {secret.keeper}, which would undo this; change it there"
            )
        return secret

    def change(self, secret: str, values: Mapping[str, str | None], since: Secret | None = None) -> None:
        """Give these keys of a Secret these values, or take them away. since: it must still be this one."""
        data = dict.fromkeys(values) | encoded({key: one for key, one in values.items() if one is not None})
        version = {"resourceVersion": since.metadata["resourceVersion"]} if since else {}
        patch = {"metadata": version, "data": data}
        self.kubectl("patch", "secret", secret, "--type=merge", "--patch-file=/dev/stdin", given=patch)

    def hurry(self) -> None:
        """Make the kubelets bring changed Secrets now: they do with any change of a pod, else within 90 s."""
        mark = f"kube-flask/rotated={time.time():.0f}"
        try:
            self.kubectl("annotate", "pods", f"--selector={'='.join(OURS)}", "--overwrite", mark)
        except StepFailed as failure:
            self.shell.note(f"# the kubelets take their time: {failure}")

    def end_sessions(self, *users: str) -> str:
        """End these roles' sessions, pooled ones too; return where."""
        pools = self.everywhere(POOLS, {"do": "end_clients", "users": users})
        return f"{pools}, {self.everywhere(SERVERS, {'do': 'end_sessions', 'users': users})}"

    def everywhere(
        self, kinds: Sequence[str], request: Mapping[str, Any], meanwhile: Callable[[], object] = lambda: None
    ) -> str:
        """Ask the pods of these kinds until none has anything to wait for; return who they are."""
        return self._until(lambda: self.ask(kinds, request), meanwhile)

    def have_file(self, kinds: Sequence[str], key: str, value: str) -> str:
        """Wait until those pods of these kinds that run have this value of the platform's Secret; return who."""

        def look(pod: Any) -> str:
            # The others get the present Secret before they start.
            if pod["status"].get("phase") != "Running":
                return ""
            has = self._run(pod, "sh", "-c", 'if [ -e "$0" ]; then cat "$0"; fi', f"{SECRETS_DIR}/{key}")
            return "" if has == value else "its kubelet has not brought the Secret yet"

        return self._until(lambda: self._each(kinds, look), lambda: None)

    def _until(self, ask: Callable[[], Mapping[str, str]], meanwhile: Callable[[], object]) -> str:
        deadline, told = time.monotonic() + PATIENCE_S, ""
        while True:
            meanwhile()
            answers = ask()
            waiting = "; ".join(f"{pod}: {why}" for pod, why in answers.items() if why)
            if not waiting:
                return ", ".join(answers)
            if OLDER.search(waiting):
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
        """Return what each pod of these kinds still waits for (ha/commands/rotation.py); raises nothing."""
        # Its start must not take the processor from the agent beside it.
        program = "nice", "-n19", "/opt/kube-flask/bin/python3", "-m", HELPER
        answers = self._each(kinds, lambda pod: self._run(pod, *program, given=request))
        return answers or {kinds[0]: "there is no such pod"}

    def listed(self, kinds: Sequence[str]) -> list[Any]:
        """Return the pods of these kinds that have not ended."""
        selector = f"--selector={'='.join(OURS)},app.kubernetes.io/name in ({','.join(kinds)})"
        pods = json.loads(self.kubectl("get", "pods", selector, "--output=json"))["items"]
        return [pod for pod in pods if pod["status"].get("phase") not in ("Failed", "Succeeded")]

    def _each(self, kinds: Sequence[str], ask: Callable[[Any], str]) -> dict[str, str]:
        def answer(pod: Any) -> tuple[str, str]:
            try:
                return pod["metadata"]["name"], ask(pod)
            except StepFailed as failure:
                return pod["metadata"]["name"], str(failure)

        try:
            pods = self.listed(kinds)
        except StepFailed as failure:
            return {"the API server": str(failure)}
        with ThreadPoolExecutor(len(pods) or 1) as threads:
            return dict(threads.map(answer, pods))

    def _run(self, pod: Any, *program: str, given: Any = None) -> str:
        name, container = pod["metadata"]["name"], pod["spec"]["containers"][0]["name"]
        return self.kubectl("exec", "--stdin", name, f"--container={container}", "--", *program, given=given)


Task = tuple[str, str, Callable[[Pods], str]]
"""A step's name, its title, and what it does."""
