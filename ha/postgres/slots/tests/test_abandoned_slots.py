"""Which inactive replication slots `ha status` names."""

from __future__ import annotations

from contextlib import closing
from functools import partial
from types import SimpleNamespace

import pytest

from ha.postgres.slots import abandoned_slots
from ha.postgres.slots.abandoned_slots import GB, InactiveSlot, slot_warning, slot_warnings
from ha.tests.local_postgres import local_postgres, rows

ADDED_IN_17 = """
CREATE VIEW public.pg_replication_slots AS
SELECT *, false AS synced, now() AS inactive_since FROM pg_catalog.pg_replication_slots;
SET search_path = public, pg_catalog
"""
"""The installed PostgreSQL may be older than the image's."""


@pytest.mark.parametrize(
    ("slot", "expected"),
    [
        (InactiveSlot("s", 5, GB - 1, 1000), None),
        (InactiveSlot("s", 9000, 500), None),
        (InactiveSlot("s", 60, 500, 1), "is inactive and holds back VACUUM: "),
        (InactiveSlot("s", 60, GB - 1), "is inactive and retains WAL: "),
        (InactiveSlot("s", 5, 3 * GB, 9), "is inactive and retains over 2 GB of WAL and holds back VACUUM: "),
        (InactiveSlot("s", 5, is_lost=True), "has lost its WAL: "),
    ],
)
def test_a_slot_is_named_if_it_holds_something_back(slot: InactiveSlot, expected: str | None) -> None:
    warning = slot_warning("postgres-1", slot)
    if expected is None:
        assert warning is None
    else:
        assert warning.startswith(f"the replication slot s on postgres-1 {expected}")


def test_the_statement_in_the_warning_drops_the_slot(new_database, monkeypatch) -> None:
    monkeypatch.setattr(abandoned_slots, "GRACE_S", 0)
    with (
        local_postgres(new_database, "wal_level=logical") as postgres,
        closing(postgres.connect()) as session,
    ):
        poll = partial(rows, session)
        if session.server_version < 170000:
            poll(ADDED_IN_17)
        for name in ("left_behind", "node_1000_epoch_5"):
            poll("SELECT pg_create_logical_replication_slot(%s, 'pgoutput')", (name,))
        poll("SELECT pg_create_physical_replication_slot('never_used')")
        poll("CREATE TABLE changed ()")
        [warning] = slot_warnings("postgres-0", SimpleNamespace(poll=poll))
        assert "left_behind on postgres-0 is inactive and holds back VACUUM" in warning
        poll(warning[warning.index("SELECT") :])
        assert slot_warnings("postgres-0", SimpleNamespace(poll=poll)) == ()
