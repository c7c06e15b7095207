"""Serves a Git repository read-only over HTTP on the loopback address, together with the files of a folder."""

from __future__ import annotations

import subprocess
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

__all__ = ["REPOSITORY", "git_server"]

REPOSITORY = "origin.git"
SERVICE = "git-upload-pack"


class _Handler(SimpleHTTPRequestHandler):
    """Speaks Git's smart protocol, which Flux requires."""

    def do_GET(self) -> None:
        if self.path == f"/{REPOSITORY}/info/refs?service={SERVICE}":
            header = f"001e# service={SERVICE}\n0000".encode()
            self._answer("advertisement", header + self._upload_pack(b"", "--advertise-refs"))
        else:
            super().do_GET()

    def do_POST(self) -> None:
        self._answer("result", self._upload_pack(self.rfile.read(int(self.headers["Content-Length"]))))

    def _upload_pack(self, request: bytes, *options: str) -> bytes:
        command = "git", "upload-pack", "--stateless-rpc", *options, REPOSITORY
        return subprocess.check_output(command, cwd=self.directory, input=request)

    def _answer(self, kind: str, body: bytes) -> None:
        self.send_response(200)
        self.send_header("Content-Type", f"application/x-{SERVICE}-{kind}")
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: Any) -> None:
        """Log nothing, because Flux polls."""


@contextmanager
def git_server(folder: Path) -> Iterator[str]:
    """Create the bare repository `REPOSITORY` in the folder, and yield the folder's URL."""
    subprocess.run(["git", "init", "-q", "--bare", "--initial-branch=main", folder / REPOSITORY], check=True)
    with ThreadingHTTPServer(("127.0.0.1", 0), partial(_Handler, directory=str(folder))) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()
