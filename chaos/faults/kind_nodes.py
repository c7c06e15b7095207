"""Controls kind's nodes, which are docker containers: kill, pause, start and run commands through the docker CLI.

The runner is the process that runs the experiment.
"""

# ruff: noqa: D102  The Nodes protocol documents the methods of DockerNodes.

from __future__ import annotations

import ipaddress
import json
import re
import select
import shlex
import subprocess
import threading
import time
import uuid
from collections import deque
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from itertools import takewhile
from typing import Any

from kube_flask.chaos.faults.control import RECREATE_HINT, RUN_S, FaultError

DOCKER_TIMEOUT_S = 60.0
HIGH_PRIORITY = ("nice", "--adjustment=-20")
"""Highest priority, so that a fault starts and stops on time even when the CPUs are overloaded."""
KUBELET_FLAGS = "/var/lib/kubelet/kubeadm-flags.env"
NO_DOCKER = "docker cannot be run ({}); install it, or fix PATH."
PLACEHOLDER_S = 60
PLACEHOLDERS_MAX = 32
SHELL_CHECK_S = 2.0
"""Timeout for checking that an idle shell still works. Its node may have been killed or paused."""
CHUNK = 65536


class Shell:
    """A persistent shell that runs one command at a time."""

    def __init__(self, enter: Sequence[str]) -> None:
        pipe = subprocess.PIPE
        self._child = subprocess.Popen(enter, stdin=pipe, stdout=pipe, stderr=subprocess.STDOUT, bufsize=0)

    def run(self, argv: Sequence[str], timeout_s: float) -> tuple[str, str, int]:
        """Run a command and return its stdout, stderr and exit code.

        Raises TimeoutError, or EOFError with the shell's last output if it exited. The shell is closed in both cases.
        """
        mark = uuid.uuid4().hex
        # The shell buffers stderr until the command exits, so that it does not interleave with stdout. Docker's own
        # warnings come before the first mark.
        line = (
            f"printf %s: {mark}; exec 3>&1; error=$({shlex.join(argv)} < /dev/null 2>&1 >&3 3>&-); "
            f"printf '\\n%s%d %s%s\\n' {mark} $? \"$error\" {mark}\n"
        )
        assert self._child.stdin
        try:
            with suppress(BrokenPipeError):  # the shell exited, but its last output can still be read
                self._child.stdin.write(line.encode())
            _, stdout, end, _ = self._read(mark, timeout_s).split(mark)
        except BaseException:
            self.close()
            raise
        code, _, error = end.partition(" ")
        return stdout[1:-1], error, int(code)

    def _read(self, mark: str, timeout_s: float) -> str:
        deadline, read = time.monotonic() + timeout_s, b""
        assert self._child.stdout
        # select() cannot handle file descriptors of 1024 and above.
        poller = select.poll()
        poller.register(self._child.stdout, select.POLLIN)
        while not read.endswith(f"{mark}\n".encode()):
            if not poller.poll(max(0.0, deadline - time.monotonic()) * 1000):
                raise TimeoutError
            chunk = self._child.stdout.read(CHUNK)
            if not chunk:
                raise EOFError(" ".join(read.decode(errors="replace").replace(f"{mark}:", "").split()))
            read += chunk
        return read.decode(errors="replace")

    def close(self) -> None:
        """Kill the `docker exec` process, which closes the shell."""
        with self._child:
            self._child.kill()


