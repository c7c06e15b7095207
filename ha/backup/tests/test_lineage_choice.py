"""Recording a lineage on a real server."""

import threading
from contextlib import closing
from types import SimpleNamespace

import pytest

from ha.backup.identity.copy_or_replacement import Installation
from ha.backup.wal_archiving.lineage_choice import LineageChoice
from ha.databases.platform_tables import ARCHIVE
from ha.tests.local_postgres import await_row, local_postgres


@pytest.mark.full
def test_a_lineage_that_begins_in_doubt_waits_for_the_standbys(settings, new_database):
    with local_postgres(new_database) as postgres, closing(postgres.connect()) as admin:

        def connect(dbname):
            session = postgres.connect()
            session.cursor().execute("SET synchronous_commit = local")
            return session

        def record(lineage, doubt):
            choice._record_in_database(lineage, doubt)
            recorded.append(lineage)

        recorded, cursor = [], admin.cursor()
        server, installation = SimpleNamespace(connect=connect), SimpleNamespace(now=Installation("ours"))
        choice = LineageChoice(settings, None, server, None, installation)
        cursor.execute(f"CREATE SCHEMA kube_flask; {ARCHIVE}")
        cursor.execute("ALTER SYSTEM SET synchronous_standby_names = absent")
        cursor.execute("SELECT pg_reload_conf()")
        await_row(postgres, "SELECT WHERE current_setting('synchronous_standby_names') <> ''")
        # Commits wait only once the checkpointer has reloaded.
        cursor.execute("CHECKPOINT")
        record("first", "")
        doubted = threading.Thread(target=record, args=("second", "it has another timeline"))
        doubted.start()
        await_row(postgres, "SELECT FROM pg_stat_activity WHERE wait_event = 'SyncRep'")
        assert recorded == ["first"]
        cursor.execute("ALTER SYSTEM RESET synchronous_standby_names")
        cursor.execute("SELECT pg_reload_conf()")
        doubted.join()
        assert recorded == ["first", "second"]
