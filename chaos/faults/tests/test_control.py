"""Node shells, tested with local shells, and the addresses of kind's nodes."""

from __future__ import annotations

import os
import signal
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from kube_flask.chaos.faults import kind_nodes
from kube_flask.chaos.faults.control import NODE, FaultError, injection_time, script
from kube_flask.chaos.faults.kind_nodes import DockerNodes, Shell, free_below


@pytest.fixture
def nodes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[DockerNodes]:
    """Nodes backed by local shells. For the node `warned`, docker prints a warning first; `none` does not exist."""
    docker = tmp_path / "docker"
    docker.write_text(
        '#!/bin/sh\n[ "$3" != none ] || { echo "there is no none" >&2; exit 1; }\n'
        '[ "$3" != warned ] || echo "WARNING: there is no config" >&2\nexec sh\n'
    )
    docker.chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    with DockerNodes("x") as opened:
        yield opened


def pid(nodes: DockerNodes) -> int:
    return int(nodes.run("a", ["sh", "-c", "echo $PPID"], 5))


def test_output_errors_and_the_exit_code_are_those_of_the_command() -> None:
    shell = Shell(["sh"])
    results = [
        shell.run(["sh", "-c", script], 5)
        for script in ("echo 'a  b'; printf c", "echo out; echo wrong >&2; exit 3", "cat")
    ]
    shell.close()
    assert results == [("a  b\nc", "", 0), ("out\n", "wrong", 3), ("", "", 0)]


def test_arguments_are_passed_unchanged(nodes: DockerNodes) -> None:
    assert nodes.run("a", ["printf", "%s|", "it's", "a b", "$HOME"], 5) == "it's|a b|$HOME|"


def test_dockers_warnings_are_not_part_of_the_output(nodes: DockerNodes) -> None:
    assert [nodes.run("warned", ["printf", r"\na"], 5) for _ in range(2)] == ["\na"] * 2


def test_a_shell_is_reused(nodes: DockerNodes) -> None:
    assert pid(nodes) == pid(nodes)


def test_a_shell_that_died_while_idle_is_replaced(nodes: DockerNodes) -> None:
    old = pid(nodes)
    os.kill(old, signal.SIGKILL)
    assert pid(nodes) != old


@pytest.mark.parametrize(
    ("node", "script", "why"),
    [
        ("a", "echo it  broke >&2; exit 1", "` on a failed: it broke"),
        ("a", "exit 7", "` on a failed: exit code 7"),
        ("a", "kill -KILL $PPID", "` on a could not be run: the shell exited"),
        ("none", "true", "` on none could not be run: there is no none"),
    ],
)
def test_a_failed_command_reports_the_reason(nodes: DockerNodes, node: str, script: str, why: str) -> None:
    with pytest.raises(FaultError) as caught:
        nodes.run(node, ["sh", "-c", script], 5)
    assert str(caught.value) == f"`sh -c {' '.join(script.split())}{why}"


def test_a_command_that_hangs_times_out(nodes: DockerNodes) -> None:
    began = time.monotonic()
    with pytest.raises(FaultError, match=r"`sleep 30` on a did not finish within 0.2 s\."):
        nodes.run("a", ["sleep", "30"], 0.2)
    assert time.monotonic() - began < 5


def test_large_output_is_read_completely(nodes: DockerNodes) -> None:
    assert len(nodes.run("a", ["head", "-c", "300000", "/dev/zero"], 20)) == 300000


def test_background_processes_are_not_awaited(nodes: DockerNodes) -> None:
    began = time.monotonic()
    nodes.run("a", ["sh", "-c", "sleep 30 > /dev/null 2>&1 < /dev/null &"], 5)
    assert time.monotonic() - began < 5


def test_the_injection_time_falls_back_to_the_send_time_for_a_foreign_clock() -> None:
    assert injection_time(["at 12.5"], before=time.monotonic()) == pytest.approx(time.monotonic(), abs=0.1)


@pytest.mark.parametrize(
    ("address", "used", "count"),
    [
        ("172.18.0.2", [], 0),
        ("172.18.0.5", ["172.18.0.3", "172.18.0.4"], 1),
        ("172.18.0.5", ["172.18.0.6"], 3),
    ],
)
def test_free_addresses_below_a_nodes_address_are_counted(
    address: str, used: list[str], count: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    subnets = [{"Subnet": "fc00:f853::/64"}, {"Subnet": "172.18.0.0/16", "Gateway": "172.18.0.1"}]
    containers = {host: {"IPv4Address": f"{host}/16"} for host in used}
    facts = {"IPAM": {"Config": subnets}, "Containers": containers}
    monkeypatch.setattr(kind_nodes, "_inspect", lambda kind, name: facts)
    assert free_below("kind", address) == count


def test_the_scripts_for_nodes_are_posix_shell() -> None:
    subprocess.run(["sh", "-n", NODE], check=True)
    assert script("hog_end") in script("heal", "hog_end").replace("\n  ", "\n")