class DockerNodes:
    """The nodes of one kind cluster. Shells on the nodes stay open and are reused for as long as they respond.

    A fault must happen at the time that the history records, and a new `docker exec` can take seconds while a pod is
    being torn down.
    """

    def __init__(self, cluster: str) -> None:
        self._cluster = cluster
        self._starting = threading.Lock()
        self._idle: dict[str, deque[Shell]] = {}

    def __enter__(self) -> DockerNodes:
        return self

    def __exit__(self, *_: object) -> None:
        for shells in self._idle.values():
            while shells:
                shells.pop().close()

    def run(self, node: str, argv: Sequence[str], timeout_s: float = RUN_S) -> str:
        what = f"`{_short(argv)}` on {node}"
        idle = self._idle.setdefault(node, deque())
        try:
            shell = _take_working_shell(idle) or Shell(
                ["docker", "exec", "--interactive", node, *HIGH_PRIORITY, "sh"]
            )
            stdout, stderr, code = shell.run(argv, timeout_s)
        except TimeoutError as error:
            raise FaultError(f"{what} did not finish within {timeout_s:g} s.") from error
        except EOFError as error:
            raise FaultError(f"{what} could not be run: {str(error) or 'the shell exited'}") from error
        except OSError as error:
            raise FaultError(NO_DOCKER.format(error)) from error
        idle.append(shell)
        if code:
            why = " ".join(stderr.split())[-300:]
            raise FaultError(f"{what} failed: {why or f'exit code {code}'}")
        return stdout

    def states(self) -> Mapping[str, str]:
        label = f"label=io.x-k8s.kind.cluster={self._cluster}"
        listed = _docker("ps", "--all", "--filter", label, "--format", "{{.Names}} {{.State}}")
        if not listed:
            raise FaultError(f"There is no kind cluster {self._cluster} here; run `kube-flask up`.")
        return dict(line.split() for line in listed.splitlines())

    def kill(self, node: str) -> None:
        _docker("kill", node)

    def pause(self, node: str) -> None:
        _docker("pause", node)

    def unpause(self, node: str) -> None:
        _docker("unpause", node)

    def start(self, node: str) -> None:
        """Start the node's container with the address that its kubelet and the routes expect.

        Docker assigns the lowest free address, so nodes that were down at the same time could swap addresses.
        """
        with self._starting, ExitStack() as stack:
            wanted = self._kubelet_address(node)
            facts = _inspect("container", node)
            [network] = facts["NetworkSettings"]["Networks"]
            for _ in range(free_below(network, wanted)):
                stack.enter_context(_placeholder(network, facts["Image"]))
            _docker("start", node)
            got = _inspect("container", node)["NetworkSettings"]["Networks"][network]["IPAddress"]
        if got != wanted:
            raise FaultError(
                f"{node} was started with the address {got} instead of {wanted}, so the cluster cannot work; "
                f"{RECREATE_HINT}."
            )

    def _kubelet_address(self, node: str) -> str:
        # `docker cp` writes an uncompressed tar archive, so the file's text can be searched directly.
        match = re.search(r'--node-ip=([^\s"]+)', _docker("cp", f"{node}:{KUBELET_FLAGS}", "-"))
        if not match:
            raise FaultError(f"{KUBELET_FLAGS} of {node} has no --node-ip; {RECREATE_HINT}.")
        return match[1]


def _take_working_shell(idle: deque[Shell]) -> Shell | None:
    """Take an idle shell that still responds. Testing it first avoids retries, so no command ever runs twice."""
    while idle:
        shell = idle.pop()
        with suppress(EOFError, TimeoutError):
            shell.run(["true"], SHELL_CHECK_S)
            return shell
    return None


def published_ports(node: str) -> dict[int, int]:
    """Map each TCP port of a node that Docker publishes to its port on this machine. Raises FaultError."""
    ports = _inspect("container", node)["NetworkSettings"]["Ports"] or {}
    return {
        int(port.removesuffix("/tcp")): int(bindings[0]["HostPort"])
        for port, bindings in ports.items()
        if bindings and port.endswith("/tcp")
    }


def free_below(network: str, address: str) -> int:
    """Count the free addresses below `address` in a docker network. Raises FaultError if there are too many."""
    facts = _inspect("network", network)
    config = next(c for c in facts["IPAM"]["Config"] if ":" not in c["Subnet"])
    used = {config["Gateway"], *(c["IPv4Address"].partition("/")[0] for c in facts["Containers"].values())}
    lower = takewhile(lambda host: str(host) != address, ipaddress.ip_network(config["Subnet"]).hosts())
    count = sum(str(host) not in used for host in lower)
    if count > PLACEHOLDERS_MAX:
        raise FaultError(
            f"The docker network {network} has too many free addresses below {address}; {RECREATE_HINT}."
        )
    return count


@contextmanager
def _placeholder(network: str, image: str) -> Iterator[None]:
    """Occupy the network's lowest free address with a container, which exits by itself if the runner is killed."""
    flags = ("--detach", "--rm", f"--network={network}", "--label=kube-flask-chaos", "--entrypoint=sleep")
    container = _docker("run", *flags, image, str(PLACEHOLDER_S)).strip()
    try:
        yield
    finally:
        _docker("rm", "--force", container)


def _inspect(kind: str, name: str) -> Any:
    return json.loads(_docker(kind, "inspect", name))[0]


def _docker(*words: str) -> str:
    try:
        done = subprocess.run(
            ["docker", *words], capture_output=True, errors="replace", timeout=DOCKER_TIMEOUT_S, check=True
        )
    except subprocess.CalledProcessError as error:
        why = " ".join(error.stderr.split())[-300:]
        raise FaultError(
            f"`docker {_short(words)}` failed: {why or f'exit code {error.returncode}'}"
        ) from error
    except subprocess.TimeoutExpired as error:
        raise FaultError(f"`docker {_short(words)}` did not finish within {DOCKER_TIMEOUT_S:g} s.") from error
    except OSError as error:
        raise FaultError(NO_DOCKER.format(error)) from error
    return done.stdout


def _short(words: Sequence[str]) -> str:
    return " ".join(" ".join(words).split())[:80]
