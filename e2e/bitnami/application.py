"""The application: pods that run client.py with the old Service and the old Secret."""

from __future__ import annotations

import json
import time
from dataclasses import dataclass, field
from pathlib import Path

from e2e.bitnami.old_release import SECRET, SERVICE, OldRelease
from e2e.support.waiting import eventually
from kube_flask.chaos.deadlines import DEADLINES

__all__ = ["Application", "Attempt"]

CLIENTS = "session", "logins"
STEADY_WRITES = 4


@dataclass(frozen=True)
class Attempt:
    """One write of client.py, with times since the epoch."""

    pod: str
    client: str
    token: str
    began: float
    ended: float
    stage: str
    """How far the attempt got: `login` or `write`."""
    error: str
    port: int
    opened: float
    """When its connection was opened."""


@dataclass
class Application:
    """Pods of which only the last one writes. The others remain for their logs."""

    old: OldRelease
    image: str
    pods: list[str] = field(default_factory=list)

    def start(self, user: str, database: str) -> None:
        """Start a pod with this login. Once it writes, stop the previous one, as a rolling update does."""
        name = f"client-{len(self.pods)}"
        variables = {"PGHOST": SERVICE, "PGUSER": user, "PGDATABASE": database}
        password = {"name": "PGPASSWORD", "valueFrom": {"secretKeyRef": {"name": SECRET, "key": "password"}}}
        container = {
            "name": "client",
            "image": self.image,
            "command": ["python3", "-c", Path(__file__).with_name("client.py").read_text()],
            "env": [password, *({"name": key, "value": value} for key, value in variables.items())],
            # Without a request, a busy node stalls this pod for seconds, which would count as write downtime.
            "resources": {"requests": {"cpu": "100m"}},
        }
        overrides = json.dumps({"spec": {"containers": [container]}})
        self.old("run", name, f"--image={self.image}", "--restart=Never", f"--overrides={overrides}")
        self.old("wait", "--for=condition=Ready", f"pod/{name}", "--timeout=50s")
        self.pods.append(name)
        self.wait_steady()
        for previous in self.pods[-2:-1]:
            self._stop(previous)

    def stop(self) -> None:
        """Stop writing, and wait until every attempt has ended."""
        self._stop(self.pods[-1])

    def _stop(self, pod: str) -> None:
        def phase() -> str:
            return self.old("get", "pod", pod, "--output=jsonpath={.status.phase}")

        if phase() == "Running":
            self.old("exec", pod, "--", "sh", "-c", "(sleep 0.2; touch /tmp/stop) >/dev/null 2>&1 &")
        eventually(phase, "Succeeded".__eq__, within=DEADLINES.healthy)

    def attempts(self) -> list[Attempt]:
        """Return all attempts that have ended."""
        return [one for pod in self.pods for one in self._attempts(pod)]

    def _attempts(self, pod: str, *options: str) -> list[Attempt]:
        lines = self.old("logs", pod, *options).splitlines()
        assert all(line.startswith("{") for line in lines), "\n".join(lines[-20:])
        return [Attempt(pod, **json.loads(line)) for line in lines]

    def acknowledged(self) -> set[str]:
        """Return the token of each acknowledged row."""
        return {one.token for one in self.attempts() if not one.error}

    def wait_steady(self) -> None:
        """Wait until several writes in a row of each client, which began after this call, have succeeded."""
        now = time.time()

        def errors() -> list[list[str]]:
            recent = [one for one in self._attempts(self.pods[-1], "--tail=60") if one.began > now]
            return [[one.error for one in recent if one.client == name][-STEADY_WRITES:] for name in CLIENTS]

        eventually(errors, ([[""] * STEADY_WRITES] * len(CLIENTS)).__eq__, within=DEADLINES.healthy)
