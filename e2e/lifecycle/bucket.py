"""The project's S3 server, with conditions that the test controls and a log of who wrote what."""

from __future__ import annotations

import json
import os
import re
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from typing import IO, NamedTuple
from urllib.parse import unquote

from e2e.lifecycle.certificates import server_context
from e2e.lifecycle.clock import publish
from e2e.lifecycle.namespaces import GATEWAY
from ha.backup.pgbackrest import store_keys
from ha.backup.s3.s3_server import Entry, Folder, S3Error, Server
from ha.backup.s3.signature import Keys

ROOT = Path("/sequence")
"""The folder of the running sequence. Each sequence mounts a tmpfs of its own there."""
STORE, CONDITIONS = ROOT / "state/store", ROOT / "conditions.json"
WRITES, REQUESTS = ROOT / "logs/bucket.log", ROOT / "logs/requests.log"
HOST, PORT, BUCKET, PASSPHRASE = "backup.repository.svc.cluster.local", 8432, "backup", "passphrase"
REPOSITORY = STORE / BUCKET / "kube-flask"
HISTORY_S = 1.0
"""How long the upload of a timeline's history takes. A real bucket's latency gives a new primary time to err."""
FULL_FOLDER = "full-folder"
"""An empty file of this name in a folder of the archive is listed as 256 segments, and is deleted with any of them."""
_client = threading.local()


class Conditions(NamedTuple):
    """How the bucket behaves. A pattern is matched against `ADDRESS METHOD PATH`, and an empty one matches nothing.

    refused: these requests get 403. held: these wait until the pattern changes. listing_s: the latency of a listing.
    """

    refused: str = ""
    held: str = ""
    listing_s: float = 0.0
    secret: str = store_keys(PASSPHRASE).secret


class Write(NamedTuple):
    """A change of the bucket. verb: `create`, `replace` or `delete`. path: relative to the backup repository."""

    address: str
    verb: str
    path: str


def conditions() -> Conditions:
    """Return the present conditions."""
    return Conditions(*json.loads(CONDITIONS.read_text())) if CONDITIONS.exists() else Conditions()


def change(**values: str | float) -> None:
    """Change some of the conditions."""
    publish(CONDITIONS, json.dumps(conditions()._replace(**values)))


def keys() -> Keys:
    """Return the only keys that the bucket accepts now."""
    return Keys(store_keys(PASSPHRASE).name, conditions().secret)


def requests() -> list[str]:
    """Return `ADDRESS METHOD PATH` of each request with valid keys since the sequence began, answered or not."""
    return REQUESTS.read_text().split("\n")[:-1] if REQUESTS.exists() else []


def writes() -> list[Write]:
    """Return the changes since the sequence began."""
    lines = WRITES.read_text().split("\n")[:-1] if WRITES.exists() else []
    return [Write(*line.split(" ", 2)) for line in lines]


class _LoggedFolder(Folder):
    def keep(self, file: IO[bytes], path: Path) -> None:
        self._log("replace" if path.exists() else "create", path)
        # The kernel's clock is not the moved one.
        file.flush()
        os.utime(file.name, (now := time.time(), now))
        super().keep(file, path)

    def entries(self, bucket: str, prefix: str, after: str = "", *, deep: bool) -> Iterator[Entry]:
        for entry in super().entries(bucket, prefix, after, deep=deep):
            folder, _, name = entry.key.rpartition("/")
            if name == FULL_FOLDER:
                names = (f"{folder}/{folder[-16:]}{number:08X}-{'0' * 40}.zst" for number in range(256))
                yield from (Entry(key, 1 << 20, entry.at) for key in names if key > after)
            else:
                yield entry

    def delete(self, path: Path) -> None:
        if path.with_name(FULL_FOLDER).exists():
            path = path.with_name(FULL_FOLDER)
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
    context = server_context(ROOT, HOST)
    listening = Server(PORT, _LoggedFolder(STORE), keys(), lambda: context, GATEWAY)

    class Handler(listening.RequestHandlerClass):
        keys = property(lambda self: keys())

        def _do(self) -> None:
            _client.address = self.client_address[0]
            request = f"{_client.address} {self.command} {unquote(self.path)}"
            with REQUESTS.open("a") as log:
                log.write(f"{request}\n")
            while (now := conditions()).held and re.search(now.held, request):
                time.sleep(0.1)
            if now.refused and re.search(now.refused, request):
                raise S3Error(403, "AccessDenied")
            if "list-type=" in self.path:
                time.sleep(now.listing_s)
            if self.command == "PUT" and self.path.endswith(".history"):
                time.sleep(HISTORY_S)
            super()._do()

    listening.RequestHandlerClass = Handler
    return listening
