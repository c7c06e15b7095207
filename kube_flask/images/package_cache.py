"""Keeps builds from going back to older package layers in Docker's cache.

Docker caches those layers for each value of the build argument UPDATED, and a value that was used before brings its
old packages back. So every build passes the latest value, which is a timestamp, and is kept in a file.
"""

import re
from collections.abc import Iterable
from datetime import UTC, datetime

from kube_flask.base.content import Stamp
from kube_flask.base.settings import Settings

__all__ = ["TIMESTAMP", "is_recent", "latest", "renew", "renew_unless_recent", "timestamp_of"]

TIMESTAMP = re.compile(r"(?<!-packages)-(\d{12})$")
"""Matches the timestamp that `--update` appends to a tag, and not a content hash that has only digits."""
DAY = len("YYYYMMDD")


def timestamp_of(reference: str) -> str:
    """Return the timestamp in an image's tag, or an empty string."""
    found = TIMESTAMP.search(reference.partition("@")[0])
    return found[1] if found else ""


def latest(settings: Settings) -> str:
    """Return the value for UPDATED. It is empty if only `up` has built images on this machine."""
    path = _file(settings).path
    return settings.updated or (path.read_text() if path.exists() else "")


def is_recent(value: str, now: str, references: Iterable[str]) -> bool:
    """Return whether the layers of this value are from today, and at least as new as the tags claim.

    Since an earlier day, another machine may have built and deployed newer packages.
    """
    return value[:DAY] == now[:DAY] and all(value >= timestamp_of(one) for one in references)


def renew_unless_recent(settings: Settings, references: Iterable[str]) -> None:
    """Make the next builds download the current packages, unless the cached ones suit these images."""
    if settings.updated or not is_recent(latest(settings), _now(), references):
        renew(settings)


def renew(settings: Settings) -> None:
    """Make the next builds download the current packages."""
    _file(settings).write(settings.updated or _now())


def _now() -> str:
    return f"{datetime.now(UTC):%Y%m%d%H%M%S}"


def _file(settings: Settings) -> Stamp:
    return Stamp(settings.cache / "packages-updated")
