"""Track what the primary has yet to do for the declared roles and databases, for the status."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import replace

from ha.databases.declared import Declared
from ha.databases.pending_statements import Item
from ha.status.model import Pending

__all__ = ["Progress", "obstacles"]

NAMED = 3
FOR_LOGINS = ("role", "password", "database", "user")


def obstacles(declared: Declared, passwords: Mapping[str, str], failures: Mapping[Item, str]) -> list[str]:
    """Return what keeps declared roles from logging in to their databases. failures: the errors of items."""
    return [
        *(f"{item}: {why}" for item, why in failures.items() if item.kind in FOR_LOGINS),
        *(
            f"role {name}: its Secret has no password that the agent can read"
            for name, role in declared.roles.items()
            if role.login and name not in passwords
        ),
    ]


class Progress:
    """Follows the runs of one primary, each of which has several passes. Any thread may read `pending`."""

    def __init__(self) -> None:
        self.pending = Pending()
        self.obstacles: list[str] = []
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
        self._left, self._settings = set(left), declared.digest
        self._publish()

    def stall(self, declared: Declared, why: str) -> None:
        """Note why a run could not end. That is no obstacle if an earlier one has ended for these settings."""
        if declared.digest != self._settings:
            self.pending = replace(self.pending, obstacles=(why,))

    def _publish(self) -> None:
        names = sorted({str(item._replace(part="")) for item in self._left})
        self.pending = Pending(
            self._settings, len(names), tuple(names[:NAMED]), tuple(self.obstacles[:NAMED])
        )
