"""Read a plain or custom-format dump, which may be compressed with gzip, as a SQL script."""

from __future__ import annotations

import codecs
import gzip
import io
import shutil
import subprocess
import zlib
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from tempfile import TemporaryFile
from typing import IO, Any, cast

from ha.loader.script import CHUNK, BadDump

__all__ = ["CONVERT", "as_script"]

HEAD_BYTES = 512
CONVERT = "pg_restore --file=- DUMP | kube-flask load DATABASE -"
OTHER_COMPRESSION = {
    b"BZh": "bzip2",
    b"\xfd7zXZ": "xz",
    b"\x28\xb5\x2f\xfd": "zstd",
    b"\x04\x22\x4d\x18": "lz4",
    b"PK\x03\x04": "zip",
}


class _Rejoined(io.RawIOBase):
    """A stream whose first bytes have been read already."""

    def __init__(self, head: bytes, rest: IO[bytes]) -> None:
        self._head, self._rest = head, rest

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        data, self._head = self._head[: len(buffer)], self._head[len(buffer) :]
        try:
            data = data or self._rest.read(len(buffer))
        except (EOFError, zlib.error, gzip.BadGzipFile) as error:
            raise BadDump(f"its compression is damaged or cut off ({error})") from error
        buffer[: len(data)] = data
        return len(data)


def _rejoined(head: bytes, rest: IO[bytes]) -> IO[bytes]:
    return io.BufferedReader(_Rejoined(head, rest), CHUNK)


@contextmanager
def as_script(dump: IO[bytes]) -> Iterator[IO[bytes]]:
    """Yield the dump's SQL. Raises BadDump, also at the end of the block, and OSError."""
    head = dump.read(HEAD_BYTES)
    if head.startswith(b"\x1f\x8b"):
        dump = _rejoined(b"", cast("IO[bytes]", gzip.GzipFile(fileobj=_rejoined(head, dump))))
        head = dump.read(HEAD_BYTES)
    for magic, name in OTHER_COMPRESSION.items():
        if head.startswith(magic):
            raise BadDump(f"it is compressed with {name}; decompress it into `kube-flask load DATABASE -`")
    if head[257:262] == b"ustar":
        raise BadDump(f"it is a tar archive; if pg_dump has written it, run `{CONVERT}`")
    if head.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
        raise BadDump("it is in UTF-16, as PowerShell's > writes; dump again with pg_dump --file")
    if head.startswith(b"PGDMP"):
        with _converted(_rejoined(head, dump)) as script:
            yield script
    else:
        yield _rejoined(head.removeprefix(codecs.BOM_UTF8), dump)


@contextmanager
def _converted(archive: IO[bytes]) -> Iterator[IO[bytes]]:
    """Yield the script that pg_restore writes for an archive. It connects to no server."""
    pipe, command = subprocess.PIPE, ["nice", "-n", "15", "pg_restore", "--no-owner", "--file=-"]
    with (
        TemporaryFile() as errors,
        subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=errors) as child,
    ):
        assert child.stdin
        assert child.stdout
        threads = ThreadPoolExecutor(1)
        feeding = threads.submit(_feed, archive, child.stdin)
        # A failed load must not wait for the rest of its input.
        threads.shutdown(wait=False)
        try:
            yield child.stdout
        except BadDump:
            # If the script is cut off, then pg_restore or its input has the cause.
            if child.stdout.peek(1):  # type: ignore[attr-defined]
                child.kill()
                raise
            if not child.wait():
                raise
        except BaseException:
            child.kill()
            raise
        if not child.wait() or feeding.done():
            feeding.result()
        if child.returncode:
            errors.seek(0)
            raise BadDump(_why_unreadable(errors.read(CHUNK).decode(errors="replace")))


def _feed(archive: IO[bytes], pipe: IO[bytes]) -> None:
    with suppress(BrokenPipeError), pipe:
        shutil.copyfileobj(archive, pipe)
    while archive.read(CHUNK):
        pass


def _why_unreadable(output: str) -> str:
    why = next((line for line in output.splitlines() if "error:" in line), "pg_restore was interrupted")
    if "unsupported version" in why:
        return f"a newer pg_dump has written it; with that version's programs, run `{CONVERT}`"
    return f"the archive is damaged or cut off ({why.removeprefix('pg_restore: error: ')})"
