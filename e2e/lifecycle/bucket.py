"""The project's S3 server, with outages that the test controls and a log of who wrote what."""

from __future__ import annotations

import json
import re
import ssl
import threading
import time
from pathlib import Path
from typing import IO, NamedTuple
from urllib.parse import unquote

from e2e.lifecycle.namespaces import GATEWAY
from ha.backup.pgbackrest import store_keys
from ha.backup.s3_server import Folder, S3Error, Server
from ha.base.atomic_file import put
from ha.net.certificate_reload import ensure

ROOT = Path("/sequence")
"""The folder of the running sequence. Each sequence mounts a tmpfs of its own there."""
STORE, OUTAGE, WRITES = ROOT / "state/store", ROOT / "outage.json", ROOT / "logs/bucket.log"
HOST, PORT, BUCKET, PASSPHRASE = "backup.repository.svc.cluster.local", 8432, "backup", "passphrase"
REPOSITORY = STORE / BUCKET / "kube-flask"
HISTORY_S = 1.0
"""How long the upload of a timeline's history takes. A real bucket's latency gives a new primary time to err."""
_client = threading.local()


class Write(NamedTuple):
    """A change of the bucket. verb: `create`, `replace` or `delete`. path: relative to the backup repository."""

    address: str
    verb: str
    path: str


def refuse(pattern: str) -> None:
    """Answer 403 to the requests whose `ADDRESS METHOD PATH` matches. An empty pattern ends the outage."""
    put(OUTAGE, json.dumps(pattern))
    OUTAGE.chmod(0o644)


def writes() -> list[Write]:
    """Return the changes since the sequence began."""
    lines = WRITES.read_text().split("\n")[:-1] if WRITES.exists() else []
    return [Write(*line.split(" ", 2)) for line in lines]


class _LoggedFolder(Folder):
    def keep(self, file: IO[bytes], path: Path) -> None:
        self._log("replace" if path.exists() else "create", path)
        super().keep(file, path)

    def delete(self, path: Path) -> None:
        if path.exists():
            self._log("delete", path)
        super().delete(path)

    def _log(self, verb: str, path: Path) -> None:
        if path.is_relative_to(REPOSITORY):
            with WRITES.open("a") as log:
                log.write(f"{_client.address} {verb} {path.relative_to(REPOSITORY)}\n")

    def join(self, upload: str, numbers: list[str], path: Path) -> None:
        """Join the parts, which the server does in another thread than the request's."""
        _client.address = (self.part(upload, "0").parent / "address").read_text()
        super().join(upload, numbers, path)

    def begin(self) -> str:
        upload = super().begin()
        (self.part(upload, "0").parent / "address").write_text(_client.address)
        return upload


def server() -> Server:
    """Return the listening server."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*ensure(ROOT, HOST))
    listening = Server(PORT, _LoggedFolder(STORE), store_keys(PASSPHRASE), lambda: context, GATEWAY)

    class Handler(listening.RequestHandlerClass):
        def _do(self) -> None:
            _client.address, pattern = self.client_address[0], json.loads(OUTAGE.read_text())
            if pattern and re.search(pattern, f"{_client.address} {self.command} {unquote(self.path)}"):
                raise S3Error(403, "AccessDenied")
            if self.command == "PUT" and self.path.endswith(".history"):
                time.sleep(HISTORY_S)
            super()._do()

    listening.RequestHandlerClass = Handler
    return listening
