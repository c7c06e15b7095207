"""The built-in S3 server, used as pgBackRest uses it: with signed requests over TLS."""

from __future__ import annotations

import errno
import hashlib
import http.client
import os
import re
import ssl
import threading
import time
from collections.abc import Iterator
from contextlib import closing
from datetime import UTC, datetime, timedelta
from urllib.parse import quote

import pytest

from ha.backup.failure import STORE_FULL
from ha.backup.s3 import s3_server
from ha.backup.s3.s3_server import Folder, Server
from ha.backup.s3.signature import Keys, is_signed, signature
from ha.tests.certificates import install

KEYS = Keys("kube-flask", "hidden")
EXAMPLE = Keys("AKIAIOSFODNN7EXAMPLE", "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY")
"""The keys from Amazon's examples of signed requests."""


class Client:
    """One connection to the server."""

    def __init__(self, port: int, keys: Keys = KEYS) -> None:
        # The default context loads the system's CAs, which takes longer than most tests here.
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        self.keys = keys
        self.connection = http.client.HTTPSConnection("127.0.0.1", port, context=context, timeout=10)

    def ask(
        self,
        method: str,
        path: str,
        body: bytes = b"",
        query: str = "",
        claim: bytes | None = None,
        **more: str,
    ) -> tuple[int, bytes]:
        target = quote(path) + (f"?{query}" if query else "")
        now = datetime.now(UTC)
        headers = {
            "host": "store",
            "x-amz-date": f"{now:%Y%m%dT%H%M%SZ}",
            "x-amz-content-sha256": hashlib.sha256(body if claim is None else claim).hexdigest(),
        }
        scope = f"{now:%Y%m%d}/us-east-1/s3/aws4_request"
        signed = signature(self.keys, method, target, headers, scope)
        names = ";".join(sorted(headers))
        credential = (
            f"AWS4-HMAC-SHA256 Credential={self.keys.name}/{scope},SignedHeaders={names},Signature={signed}"
        )
        self.connection.request(method, target, body, {**headers, **more, "authorization": credential})
        answer = self.connection.getresponse()
        return answer.status, answer.read()

    def close(self) -> None:
        self.connection.close()


@pytest.fixture(scope="module")
def folder(tmp_path_factory: pytest.TempPathFactory) -> Folder:
    return Folder(tmp_path_factory.mktemp("data"))


@pytest.fixture(scope="module")
def port(tmp_path_factory: pytest.TempPathFactory, folder: Folder) -> Iterator[int]:
    root = tmp_path_factory.mktemp("store")
    (root / "run").mkdir()
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*install(root / "run", "store"))
    server = Server(0, folder, KEYS, lambda: context, host="127.0.0.1")
    threading.Thread(target=server.serve_forever, daemon=True).start()
    yield server.server_port
    server.shutdown()
    server.server_close()


@pytest.fixture
def client(port: int) -> Iterator[Client]:
    with closing(Client(port)) as client:
        yield client


def test_an_object_can_be_read_whole_and_in_ranges(client: Client) -> None:
    data = bytes(range(256)) * 9000
    assert client.ask("PUT", "/backup/a b/ü.zst", data)[0] == 200
    assert client.ask("GET", "/backup/a b/ü.zst") == (200, data)
    assert client.ask("GET", "/backup/a b/ü.zst", Range="bytes=10-19") == (206, data[10:20])
    assert client.ask("GET", "/backup/a b/ü.zst", Range="bytes=2303990-") == (206, data[-10:])
    assert client.ask("HEAD", "/backup/a b/ü.zst") == (200, b"")
    assert client.ask("PUT", "/backup/empty") == (200, b"")
    assert client.ask("GET", "/backup/empty") == (200, b"")


def test_a_missing_object_gets_404(client: Client) -> None:
    for path in ("/backup/none", "/backup", "/backup/a%00b"):
        status = client.ask("HEAD", path)[0]
        assert status in (400, 404)


