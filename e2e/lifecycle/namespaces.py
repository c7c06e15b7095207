"""Run functions in forked processes with Linux namespaces of their own. A fork saves starting Python for each pod."""

from __future__ import annotations

import ctypes
import gc
import os
import subprocess
import tempfile
import threading
import traceback
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import IO, NamedTuple

POSTGRES = 999
"""The user and group of the image."""
GATEWAY = "10.0.0.1"
"""The bridge's address, at which the bucket and the poolers' stand-in listen."""
MS_BIND, PR_SET_DUMPABLE = 0x1000, 4
_libc = ctypes.CDLL(None, use_errno=True)
_forking = threading.Lock()


class Done(NamedTuple):
    """The result of a command."""

    code: int
    stdout: str
    stderr: str

    @property
    def error(self) -> str:
        """The last lines of a failed command's output, or "" if it has succeeded."""
        lines = (self.stderr.strip() or self.stdout.strip()).splitlines()[-4:]
        return f"exit code {self.code}: {' | '.join(lines)}" if self.code else ""


def mount(source: Path | str, target: Path | str, kind: str = "", options: str = "") -> None:
    """Mount a file system of this kind or, without a kind, bind `source` to `target`. Raises OSError."""
    paths = os.fsencode(source), os.fsencode(target)
    if _libc.mount(*paths, kind.encode(), ctypes.c_ulong(0 if kind else MS_BIND), options.encode()):
        raise OSError(ctypes.get_errno(), f"cannot mount {source} on {target}")


def drop_privileges() -> None:
    """Become the user postgres."""
    os.setgroups([])
    os.setgid(POSTGRES)
    os.setuid(POSTGRES)
    # After setuid, the process's own files in /proc would belong to root.
    _libc.prctl(PR_SET_DUMPABLE, 1, 0, 0, 0)


def fork(main: Callable[[], int | None], *stdio: IO[bytes]) -> int:
    """Run `main` in a child with these standard streams, and return its pid."""
    global _forking
    with _forking:
        if pid := os.fork():
            return pid
    code = 70
    try:
        _forking = threading.Lock()
        gc.freeze()
        for number, stream in enumerate(stdio):
            os.dup2(stream.fileno(), number)
        code = main() or 0
    except BaseException:  # noqa: BLE001 - the child must never return into its parent's code
        traceback.print_exc()
    finally:
        os._exit(code)


def wait(pid: int) -> int:
    """Wait for a child, and return its exit code."""
    return os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])


def capture(main: Callable[[], int | None], typed: str = "") -> Done:
    """Run `main` in a child with `typed` as its input, and wait for it."""
    with tempfile.TemporaryFile() as stdin, tempfile.TemporaryFile() as out, tempfile.TemporaryFile() as err:
        os.pwrite(stdin.fileno(), typed.encode(), 0)
        code = wait(fork(main, stdin, out, err))
        return Done(
            code, *(os.pread(one.fileno(), 1 << 24, 0).decode(errors="replace") for one in (out, err))
        )


@contextmanager
def _unshared(flag: int, name: str) -> Iterator[None]:
    with open(f"/proc/self/ns/{name}") as own:
        os.unshare(flag)
        try:
            yield
        finally:
            os.setns(own, flag)


def fork_init(main: Callable[[], int | None], *stdio: IO[bytes]) -> int:
    """Run `main` as PID 1 of new PID, mount and IPC namespaces. When it exits, the kernel kills all else in them."""

    def init() -> int | None:
        os.unshare(os.CLONE_NEWNS | os.CLONE_NEWIPC)
        mount("proc", "/proc", "proc")
        mount("tmpfs", "/tmp", "tmpfs")
        mount("tmpfs", "/dev/shm", "tmpfs")
        return main()

    with _unshared(os.CLONE_NEWPID, "pid"):
        return fork(init, *stdio)


def run_beside(init: int, main: Callable[[], int | None]) -> int:
    """Run `main` in the namespaces of the process `init`, as `kubectl exec` does. Call this in a child."""
    os.setns(os.pidfd_open(init), os.CLONE_NEWPID | os.CLONE_NEWNS | os.CLONE_NEWIPC | os.CLONE_NEWNET)
    return wait(fork(main))


def signal_all(init: int, number: int) -> None:
    """Send a signal to every process in the PID namespace of `init`."""
    namespace, reached = os.readlink(f"/proc/{init}/ns/pid"), set[str]()
    # A process may fork before the signal reaches it.
    while found := [
        pid for pid in os.listdir("/proc") if pid not in reached and _pid_namespace(pid) == namespace
    ]:
        reached.update(found)
        for pid in found:
            with suppress(ProcessLookupError):
                os.kill(int(pid), number)


def _pid_namespace(pid: str) -> str:
    try:
        return os.readlink(f"/proc/{pid}/ns/pid")
    except OSError:
        return ""


def _ip(*commands: str) -> None:
    subprocess.run(["ip", "-batch", "-"], input="\n".join(commands), text=True, check=True)


def create_bridge() -> None:
    """Move this process into a new network namespace that has only a bridge."""
    os.unshare(os.CLONE_NEWNET)
    bridge = "link add br0 type bridge", f"addr add {GATEWAY}/16 dev br0", "link set br0 up"
    # Without a fixed MAC address, a bridge changes it when a port is added.
    _ip("link set lo up", *bridge, "link set br0 address 02:00:00:00:00:01")


def create_host(address: str) -> int:
    """Return a descriptor of a new network namespace with this address on the bridge. Call this as PID 1."""
    port = f"v{address}"
    bridge = os.open("/proc/self/ns/net", os.O_RDONLY)
    with _unshared(os.CLONE_NEWNET, "net"):
        namespace = os.open("/proc/self/ns/net", os.O_RDONLY)
        link = f"link add eth0 type veth peer name {port} netns /proc/1/fd/{bridge}"
        _ip("link set lo up", link, f"addr add {address}/16 dev eth0", "link set eth0 up")
    os.close(bridge)
    _ip(f"link set {port} master br0 up")
    return namespace
