"""`ha store`: a minimal S3 server that keeps backups on a volume, so that all kinds of repository work alike.

The primary's agent runs pgBackRest, which can back up from there only to object storage. With pgBackRest's own
repository host, the backup would have to start on that host, which would need access to every instance.

Each object is a file that is complete and on disk before its upload is answered. The server does not encrypt, because
pgBackRest has already done so.

Only the operations that pgBackRest uses exist: https://docs.aws.amazon.com/AmazonS3/latest/API/API_Operations.html
"""

from __future__ import annotations

import contextlib
import errno
import hashlib
import logging
import os
import re
import shutil
import socket
import ssl
import sys
import tempfile
import time
import uuid
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from dataclasses import dataclass
from datetime import UTC, datetime
from email.utils import formatdate
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from io import BufferedIOBase, BytesIO
from itertools import islice
from pathlib import Path
from typing import IO, Any
from urllib.parse import parse_qsl, unquote, urlsplit
from xml.etree import ElementTree
from xml.sax.saxutils import escape

from ha.backup.failure import STORE_FULL
from ha.backup.s3.read_only_access import INFO_FILES, ReadOnlyAccess
from ha.backup.s3.signature import Keys, is_signed
from ha.backup.s3.volume_space import SPACE_OBJECT, described, fits
from ha.base.atomic_file import sync_folder
from ha.postgres.limits.disk_space import DiskSpace, disk_space_of, is_disk_full_error

__all__ = ["Folder", "Server"]

log = logging.getLogger("ha.store")
BLOCK = 1 << 20
MAX_XML = 16 << 20
"""The largest XML body: enough for the parts of an upload, or a thousand names to delete."""
IDLE_S = 120
"""The idle timeout is long, because pgBackRest keeps its connections open while it reads the database."""
KEEPALIVE_S = 5.0
"""The longest time without sending a byte while an upload's parts are joined. pgBackRest gives up after 20 s."""
XML_DECLARATION = '<?xml version="1.0" encoding="UTF-8"?>'
IDLE_UPLOAD_S = 3600.0
"""An upload that gets no part for this long was given up. pgBackRest sends parts of a few megabytes."""
PAGE = 1000
"""The most entries of a listing in one response, as in S3. The deletion of a lineage lists all of its WAL."""
PARTS = ".parts"
"""The folder beside the buckets for uploads in progress. No bucket's name begins with a dot."""
LENGTH = re.compile(r"[0-9]{1,18}")
UPLOAD = re.compile(r"[0-9a-f]{32}")
RANGE = re.compile(r"bytes=(\d+)-(\d*)")


class S3Error(Exception):
    """An error response, with its HTTP status and S3 error code."""

    def __init__(self, status: int, code: str) -> None:
        super().__init__(code)
        self.status, self.code = status, code


@dataclass(frozen=True)
class Entry:
    """One object, or a common prefix of several, in a listing."""

    key: str
    size: int = 0
    at: float = 0.0