def test_a_list_shows_one_level_or_all(client: Client) -> None:
    for name in ("archive/a/1", "archive/a/2", "archive/b/1", "archive/c"):
        client.ask("PUT", f"/lists/{name}", b"x")
    flat = client.ask("GET", "/lists/", query="delimiter=%2F&list-type=2&prefix=archive%2F")[1].decode()
    assert flat.count("<CommonPrefixes>") == 2
    assert "<Key>archive/c</Key>" in flat
    begun = client.ask("GET", "/lists/", query="delimiter=%2F&list-type=2&prefix=archive%2Fa%2F2")[1].decode()
    assert begun.count("<Key>") == 1
    assert client.ask("GET", "/lists/", query="list-type=2&prefix=archive%2F")[1].count(b"<Key>") == 4
    assert client.ask("GET", "/lists/", query="list-type=2&prefix=none%2F")[1].count(b"<Key>") == 0


@pytest.mark.parametrize(
    ("delimiter", "expected"),
    [("", ["a.b", "a/1", "a/2", "a/c/1", "a0", "b/1"]), ("delimiter=%2F&", ["a.b", "a/", "a0", "b/"])],
)
def test_a_list_has_pages(client, monkeypatch, delimiter, expected):
    monkeypatch.setattr(s3_server, "PAGE", 1)
    for name in ("b/1", "a0", "a/c/1", "a/2", "a/1", "a.b"):
        client.ask("PUT", f"/pages/{name}", b"x")
    found, token = [], ""
    for _ in expected:
        page = client.ask("GET", "/pages/", query=f"continuation-token={token}&{delimiter}list-type=2")[
            1
        ].decode()
        found += re.findall(r"<(?:Key|Prefix)>(.*?)<", page)
        token = page.partition("<NextContinuationToken>")[2].partition("<")[0]
    assert (found, token) == (expected, "")
    assert client.ask("GET", "/pages/", query="continuation-token=other&list-type=2")[0] == 400


def test_a_deleted_object_leaves_no_empty_folder(client: Client) -> None:
    for name in ("x/y/1", "x/y/2", "x/3"):
        client.ask("PUT", f"/gone/{name}", b"x")
    order = b"<Delete><Quiet>true</Quiet><Object><Key>x/y/1</Key></Object><Object><Key>x/y/2</Key></Object></Delete>"
    assert client.ask("POST", "/gone/", order, query="delete=")[0] == 200
    listed = client.ask("GET", "/gone/", query="delimiter=%2F&list-type=2&prefix=x%2F")[1].decode()
    assert ("<CommonPrefixes>" in listed, listed.count("<Key>")) == (False, 1)
    assert client.ask("DELETE", "/gone/x/3")[0] == 204
    assert client.ask("DELETE", "/gone/x/3")[0] == 204


def test_a_multipart_upload_becomes_one_object(client: Client) -> None:
    begun = client.ask("POST", "/backup/large", query="uploads=")[1].decode()
    upload = begun.partition("<UploadId>")[2].partition("<")[0]
    for number, part in ((2, b"world"), (1, b"hello ")):
        assert (
            client.ask("PUT", "/backup/large", part, query=f"partNumber={number}&uploadId={upload}")[0] == 200
        )
    assert client.ask("GET", "/backup/large")[0] == 404
    parts = "".join(f"<Part><PartNumber>{n}</PartNumber><ETag>x</ETag></Part>" for n in (1, 2))
    order = f"<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>".encode()
    assert client.ask("POST", "/backup/large", order, query=f"uploadId={upload}")[0] == 200
    assert client.ask("GET", "/backup/large") == (200, b"hello world")
    assert client.ask("PUT", "/backup/large", b"x", query=f"partNumber=1&uploadId={upload}")[0] == 404


@pytest.mark.parametrize("is_full", [False, True])
def test_the_connection_is_kept_alive_while_a_slow_disk_joins_the_parts(
    client: Client, monkeypatch: pytest.MonkeyPatch, *, is_full: bool
) -> None:
    disk = threading.Event()

    def join(*_: object) -> None:
        disk.wait(30)
        if is_full:
            raise OSError(errno.ENOSPC, "No space left on device")

    def read_after_a_keepalive(response: http.client.HTTPResponse) -> bytes:
        assert read(response, len(s3_server.XML_DECLARATION) + 1).endswith(b"> ")
        disk.set()
        return read(response)

    read = http.client.HTTPResponse.read
    monkeypatch.setattr(s3_server, "KEEPALIVE_S", 0.01)
    monkeypatch.setattr(Folder, "join", join)
    monkeypatch.setattr(http.client.HTTPResponse, "read", read_after_a_keepalive)
    status, body = client.ask("POST", "/backup/slow", b"<CompleteMultipartUpload/>", query="uploadId=any")
    assert (status, b"<ETag>" in body, STORE_FULL.encode() in body) == (200, not is_full, is_full)


