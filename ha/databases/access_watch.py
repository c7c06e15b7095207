"""Notice the databases whose objects have changed, so that the declared access is applied to them again."""

from __future__ import annotations

import time
from collections.abc import Callable, Collection
from contextlib import closing

import psycopg2
import psycopg2.extensions

from ha.databases.access import GRANTS
from ha.databases.access_catalog import databases_with_groups, digest
from ha.databases.pending_statements import Catalog

__all__ = ["AccessWatch"]

Session = psycopg2.extensions.connection
REST_FACTOR, MAX_REST_S = 50.0, 60.0
"""After a check, the next waits this many times as long as it took, so that many databases cost little CPU."""


class AccessWatch:
    """Compares a digest of each database's catalog. `stale` has those that changed, until the caller removes them."""

    def __init__(self, connect: Callable[[str], Session]) -> None:
        self._connect = connect
        self._digests: dict[str, str | None] = {}
        self._due_at = 0.0
        self.stale: set[str] = set()

    def check(self, home: Session, seen: Catalog, declared: Collection[str], moving: Collection[str]) -> None:
        """Check the databases that have declared access, or another database's groups. Raises psycopg2.Error."""
        began = time.monotonic()
        if began < self._due_at:
            return
        watched = {
            item.name for item, (_, spec) in seen.applied.items() if item.kind == GRANTS and spec["groups"]
        }
        if any(name.startswith(("kube_flask.read", "kube_flask.write")) for name in seen.roles):
            with home.cursor() as cursor:
                watched |= databases_with_groups(cursor).intersection(declared)
        digests = {
            name: self._digest(name) for name in watched.intersection(seen.databases).difference(moving)
        }
        self.stale = {
            name
            for name, now in digests.items()
            if not now or now != self._digests.get(name) or name in self.stale
        }
        self._digests = digests
        self._due_at = began + min(REST_FACTOR * (time.monotonic() - began), MAX_REST_S)

    def _digest(self, database: str) -> str | None:
        try:
            with closing(self._connect(database)) as session, session.cursor() as cursor:
                return digest(cursor)
        except psycopg2.Error:
            # The database then counts as stale, and the attempt to grant reports the error.
            return None
