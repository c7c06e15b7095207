"""Warn of what stops writes or corrupts indexes later, and name what backups do not cover.

The conditions are wraparound, forgotten prepared transactions, changed collation versions, tablespaces and unlogged
tables. Two background tasks run the queries. Readers get the last results, and never wait for PostgreSQL.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Collection, Iterator
from dataclasses import dataclass

from prometheus_client import Metric
from prometheus_client.core import GaugeMetricFamily

from ha.net.http import PREFIX
from ha.postgres.server import Server

__all__ = ["POLL_S", "Age", "EarlyWarnings", "Prepared"]

POLL_S = 10.0
LOGINS = 2
"""The number of databases that one poll logs in to, so that the cost does not grow with the number of databases."""
AGAIN_S = 60.0
"""The least time between two logins to one database."""
WRAPAROUND = 1 << 31
STOP_AGE = WRAPAROUND - 1 - 3_000_000
"""PostgreSQL assigns no more IDs from this age on."""
PREPARED_S = 900
"""A transaction manager finishes a prepared transaction within seconds, or within minutes after its own restart."""
NAMED = 3
COUNTERS = {"xid": "transaction ID", "multixact": "multixact"}

AGES = """
SELECT DISTINCT ON (counter) counter, datname::text, age, current_setting(parameter)::bigint
FROM pg_database, LATERAL (VALUES ('xid', age(datfrozenxid), 'autovacuum_freeze_max_age'),
    ('multixact', mxid_age(datminmxid), 'autovacuum_multixact_freeze_max_age')) ages (counter, age, parameter)
WHERE datconnlimit <> -2 ORDER BY counter DESC, age DESC, oid DESC
"""
"""PostgreSQL neither vacuums an invalid database, which an interrupted DROP DATABASE leaves, nor counts its age."""
PREPARED = """
SELECT gid, database::text, extract(epoch FROM now() - prepared)::float8
FROM pg_prepared_xacts ORDER BY prepared LIMIT 1
"""
DEFAULT_COLLATIONS = """
SELECT datname::text FROM pg_database WHERE datconnlimit <> -2
AND CASE WHEN datcollversion IS NOT NULL THEN datcollversion <> pg_database_collation_actual_version(oid) END
"""
TABLESPACES = "SELECT spcname::text FROM pg_tablespace WHERE oid >= 16384"
DATABASES = (
    "SELECT datname::text FROM pg_database WHERE datallowconn AND NOT datistemplate AND datconnlimit <> -2"
)
CONTENTS = """
WITH used AS MATERIALIZED (
    SELECT oid, collversion FROM pg_collation c WHERE collversion IS NOT NULL AND (
        EXISTS (SELECT FROM pg_depend WHERE refclassid = 'pg_collation'::regclass AND refobjid = c.oid)
        OR oid IN (SELECT unnest(indcollation) FROM pg_index)))
SELECT EXISTS (SELECT FROM used WHERE collversion <> pg_collation_actual_version(oid)),
    EXISTS (SELECT FROM pg_class WHERE relkind = 'r' AND relpersistence = 'u')
"""
"""An unused collation keeps its old version, which does no harm. pg_depend omits built-in ones such as `unicode`."""


@dataclass(frozen=True)
class Age:
    """The oldest database by one of COUNTERS. Autovacuum begins to freeze a table at `freeze_max_age`."""

    counter: str
    database: str
    age: int
    freeze_max_age: int

    @property
    def threshold(self) -> int:
        """The age halfway from `freeze_max_age`, which a healthy database reaches regularly, to wraparound."""
        return (self.freeze_max_age + WRAPAROUND) // 2


@dataclass(frozen=True)
class Prepared:
    """The oldest prepared transaction."""

    gid: str
    database: str
    age_s: float


@dataclass(frozen=True)
class _Shared:
    """What the catalogs that all databases share show. A standby reads only `changed_defaults`."""

    changed_defaults: frozenset[str]
    ages: tuple[Age, ...] = ()
    prepared: Prepared | None = None
    tablespaces: tuple[str, ...] = ()


@dataclass(frozen=True)
class _Contents:
    """What one database's own catalog shows."""

    has_changed_collation: bool = False
    has_unlogged_tables: bool = False


