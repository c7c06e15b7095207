"""Runs Argo CD's controller, its repository server and Redis, as process 1 of a network and PID namespace.

The controller's metrics listen on every address, and no option changes that. This namespace has only a loopback
interface, and reaches the API server through the Unix socket of `kubectl proxy`.

Arguments: the folder with the programs, that socket, and Argo CD's namespace. The logs go to the working directory.
"""

from __future__ import annotations

import fcntl
import os
import socket
import struct
import subprocess
import sys
import threading
import time
from contextlib import suppress
from pathlib import Path

HOST, API_PORT, REDIS_PORT, REPOSITORY_PORT = "127.0.0.1", 8001, 6379, 8081
SIOCSIFFLAGS, IFF_UP = 0x8914, 1


def _copy(source: socket.socket, target: socket.socket) -> None:
    with suppress(OSError):
        while data := source.recv(1 << 16):
            target.sendall(data)
    with suppress(OSError):
        target.shutdown(socket.SHUT_RDWR)


def _relay(listener: socket.socket, path: str) -> None:
    while True:
        client, api = listener.accept()[0], socket.socket(socket.AF_UNIX)
        api.connect(path)
        for ends in ((client, api), (api, client)):
            threading.Thread(target=_copy, args=ends, daemon=True).start()


def _start(name: str, command: list[str], port: int = 0) -> subprocess.Popen[bytes]:
    """Start a program, and wait until it listens on `port` or has exited."""
    with Path(f"{name}.log").open("w") as log:
        environment = os.environ | {"ARGOCD_BINARY_NAME": name}
        process = subprocess.Popen(command, env=environment, stdout=log, stderr=log)
    while port and process.poll() is None:
        with suppress(OSError), socket.create_connection((HOST, port)):
            break
        time.sleep(0.1)
    return process


def main(programs: str, api_socket: str, namespace: str) -> None:
    """Run until one of the programs exits. The kernel then ends the others."""
    with socket.socket() as any_socket:
        fcntl.ioctl(any_socket, SIOCSIFFLAGS, struct.pack("16sH22x", b"lo", IFF_UP))
    listener = socket.create_server((HOST, API_PORT))
    threading.Thread(target=_relay, args=(listener, api_socket), daemon=True).start()
    argo = [f"{programs}/argocd", f"--redis={HOST}:{REDIS_PORT}", "--logformat=text"]
    controller = [f"--namespace={namespace}", f"--repo-server={HOST}:{REPOSITORY_PORT}"]
    running = [
        _start("redis", [f"{programs}/redis-server", "--bind", HOST, "--save", ""], REDIS_PORT),
        _start("argocd-repo-server", [*argo, f"--port={REPOSITORY_PORT}"], REPOSITORY_PORT),
        _start("argocd-application-controller", [*argo, *controller]),
    ]
    while all(process.poll() is None for process in running):
        time.sleep(0.5)


if __name__ == "__main__":
    main(*sys.argv[1:])
