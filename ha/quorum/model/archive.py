"""Check that no file in the WAL archive can get two different contents, whichever primary archives it.

The model archives a file as soon as that is allowed. Archiving later would show nothing new, because such a file never
changes again. One WAL record in the model stands for one WAL segment.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator

from ha.quorum.model.state import Log, Shared

__all__ = ["clash", "files"]

Name = tuple[int, int]
"""The name of an archived file: its timeline and record number."""


def clash(shared: Shared, may_leave: Callable[[int, int], bool]) -> str | None:
    """Describe a file that would be archived with two contents, or return None."""
    confirmed, archive = dict(shared.acked), dict[Name, Log]()
    for epoch, history in shared.histories:
        released = confirmed.get(epoch, 0)
        if not may_leave(history.index(epoch) + 1, released):
            continue
        for name, content in files(history):
            if may_leave(len(content), released) and archive.setdefault(name, content) != content:
                timeline, number = name
                return (
                    f"record {number} of timeline {timeline} is in the archive after {list(archive[name][:-1])}, and "
                    f"the primary of epoch {epoch} archives another one after {list(content[:-1])}"
                )
    return None


def files(history: Log) -> Iterator[tuple[Name, Log]]:
    """Yield the name of each of a primary's WAL files, with all the WAL up to its end.

    Each epoch starts a new timeline, numbered one higher than that of the data it was promoted with.
    """
    writers: set[int] = set()
    for number, record in enumerate(history):
        writers.add(record if record >= 0 else ~record)
        yield (len(writers), number), history[: number + 1]
