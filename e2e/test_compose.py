"""The manual's docker compose setup: the app works, data outlives the containers, and the password is not logged."""

import json
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest
import requests

from e2e.support.documented import COMPOSE, LOCAL, CommandRunner, blocks
from ha.tests.local_postgres import free_port
from kube_flask.base import tools
from kube_flask.base.settings import Settings
from kube_flask.base.shell import Shell
from kube_flask.offline import wheels

pytestmark = pytest.mark.only_on("kind")
PROJECT = "kube-flask-e2e"
"""A separate project name, because the test's last command would delete the data of a developer's own project."""
WAIT_S = 10
COMMANDS = blocks(LOCAL.read_text())[COMPOSE]
TITLE = "Buy milk"


@dataclass(frozen=True)
class Stack:
    """The compose stack of the manual, with its own project name and port."""

    typist: CommandRunner
    url: str

    def compose(self, words: str) -> str:
        [output] = self.typist.run([f"docker compose {words}"]).values()
        return output

    def volumes(self) -> set[str]:
        listed = ["docker", "volume", "ls", "--quiet", "--filter", f"name=^{PROJECT}_"]
        return set(subprocess.run(listed, capture_output=True, text=True, check=True).stdout.split())

    def titles(self) -> list[str]:
        return [
            todo["title"] for todo in requests.get(f"{self.url}/api/todos", timeout=WAIT_S).json()["todos"]
        ]


@pytest.fixture(autouse=True)
def _leaves_it_healthy() -> None:
    """Override the health check: these tests do not use the cluster."""


@pytest.fixture
def stack(settings: Settings, tmp_path: Path) -> Iterator[Stack]:
    shell = Shell(tmp_path / "compose.log")
    command = tools.compose(shell)
    wheels.ensure(shell, settings)
    port = free_port()
    environment = {"COMPOSE_PROJECT_NAME": PROJECT, "KUBE_FLASK_PORT": str(port)}
    if shell.try_output(["docker", "buildx", "version"]) is None:
        environment["DOCKER_BUILDKIT"] = "0"
    replaced = {"docker compose": " ".join(command), "127.0.0.1:8000": f"127.0.0.1:{port}"}
    made = Stack(CommandRunner(environment, replaced), f"http://127.0.0.1:{port}")
    made.compose("down --volumes")
    try:
        yield made
    finally:
        print(made.compose("logs --tail=40"))  # shown when the test failed
        made.compose("down --volumes")


def test_the_documented_compose_commands_work(stack: Stack) -> None:
    *until_down, down, up, remove = COMMANDS
    assert (down, up, remove) == (
        "docker compose down",
        "docker compose up --detach",
        "docker compose down --volumes",
    )
    wait = [command for command in until_down if "/readyz" in command]
    outputs = stack.typist.run(until_down)
    # Wait for the database, because the last command restarted it.
    stack.typist.run(wait)
    [rows] = (output for command, output in outputs.items() if "SELECT" in command)
    assert TITLE in rows
    assert TITLE in requests.get(stack.url, timeout=WAIT_S).text
    password = stack.compose("exec -T postgres cat /var/lib/kube-flask/todo-password").strip()
    assert len(password) == 32
    assert password not in stack.compose("logs") + json.dumps(outputs)

    # Simulate a power failure: Docker restarts both containers, and neither waits for the other.
    stack.compose("kill")
    stack.compose("start")
    stack.typist.run(wait)
    assert stack.titles() == [TITLE]

    stack.typist.run([down])
    data, secret = f"{PROJECT}_data", f"{PROJECT}_password"
    assert stack.volumes() == {data, secret}
    # Delete the password volume. The application must still be able to log in to the existing database.
    subprocess.run(["docker", "volume", "rm", secret], check=True, capture_output=True)
    stack.typist.run([up, *wait])
    assert stack.titles() == [TITLE]
    assert stack.compose("exec -T postgres cat /var/lib/kube-flask/todo-password").strip() != password

    stack.typist.run([remove])
    assert stack.volumes() == set()
