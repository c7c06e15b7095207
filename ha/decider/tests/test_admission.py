"""A real standby admits clients only when its primary sends it WAL."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest

from ha.base.settings import Settings
from ha.decider.action import Step
from ha.decider.decide import admit_readers
from ha.postgres.conninfo import slot_name
from ha.postgres.monitoring.status_query import STATUS, read_status
from ha.quorum.record import Epoch
from ha.tests.local_cluster import local_cluster
from ha.tests.waiting import until

pytestmark = pytest.mark.full


def test_a_walreceiver_that_only_connects_admits_no_clients(
    settings: Settings, new_database: Callable[[Path], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    with local_cluster(settings, new_database, monkeypatch) as cluster:
        primary, standby, slot = cluster.old, cluster.slow, slot_name(settings.self_member, Epoch(0))

        def admits() -> bool:
            # Each failing attempt has the state "streaming" for a moment, which a test cannot hit reliably.
            me = replace(read_status("postgres-1", standby.row(STATUS)), streaming=True)
            return admit_readers(SimpleNamespace(me=me, may_admit=True)) is Step.ADMIT_CLIENTS

        cluster.write(primary, standby)
        standby.crash()
        until(lambda: primary.sql("SELECT NOT bool_or(active) FROM pg_replication_slots"))
        primary.sql(f"SELECT pg_drop_replication_slot('{slot}')")
        standby.start()
        until(lambda: f'slot "{slot}" does not exist' in (standby.folder / "log").read_text())
        assert not admits()

        primary.sql(f"SELECT pg_create_physical_replication_slot('{slot}')")
        cluster.write(primary, standby)
        assert admits()
