"""A node starts and ends its cut without further commands. The node is a network namespace with real iptables."""

from __future__ import annotations

import subprocess
import time
from collections.abc import Sequence
from functools import partial
from pathlib import Path

import pytest

from chaos.clients.tests.driving import eventually
from chaos.faults.tests.conftest import LocalShell, as_root, network  # noqa: F401  The fixture.
from chaos.faults.tests.test_network import received
from kube_flask.chaos.faults.control import RUN_S, RUNNING, Control, FaultError
from kube_flask.chaos.faults.network import DROP_INCOMING, NodeRules, Rule
from kube_flask.chaos.targets.gke.nodes import KINDS
from kube_flask.chaos.targets.gke.timed_cut import TimedCut

SYSTEMD_RUN = """#!/bin/sh
while [ "$1" != /bin/sh ]; do case $1 in --on-active=*) after=${1#*=} ;; --unit=*) unit=${1#*=} ;; esac; shift; done
setsid sh -c 'sleep "$0"; exec "$@"' "$after" "$@" > /dev/null 2>&1 < /dev/null &
echo $! > "${0%/*}/$unit.service"
"""
SYSTEMCTL = """#!/bin/sh
for unit; do [ ! -e "${0%/*}/$unit" ] || kill -s KILL -- "-$(cat "${0%/*}/$unit")"; done
"""
pytestmark = [as_root, pytest.mark.full]


class Node:
    """Counts the commands, and has a systemd-run that needs no systemd."""

    def __init__(self, shell: LocalShell, folder: Path) -> None:
        self.shell, self._folder, self.commands = shell, folder, 0
        for name, text in (("systemd-run", SYSTEMD_RUN), ("systemctl", SYSTEMCTL)):
            (folder / name).write_text(text)
            (folder / name).chmod(0o755)

    def run(self, node: str, argv: Sequence[str], timeout_s: float = RUN_S) -> str:
        self.commands += 1
        return self.shell.run(node, ["sh", "-c", f'PATH={self._folder}:$PATH exec "$@"', "sh", *argv])

    def states(self) -> dict[str, str]:
        return {"n": RUNNING}

    def is_cut(self) -> bool:
        return not received(self.shell, "127.0.0.2")


@pytest.fixture
def node(network: LocalShell, tmp_path: Path) -> Node:  # noqa: F811
    return Node(network, tmp_path)


def cut_of(node: Node, rules: Sequence[Rule] = DROP_INCOMING) -> TimedCut:
    control = Control(None, node)  # type: ignore[arg-type]
    return TimedCut(control, "node-cut", "n", lambda *_: [NodeRules("n", rules, ipv6=True, device="lo")])


def test_one_command_starts_and_ends_the_cut(node: Node) -> None:
    cut = cut_of(node)
    cut.end_after(4)
    at = cut.inject()
    eventually(node.is_cut)
    eventually(lambda: not node.is_cut())
    assert (node.commands, time.monotonic() - at >= 4) == (1, True)
    cut.heal()


@pytest.mark.parametrize("hold_s", [0, 20], ids=["unknown duration", "interrupted"])
def test_a_heal_ends_a_cut_that_no_timer_has_ended(node: Node, hold_s: float) -> None:
    cut = cut_of(node)
    cut.end_after(hold_s)
    cut.inject()
    eventually(node.is_cut)
    cut.heal()
    assert not node.is_cut()
    # A script that still ran would change the chains at the same time as a heal.
    eventually(lambda: subprocess.run(["pgrep", "--full", cut._chain]).returncode == 1)


def test_a_cut_that_the_node_could_not_make_is_an_error(node: Node) -> None:
    cut = cut_of(node, [Rule(True, "--no-such-option")])
    cut.end_after(1)
    cut.inject()
    with pytest.raises(FaultError, match="n was never cut off"):
        cut.heal()


def test_only_cuts_of_a_whole_node_are_timed() -> None:
    timed = {
        name for name, kind in KINDS.items() if isinstance(kind.make, partial) and kind.make.func is TimedCut
    }
    assert timed == {"node-cut", "node-deaf", "node-mute"}
