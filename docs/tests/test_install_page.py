"""The commands in docs/how-to/install.md work, and each of them is run by a test."""

import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
import requests

from e2e.support.documented import (
    COMPOSE,
    DOWN,
    DOWN_WITH_KUBECTL,
    LOCAL,
    OWN,
    PYTHON,
    ROOT,
    UP,
    CommandRunner,
    blocks,
)
from e2e.support.single_node import typist
from ha.tests.local_postgres import free_port
from kube_flask.base.settings import Settings, for_preset
from kube_flask.base.tests.collecting import collected

STARTED_S = 120
PAGE = blocks(LOCAL.read_text())


def test_every_section_with_commands_is_run_by_a_test() -> None:
    assert list(PAGE) == [OWN, PYTHON, COMPOSE, *UP, *DOWN, DOWN_WITH_KUBECTL]


def test_the_minikube_commands_are_redirected_to_the_single_node_kind_cluster() -> None:
    settings = for_preset(Settings(root=Path("/r"), cache=Path("/c")), "single-node")
    runner = typist(settings, "/c/bin/kind", {"todo": "abc"})
    typed = [runner.words(command) for heading in (*UP[1:], *DOWN) for command in PAGE[heading]]
    assert runner.environment["KUBECONFIG"] == "/c/kube-flask-single-node/kubeconfig"
    assert not any("minikube" in command or "30080" in command for command in typed)
    assert any(c.startswith("/c/bin/kind load docker-image --name kube-flask-single-node ") for c in typed)
    assert "kube-flask synth --set images.tag.todo=abc" in typed


def test_make_single_skips_the_tests_that_need_several_nodes() -> None:
    both = (
        "test_the_primary_pod_is_lost",
        "[standby-lost]",
        "at_the_printed_url",
        "test_a_todo_can_be_managed_through_the_api",
    )
    several = (
        "test_the_primarys_node_is_drained",
        "[node-killed]",
        "[node-cut]",
        "share_a_node",
        "test_compose",
    )
    one, four = (
        "\n".join(collected("--preset", preset, "-m", "full or not full"))
        for preset in ("single-node", "kind")
    )
    assert all(name in one and name in four for name in both)
    assert all(name not in one and name in four for name in several)


@pytest.fixture
def outputs(tmp_path: Path) -> Iterator[list[str]]:
    """Start the Flask server as documented, and yield the output of the section's other commands."""
    port = free_port()
    # Use a temporary database, so that a developer's own todos are not touched.
    here = CommandRunner({"TODO_DSN": f"sqlite:///{tmp_path}/todo.sqlite3"}, {"5000": str(port)})
    serve, *others = PAGE[PYTHON]
    log = tmp_path / "log"
    with log.open("w") as out, subprocess.Popen(
        ["bash", "-c", f"exec {here.words(serve)}"],
        cwd=ROOT, env=here.surroundings(), stdout=out, stderr=out,
    ) as server:  # fmt: skip
        try:
            deadline = time.monotonic() + STARTED_S
            while True:
                try:
                    requests.get(f"http://127.0.0.1:{port}/healthz", timeout=1)
                    break
                except requests.RequestException:
                    assert server.poll() is None, log.read_text()
                    assert time.monotonic() < deadline, log.read_text()
                    time.sleep(0.1)
            yield list(here.run(others).values())
        finally:
            server.terminate()


@pytest.mark.full
def test_the_application_runs_on_sqlite(outputs: list[str]) -> None:
    assert '"todos": []' in outputs[-1] or '"todos":[]' in outputs[-1]