class EarlyWarnings:
    """Polls one instance. `role` returns its current role. The `poll` methods raise psycopg2.Error."""

    def __init__(self, server: Server, role: Callable[[], str]) -> None:
        self._server, self._role = server, role
        self._shared: _Shared | None = None
        self._contents: dict[str, _Contents] = {}
        """Replaced and never changed, because other threads read it."""
        self._due_at: dict[str, float] = {}

    def poll_shared_catalogs(self) -> None:
        """Read the shared catalogs in the agent's open session."""
        role, poll = self._role(), self._server.poll
        if role not in ("primary", "standby"):
            self._shared = None
            return
        # Each instance compares the versions with its own libraries, and its image may differ from the primary's.
        changed = frozenset(name for (name,) in poll(DEFAULT_COLLATIONS))
        if role == "standby":
            self._shared = _Shared(changed)
            return
        self._shared = _Shared(
            changed,
            tuple(Age(*row) for row in poll(AGES)),
            next((Prepared(*row) for row in poll(PREPARED)), None),
            tuple(name for (name,) in poll(TABLESPACES)),
        )

    def poll_databases(self) -> None:
        """On the primary, read the catalogs of the databases whose turn it is."""
        names = [name for (name,) in self._server.poll(DATABASES)] if self._role() == "primary" else []
        self._due_at = {name: self._due_at.get(name, 0.0) for name in names}
        self._contents = {name: one for name, one in self._contents.items() if name in self._due_at}
        for name in sorted(names, key=self._due_at.__getitem__)[:LOGINS]:
            if self._due_at[name] <= time.monotonic():
                # Before the query, so that a database that fails does not keep the others from their turns.
                self._due_at[name] = time.monotonic() + AGAIN_S
                [row] = self._server.query(CONTENTS, dbname=name)
                self._contents = {**self._contents, name: _Contents(*row)}

    def _changed_collations(self, shared: _Shared) -> frozenset[str]:
        found = self._contents.items()
        return shared.changed_defaults | {name for name, one in found if one.has_changed_collation}

    @property
    def warnings(self) -> list[str]:
        """The warnings for `ha status`. Each names the alert whose runbook has the commands."""
        if (shared := self._shared) is None:
            return []
        messages = [
            f"the {COUNTERS[one.counter]} age of the database {one.database!r} is {one.age:,}, and writes stop at "
            f"{STOP_AGE:,}: find what holds back VACUUM (runbook WraparoundApproaching)"
            for one in shared.ages
            if one.age > one.threshold
        ]
        if (prepared := shared.prepared) and prepared.age_s > PREPARED_S:
            messages.append(
                f"the transaction {prepared.gid!r} in the database {prepared.database!r} has been prepared for "
                f"{prepared.age_s / 60:,.0f} min, and holds its locks and holds back VACUUM: "
                "commit it or roll it back (runbook PreparedTransactionOld)"
            )
        if changed := self._changed_collations(shared):
            messages.append(
                f"a collation version has changed in {_listed('database', changed)}, so indexes on text may miss "
                "rows: rebuild them (runbook CollationChanged)"
            )
        if shared.tablespaces:
            messages.append(
                "tablespaces are not supported, and can stop standbys, backups and restores: move all objects out of "
                f"{_listed('tablespace', shared.tablespaces)}, and run DROP TABLESPACE"
            )
        return messages

    @property
    def not_backed_up(self) -> str:
        """The line of `ha status` about unlogged tables, if any. It is no warning, because users choose them."""
        names = [name for name, one in self._contents.items() if one.has_unlogged_tables]
        if not names:
            return ""
        return f"not backed up or replicated: the rows of unlogged tables in {_listed('database', names)}"

    def families(self) -> Iterator[Metric]:
        """Yield the metrics."""
        if (shared := self._shared) is None:
            return
        yield GaugeMetricFamily(
            f"{PREFIX}collation_changed_databases",
            "Databases that use a collation whose version has changed.",
            value=len(self._changed_collations(shared)),
        )
        if not shared.ages:
            return
        ages = GaugeMetricFamily(f"{PREFIX}wraparound_age", "Age of the oldest database.", labels=["counter"])
        thresholds = GaugeMetricFamily(
            f"{PREFIX}wraparound_warning_age", "The age above which the status warns.", labels=["counter"]
        )
        for one in shared.ages:
            ages.add_metric([one.counter], one.age)
            thresholds.add_metric([one.counter], one.threshold)
        yield from (ages, thresholds)
        yield GaugeMetricFamily(
            f"{PREFIX}prepared_transaction_age_seconds",
            "Age of the oldest prepared transaction; 0 without one.",
            value=shared.prepared.age_s if shared.prepared else 0,
        )


def _listed(kind: str, names: Collection[str]) -> str:
    """Name a few objects and count the rest, which keeps the status small."""
    more = f" and {len(names) - NAMED} more" if len(names) > NAMED else ""
    return f"the {kind}{'s' if len(names) > 1 else ''} {', '.join(map(repr, sorted(names)[:NAMED]))}{more}"