def test_a_body_that_was_altered_in_transit_is_refused(client: Client) -> None:
    assert client.ask("PUT", "/backup/torn", b"what came", claim=b"what was sent")[0] == 400
    assert client.ask("GET", "/backup/torn")[0] == 404


def test_a_full_volume_is_reported_at_once(
    client: Client, folder: Folder, monkeypatch: pytest.MonkeyPatch
) -> None:
    """After a 500, pgBackRest would retry for three minutes."""

    def keep(*_: object) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    reported = threading.Event()
    monkeypatch.setattr(Folder, "keep", keep)
    monkeypatch.setattr(folder, "on_full", reported.set)
    status, said = client.ask("PUT", "/backup/segment", b"x" * 3_000_000)
    assert (status, STORE_FULL.encode() in said, reported.is_set()) == (413, True, True)
    monkeypatch.undo()
    assert client.ask("PUT", "/backup/segment", b"x")[0] == 200


def test_requests_without_the_keys_are_refused(port: int) -> None:
    for keys in (Keys("kube-flask", "guessed"), Keys("somebody", "hidden")):
        with closing(Client(port, keys)) as client:
            assert client.ask("GET", "/backup/large")[0] == 403
            assert client.ask("PUT", "/backup/x", b"data")[0] == 403


@pytest.mark.parametrize("path", ["/backup/../x", "/backup/a//b", "/.parts/x", "/backup/./x"])
def test_paths_outside_the_servers_folder_are_refused(client: Client, path: str) -> None:
    assert client.ask("PUT", path, b"x")[0] == 400


def test_signatures_match_amazons_examples() -> None:
    scope, at = "20130524/us-east-1/s3/aws4_request", datetime(2013, 5, 24, tzinfo=UTC)
    headers = {
        "host": "examplebucket.s3.amazonaws.com",
        "range": "bytes=0-9",
        "x-amz-content-sha256": hashlib.sha256().hexdigest(),
        "x-amz-date": "20130524T000000Z",
    }
    given = "f0e8bdb87c964420e857bd35b5d6ed310bd44f0170aba48dd91039c6036bdb41"
    assert signature(EXAMPLE, "GET", "/test.txt", headers, scope) == given
    names = ";".join(headers)
    credential = f"AWS4-HMAC-SHA256 Credential={EXAMPLE.name}/{scope},SignedHeaders={names},Signature={given}"
    asked = {**headers, "authorization": credential}
    assert is_signed(EXAMPLE, "GET", "/test.txt", asked, now=at)
    assert not is_signed(EXAMPLE, "GET", "/test.txt", asked, now=at + timedelta(hours=1))
    assert not is_signed(EXAMPLE, "PUT", "/test.txt", asked, now=at)
    assert not is_signed(EXAMPLE, "GET", "/test.txt", headers, now=at)


@pytest.mark.parametrize("length", ["-1", "abc", "1_0"])
def test_an_invalid_content_length_is_refused_without_reading_the_body(port: int, length: str) -> None:
    with closing(Client(port)) as client:
        client.connection.request("PUT", "/backup/a", headers={"Content-Length": length})
        answer = client.connection.getresponse()
        assert (answer.status, answer.will_close) == (400, True)


def test_only_an_upload_that_was_given_up_loses_its_parts(tmp_path):
    folder = Folder(tmp_path)
    idle, active = (folder.part(folder.begin(), "1") for _ in range(2))
    for part in (idle, active):
        part.touch()
    os.utime(idle.parent, (0, time.time() - s3_server.IDLE_UPLOAD_S - 1))
    folder.drop_idle_uploads()
    assert (idle.exists(), active.exists()) == (False, True)
