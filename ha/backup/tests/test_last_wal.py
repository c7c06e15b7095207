"""A real primary is stopped under a writer. The WAL that `ha restore` then archives has every acknowledged row."""

import shutil
import signal
import subprocess
import threading
from contextlib import closing, suppress
from itertools import count
from unittest.mock import MagicMock, Mock

import psycopg2
import pytest

from ha.backup.restore import restore_in_place
from ha.backup.restore.requested_target import RecoveryTarget
from ha.backup.restore.restore_in_place import NOT_STOPPED, InPlaceRestore
from ha.backup.wal_archiving.archiving import ArchivePosition, ArchiveTerm
from ha.postgres.data_directory import Volume
from ha.postgres.wal.wal_names import Segment, segment_of
from ha.tests.local_cluster import local_cluster
from ha.tests.waiting import until

pytestmark = pytest.mark.full


def write(server, acknowledged):
    with suppress(psycopg2.Error), closing(server.connect()) as session, session.cursor() as cursor:
        for number in count():
            cursor.execute("INSERT INTO t VALUES (%s)", (number,))
            acknowledged.append(number)


@pytest.mark.parametrize("how", [signal.SIGINT, signal.SIGQUIT], ids=["fast shutdown", "fenced"])
def test_a_replay_of_the_archive_has_every_acknowledged_row(settings, new_database, monkeypatch, how):
    monkeypatch.setattr(restore_in_place, "BATCH_S", 0)
    with local_cluster(settings, new_database, monkeypatch) as cluster:
        primary, backup, acknowledged = cluster.old, cluster.new, []
        backup.crash(signal.SIGINT)
        first = segment_of(Volume(backup.folder).checkpoint())
        position = ArchivePosition("lineage", ArchiveTerm(0, 1, (), 0), Segment(first - 1, 1))
        restore = InPlaceRestore(
            MagicMock(), Volume(primary.folder), lambda _: primary.crash(how), Mock(), Mock()
        )

        def push(lineage, file, timeout_s):
            assert restore.begin(RecoveryTarget(lineage, "latest")), "no data is set aside during an upload"
            subprocess.run(["cp", "-a", file, backup.data / "pg_wal"], check=True)

        tool = Mock(push=push)
        assert restore.archive(tool, position) == NOT_STOPPED
        primary.sql("SELECT pg_switch_wal()")
        writer = threading.Thread(target=write, args=(primary, acknowledged))
        writer.start()
        until(lambda: len(acknowledged) > 100)
        restore.stop()
        writer.join()
        assert [restore.archive(tool, position) for _ in range(2)] == [1, 0]
        shutil.move(backup.data / "standby.signal", backup.data / "recovery.signal")
        (backup.data / "postgresql.auto.conf").write_text("restore_command = 'false'\n")
        backup.start()
        until(lambda: not backup.sql("SELECT pg_is_in_recovery()"))
        assert set(backup.sql("SELECT array_agg(n) FROM t") or ()) >= set(acknowledged)
