"""The history file of a run: one JSON line per event, appended during the run and readable after a crash."""

from __future__ import annotations

import json
import os
import threading
from collections.abc import Iterator
from pathlib import Path
from queue import SimpleQueue

from kube_flask.chaos.events import Event, dump, parse

DECODER = json.JSONDecoder()
"""Faster than json.loads, whose encoding detection and whitespace skipping take as long as parsing the line."""


class History:
    """Appends events to a new file or, with `joined`, to a file that another process created.

    It is thread-safe and a context manager. A background thread does the writing, so that a slow disk never delays a
    client. A crash loses the events that are still queued.
    """

    def __init__(self, path: Path, joined: bool = False) -> None:
        path.parent.mkdir(parents=True, exist_ok=True)
        self.path = path
        # O_APPEND keeps processes that share the file from overwriting each other's lines.
        flags = os.O_WRONLY | os.O_APPEND | (0 if joined else os.O_CREAT | os.O_EXCL)
        self._file = open(os.open(path, flags, 0o644), "wb", buffering=0)  # noqa: SIM115  closed by __exit__
        self._lines: SimpleQueue[bytes] = SimpleQueue()
        self._error: OSError | None = None
        self._closed = False
        self._writer = threading.Thread(target=self._write, name="history", daemon=True)
        self._writer.start()

    def append(self, event: Event) -> None:
        """Queue an event. Raises ValueError if the history is closed, and OSError if an earlier write failed."""
        if self._error is not None:
            raise self._error
        if self._closed:
            raise ValueError(f"{self.path} is closed")
        self._lines.put(json.dumps(dump(event)).encode() + b"\n")

    def _write(self) -> None:
        try:
            while line := self._lines.get():
                self._file.write(line)
        except OSError as error:
            self._error = error

    def __enter__(self) -> History:
        return self

    def __exit__(self, kind: object, *_: object) -> None:
        self._closed = True
        self._lines.put(b"")
        self._writer.join()
        self._file.close()
        if self._error is not None and kind is None:
            raise self._error


def stream(path: Path) -> Iterator[Event]:
    """Yield the events of a history, reading one line at a time. An incomplete last line is skipped.

    Raises ValueError with the line number for any other line that is not an event.
    """
    with path.open("rb") as lines:
        for number, line in enumerate(lines, start=1):
            if not line.endswith(b"\n"):
                return
            try:
                text = line.decode()
                raw, end = DECODER.raw_decode(text)
                if text[end:] != "\n":
                    raise ValueError("extra data after the event")
                event = parse(raw)
            except ValueError as error:
                raise ValueError(f"{path}, line {number}: {error}") from error
            yield event


def read(path: Path) -> list[Event]:
    """Return all events of a history as a list."""
    return list(stream(path))