class Folder:
    """Stores objects as files by bucket and key. As in any file system, a key cannot also be another key's folder."""

    def __init__(self, root: Path) -> None:
        self.growth: Callable[[], object] = lambda: None
        """Returns the report on the volume's automatic growth."""
        self.on_full: Callable[[], None] = lambda: None
        """Is called when a request has failed because the volume is full."""
        self._root = root
        self._parts = root / PARTS
        # Uploads that were in progress before a restart cannot be completed.
        shutil.rmtree(self._parts, ignore_errors=True)
        self._parts.mkdir(parents=True)

    def path(self, bucket: str, key: str) -> Path:
        """Return an object's file. Raises S3Error for a name that would lead outside its bucket."""
        parts = [bucket, *key.split("/")]
        if bucket.startswith(".") or any(part in ("", ".", "..") or "\0" in part for part in parts):
            raise S3Error(400, "InvalidArgument")
        return self._root.joinpath(*parts)

    @contextlib.contextmanager
    def draft(self) -> Iterator[IO[bytes]]:
        """Yield a temporary file, and remove it unless it was moved away."""
        with tempfile.NamedTemporaryFile(dir=self._parts, delete=False) as file:
            try:
                yield file
            finally:
                Path(file.name).unlink(missing_ok=True)

    def keep(self, file: IO[bytes], path: Path) -> None:
        """Move a temporary file from `draft` to `path`, and return only when it is on disk there."""
        file.flush()
        os.fsync(file.fileno())
        made = [folder for folder in path.parents if not folder.exists()]
        path.parent.mkdir(parents=True, exist_ok=True)
        Path(file.name).rename(path)
        for folder in {path.parent, *(each.parent for each in made)}:
            sync_folder(folder)

    def delete(self, path: Path) -> None:
        """Remove an object, and the folders that were only there for it."""
        path.unlink(missing_ok=True)
        for folder in path.parents:
            # Stop at a folder that is not empty, which includes one that another request has just filled.
            if folder.parent == self._root or not _removed(folder):
                return

    def entries(self, bucket: str, prefix: str, after: str = "", *, deep: bool) -> Iterator[Entry]:
        """Yield the objects that begin with `prefix`, by key and from behind the key `after`.

        Unless `deep`, a folder below the prefix is one entry.
        """
        above, _, begin = prefix.rpartition("/")
        folder = self.path(bucket, above) if above else self.path(bucket, "x").parent
        return self._walk(folder, f"{above}/" if above else "", begin, after, deep=deep)

    def _walk(self, folder: Path, above: str, begin: str, after: str, *, deep: bool) -> Iterator[Entry]:
        try:
            found = [each for each in os.scandir(folder) if each.name.startswith(begin)]
        except (FileNotFoundError, NotADirectoryError):
            return
        by_key = {above + each.name + "/" * each.is_dir(): each for each in found}
        for key, each in sorted(by_key.items()):
            if key.endswith("/") and deep:
                if key > after or after.startswith(key):
                    yield from self._walk(Path(each.path), key, "", after, deep=True)
            elif key <= after:
                continue
            elif key.endswith("/"):
                yield Entry(key)
            else:
                with contextlib.suppress(FileNotFoundError):
                    yield Entry(key, each.stat().st_size, each.stat().st_mtime)

    def space(self) -> DiskSpace:
        """Return the free space and the size of the volume."""
        return disk_space_of(self._root)

    def begin(self) -> str:
        """Begin a multipart upload, and return its id."""
        name = uuid.uuid4().hex
        (self._parts / name).mkdir()
        return name

    def drop_idle_uploads(self) -> None:
        """Delete the parts of uploads that were given up. On a full volume, they would keep WAL from being stored."""
        for upload in self._parts.iterdir():
            with contextlib.suppress(FileNotFoundError):
                if upload.is_dir() and time.time() - upload.stat().st_mtime > IDLE_UPLOAD_S:
                    shutil.rmtree(upload, ignore_errors=True)

    def drop(self, upload: str) -> None:
        """Delete the parts of an upload."""
        if UPLOAD.fullmatch(upload):
            shutil.rmtree(self._parts / upload, ignore_errors=True)

    def part(self, upload: str, number: str) -> Path:
        """Return the file of one part of an upload. Raises S3Error when there is no such upload."""
        if not UPLOAD.fullmatch(upload) or not number.isdecimal() or not (self._parts / upload).is_dir():
            raise S3Error(404, "NoSuchUpload")
        return self._parts / upload / f"{int(number):06}"

    def join(self, upload: str, numbers: list[str], path: Path) -> None:
        """Make an object of these parts."""
        parts = [self.part(upload, number) for number in numbers]
        try:
            with self.draft() as whole:
                for part in parts:
                    with part.open("rb") as file:
                        shutil.copyfileobj(file, whole, BLOCK)
                self.keep(whole, path)
        except OSError as error:
            if is_disk_full_error(error):
                self.drop(upload)
            raise
        self.drop(upload)


def _removed(folder: Path) -> bool:
    try:
        folder.rmdir()
    except OSError:
        return False
    return True


