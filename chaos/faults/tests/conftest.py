"""Stand-ins for nodes: a local shell, which runs in its own network namespace for tests that drop packets."""

import os
import shutil
import subprocess
from collections.abc import Iterator, Sequence

import pytest

from kube_flask.chaos.faults.control import RUN_S, FaultError

NEEDED = ("unshare", "nsenter", "iptables", "ip6tables", "ip", "pgrep")
as_root = pytest.mark.skipif(
    os.getuid() != 0 or not all(map(shutil.which, NEEDED)), reason=f"needs root and {', '.join(NEEDED)}"
)


class LocalShell:
    """Runs node commands on this machine, each prefixed with `entered`."""

    def __init__(self, *entered: str) -> None:
        self._entered = entered

    def run(self, node: str, argv: Sequence[str], timeout_s: float = RUN_S) -> str:
        done = subprocess.run(
            [*self._entered, *argv], capture_output=True, text=True, timeout=timeout_s, check=False
        )
        if done.returncode:
            raise FaultError(done.stderr)
        return done.stdout


def sh(script: str, *args: str, shell: LocalShell | None = None) -> list[str]:
    return (shell or LocalShell()).run("here", ["sh", "-c", script, "sh", *args]).splitlines()


@pytest.fixture
def network() -> Iterator[LocalShell]:
    """A shell in its own network namespace, which has only a loopback interface."""
    ready = "ip link set lo up && echo up && exec sleep 60"
    with subprocess.Popen(
        ["unshare", "--net", "sh", "-c", ready], stdout=subprocess.PIPE, text=True
    ) as holder:
        assert holder.stdout
        assert holder.stdout.readline() == "up\n"
        yield LocalShell("nsenter", f"--net=/proc/{holder.pid}/ns/net")
        holder.kill()
