"""Track what the primary has yet to do for the declared roles and databases, for the status."""

from __future__ import annotations

from collections.abc import Collection

from ha.databases.declared import Declared
from ha.databases.pending_statements import Item
from ha.status.model import Pending

__all__ = ["Progress"]

NAMED = 3


class Progress:
    """Follows the runs of one primary, each of which has several passes. Any thread may read `pending`."""

    def __init__(self) -> None:
        self.pending: Pending | None = None
        self.without_secret = 0
        self._left: set[Item] = set()
        self._settings = ""

    def begin(self, items: Collection[Item]) -> None:
        """Note the items of a pass."""
        self._left = set(items)
        if items:
            self._publish()

    def advance(self, item: Item) -> None:
        """Note that an item was applied. The last one stays pending, because the next pass may find more."""
        self._left.discard(item)
        if self._left:
            self._publish()

    def end(self, declared: Declared, left: Collection[Item] = ()) -> None:
        """Note that a run has done all that it can for these settings."""
        self._left = set(left)
        self._publish()

    def _publish(self) -> None:
        names = sorted({str(item._replace(part="")) for item in self._left})
        self.pending = Pending(self._settings, len(names), tuple(names[:NAMED]), self.without_secret)