class Handler(BaseHTTPRequestHandler):
    """Handles one connection. The server sets `folder`, `keys` and `read_only`."""

    protocol_version = "HTTP/1.1"
    timeout = IDLE_S
    # Buffer the response and disable Nagle's algorithm. Otherwise the body would wait 40 ms for the headers' ACK.
    wbufsize = -1
    disable_nagle_algorithm = True
    folder: Folder
    keys: Keys
    read_only: ReadOnlyAccess | None

    def setup(self) -> None:
        """Do the TLS handshake in the connection's own thread, so that a stalled client holds up no other."""
        if isinstance(self.request, ssl.SSLSocket):
            self.request.settimeout(IDLE_S)
            self.request.do_handshake()
        super().setup()

    def _serve(self) -> None:
        length = self.headers.get("Content-Length", "0").strip()
        if not LENGTH.fullmatch(length):
            # The end of such a request is unknown, so send_error closes the connection.
            return self.send_error(400, "Content-Length must be a whole number")
        self._left = int(length)
        try:
            if "Transfer-Encoding" in self.headers:
                raise S3Error(411, "MissingContentLength")
            self._do(self._authorize())
        except S3Error as refused:
            self._respond(refused.status, f"<Error><Code>{refused.code}</Code></Error>")
        except OSError as error:
            if isinstance(error, ConnectionError | TimeoutError | ssl.SSLError):
                raise
            if self._report_failure(error) == STORE_FULL:
                # Avoid a 5xx status: pgBackRest would retry for minutes, and then report only the status code.
                return self._respond(413, f"<Error><Code>{STORE_FULL}</Code></Error>")
            self._respond(
                500, f"<Error><Code>InternalError</Code><Message>{escape(str(error))}</Message></Error>"
            )

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = _serve

    def _authorize(self) -> ReadOnlyAccess | None:
        """Return the access of a clone's request, or None for full access. Raises S3Error."""
        headers = {name.lower(): value for name, value in self.headers.items()}
        if is_signed(self.keys, self.command, self.path, headers):
            return None
        if not (self.read_only and is_signed(self.read_only.keys, self.command, self.path, headers)):
            raise S3Error(403, "SignatureDoesNotMatch")
        if self.command not in ("GET", "HEAD"):
            raise S3Error(403, "AccessDenied")
        return self.read_only

    def _report_failure(self, error: BaseException) -> str:
        """Log a failed request, report a full volume, and return the S3 error code."""
        log.error("%s %s: %s", self.command, self.path, error)
        if isinstance(error, OSError) and is_disk_full_error(error):
            self.folder.on_full()
            return STORE_FULL
        return "InternalError"

    def _do(self, clone: ReadOnlyAccess | None) -> None:
        url = urlsplit(self.path)
        bucket, _, key = unquote(url.path).lstrip("/").partition("/")
        query = dict(parse_qsl(url.query, keep_blank_values=True))
        match self.command:
            case "GET" if not key:
                self._list(bucket, query)
            case "GET" if key.endswith(f"/{SPACE_OBJECT}"):
                self._send(200, described(self.folder.space(), self.folder.growth()).encode())
            case "GET" | "HEAD":
                self._get(self.folder.path(bucket, key), clone)
            case "PUT" if not fits(key, self._left, self.folder.space()):
                self._refuse_for_space(key, query.get("uploadId"))
            case "PUT" if key and "uploadId" in query:
                self._put(self.folder.part(query["uploadId"], query.get("partNumber", "")))
            case "PUT" if key:
                self._put(self.folder.path(bucket, key))
            case "POST" if "delete" in query:
                for path in [self.folder.path(bucket, name) for name in self._texts("Key")]:
                    self.folder.delete(path)
                self._respond(200, "<DeleteResult/>")
            case "POST" if key and "uploads" in query:
                self._respond(200, _xml("InitiateMultipartUploadResult", UploadId=self.folder.begin()))
            case "POST" if key and "uploadId" in query:
                self._complete(query["uploadId"], self.folder.path(bucket, key))
            case "DELETE" if key:
                self.folder.delete(self.folder.path(bucket, key))
                self._respond(204)
            case _:
                raise S3Error(405, "MethodNotAllowed")

    def _refuse_for_space(self, key: str, upload: str | None) -> None:
        """Answer as a full volume does. pgBackRest then gives the upload up, without deleting its parts."""
        if upload:
            self.folder.drop(upload)
        raise OSError(errno.ENOSPC, "the remaining space is reserved", key)

    def _complete(self, upload: str, path: Path) -> None:
        """Join the parts of an upload. On a slow disk that takes longer than pgBackRest waits for a silent server.

        So this does what S3 does: it sends status 200, then spaces, and at last the result or an error.
        """
        result = _xml("CompleteMultipartUploadResult", ETag='"whole"')
        with ThreadPoolExecutor(1) as pool:
            joined = pool.submit(self.folder.join, upload, self._texts("PartNumber"), path)
            if wait([joined], KEEPALIVE_S).done:
                joined.result()
                self._respond(200, result)
                return
            self.send_response(200)
            self.send_header("Transfer-Encoding", "chunked")
            self.end_headers()
            self._chunk(XML_DECLARATION)
            while not wait([joined], KEEPALIVE_S).done:
                self._chunk(" ")
        if error := joined.exception():
            result = _xml("Error", Code=self._report_failure(error))
        self._chunk(result)
        self._chunk("")

    def _chunk(self, text: str) -> None:
        data = text.encode()
        self.wfile.write(b"%x\r\n%b\r\n" % (len(data), data))
        self.wfile.flush()

    def _list(self, bucket: str, query: dict[str, str]) -> None:
        """List one page of objects. The token for the next page is this one's last key, in hexadecimal digits."""
        try:
            after = bytes.fromhex(query.get("continuation-token", "")).decode()
        except ValueError:
            raise S3Error(400, "InvalidArgument") from None
        rest = self.folder.entries(bucket, query.get("prefix", ""), after, deep="delimiter" not in query)
        entries = list(islice(rest, PAGE))
        token = entries[-1].key.encode().hex() if next(rest, None) else ""
        head = _xml_text("IsTruncated", "true" if token else "false")
        head += token and _xml_text("NextContinuationToken", token)
        lines = [
            f"<CommonPrefixes>{_xml_text('Prefix', each.key)}</CommonPrefixes>"
            if each.key.endswith("/")
            else f"<Contents>{_xml_text('Key', each.key)}<LastModified>{_iso(each.at)}</LastModified>"
            f"<Size>{each.size}</Size></Contents>"
            for each in entries
        ]
        self._respond(200, f"<ListBucketResult>{head}{''.join(lines)}</ListBucketResult>")

    def _get(self, path: Path, clone: ReadOnlyAccess | None) -> None:
        try:
            file = path.open("rb")
        except (FileNotFoundError, IsADirectoryError, NotADirectoryError):
            raise S3Error(404, "NoSuchKey") from None
        with file:
            about = os.fstat(file.fileno())
            asked = RANGE.fullmatch(self.headers.get("Range", ""))
            first = int(asked[1]) if asked else 0
            last = min(int(asked[2]) if asked and asked[2] else about.st_size, about.st_size - 1)
            if asked and first > last:
                raise S3Error(416, "InvalidRange")
            self._drain()
            self.send_response(206 if asked else 200)
            self.send_header("Content-Length", str(last - first + 1))
            self.send_header("Last-Modified", formatdate(about.st_mtime, usegmt=True))
            if asked:
                self.send_header("Content-Range", f"bytes {first}-{last}/{about.st_size}")
            self.end_headers()
            if self.command == "GET" and first <= last:
                content = (
                    BytesIO(clone.reencrypted(file.read())) if clone and path.name in INFO_FILES else file
                )
                content.seek(first)
                _copy(content, self.wfile, last - first + 1)

    def _put(self, path: Path) -> None:
        with self.folder.draft() as draft:
            digest = hashlib.sha256()
            while block := self._read(BLOCK):
                digest.update(block)
                draft.write(block)
            if digest.hexdigest() != self.headers["x-amz-content-sha256"]:
                raise S3Error(400, "XAmzContentSHA256Mismatch")
            self.folder.keep(draft, path)
        self._respond(200, tag=f'"{digest.hexdigest()}"')

    def _read(self, most: int) -> bytes:
        """Read a limited part of the remaining body. Raises ConnectionError if the body ends too soon."""
        block = self.rfile.read(min(most, self._left))
        if self._left and not block:
            raise ConnectionResetError("the request ended within its body")
        self._left -= len(block)
        return block

    def _texts(self, tag: str) -> list[str]:
        """Return the texts of these elements of the body, in their order."""
        if self._left > MAX_XML:
            raise S3Error(400, "EntityTooLarge")
        body = b"".join(iter(lambda: self._read(BLOCK), b""))
        if hashlib.sha256(body).hexdigest() != self.headers["x-amz-content-sha256"] or b"<!" in body:
            raise S3Error(400, "XAmzContentSHA256Mismatch")
        try:
            root = ElementTree.fromstring(body)
        except ElementTree.ParseError:
            raise S3Error(400, "MalformedXML") from None
        return [each.text or "" for each in root.iter() if each.tag.rpartition("}")[2] == tag]

    def _drain(self) -> None:
        while self._read(BLOCK):
            pass

    def _respond(self, status: int, xml: str = "", tag: str = "") -> None:
        self._send(status, f"{XML_DECLARATION}{xml}".encode() if xml else b"", tag)

    def _send(self, status: int, body: bytes, tag: str = "") -> None:
        self._drain()
        self.send_response(status)
        if tag:
            self.send_header("ETag", tag)
        if status != 204:
            self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(body)

    def log_message(self, format: str, *args: Any) -> None:
        """Log nothing: a line for each WAL segment would be noise."""


def _copy(source: IO[bytes], target: BufferedIOBase, count: int) -> None:
    while count and (block := source.read(min(BLOCK, count))):
        target.write(block)
        count -= len(block)


def _iso(at: float) -> str:
    return f"{datetime.fromtimestamp(at, UTC):%Y-%m-%dT%H:%M:%S}.000Z"


def _xml_text(tag: str, text: str) -> str:
    return f"<{tag}>{escape(text)}</{tag}>"


def _xml(tag: str, **texts: str) -> str:
    return f"<{tag}>{''.join(_xml_text(name, text) for name, text in texts.items())}</{tag}>"


class Server(ThreadingHTTPServer):
    """Serves a folder over TLS to clients that have the access keys."""

    daemon_threads = True
    request_queue_size = 64
    address_family = socket.AF_INET6 if socket.has_dualstack_ipv6() else socket.AF_INET

    def __init__(
        self,
        port: int,
        folder: Folder,
        keys: Keys,
        context: Callable[[], ssl.SSLContext],
        host: str = "",
        read_only: ReadOnlyAccess | None = None,
    ) -> None:
        self._context = context
        if host:
            self.address_family = socket.AF_INET
        bound = {"folder": folder, "keys": keys, "read_only": read_only}
        super().__init__((host, port), type("Bound", (Handler,), bound))

    def get_request(self) -> tuple[socket.socket, Any]:
        """Accept a connection with the current certificate."""
        connection, address = super().get_request()
        return self._context().wrap_socket(
            connection, server_side=True, do_handshake_on_connect=False
        ), address

    def server_bind(self) -> None:
        """Bind the socket. An IPv6 socket accepts IPv4 too."""
        if self.address_family == socket.AF_INET6:
            self.socket.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
        super().server_bind()

    def handle_error(self, request: Any, client_address: Any) -> None:
        """Report every error except that a client has disconnected."""
        if not isinstance(sys.exception(), ConnectionError | TimeoutError | ssl.SSLError):
            super().handle_error(request, client_address)
