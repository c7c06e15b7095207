"""A replay of CREATE TABLESPACE leaves the other data on the volume intact. The programs are the image's."""

import shutil
import tempfile
from pathlib import Path

import pytest

from ha.backup.tests.restore_pods import pod

pytestmark = [pytest.mark.full, pytest.mark.backup]

AFTER_THE_BACKUP = r"""
\! mkdir /var/lib/postgresql/near
CREATE TABLESPACE near LOCATION '/var/lib/postgresql/near';
CREATE TABLESPACE far LOCATION '/mnt/fast';
CREATE TABLE near TABLESPACE near AS SELECT 1 AS id;
CREATE TABLE far TABLESPACE far AS SELECT 1 AS id;
-- A standby writes its pages only after it has replayed a checkpoint.
CHECKPOINT;
SELECT pg_create_restore_point('point');
INSERT INTO near VALUES (2);
INSERT INTO far VALUES (2);
"""
AT_THE_POINT, AT_THE_END = ["1", "1"], ["1", "2", "1", "2"]


@pytest.fixture
def live():
    """A server with a backup. /mnt/fast is another file system than its volume."""
    # Not one of pytest's folders, which the container's user cannot enter.
    folder = Path(tempfile.mkdtemp(prefix="restore-pods-"))
    with pod(folder, "postgres-0", "/mnt/fast") as found:
        found.steps("create", "back_up")
        yield found
    shutil.rmtree(folder, ignore_errors=True)


def stop(live):
    live.steps("archive")
    live.run("pg_ctl", "-D", "pgdata", "stop")


def rows_in(live, data):
    options = "-c fsync=off -c archive_mode=off -c ident_file=/run/postgresql/pg_ident.conf"
    live.run("pg_ctl", "-D", data, "-l", "/tmp/log", "-o", options, "start")
    rows = live.psql("TABLE near; TABLE far")
    live.run("pg_ctl", "-D", data, "stop")
    return rows


def test_a_restore_and_its_undo_spare_the_tablespaces_of_the_set_aside_data(live):
    live.psql(AFTER_THE_BACKUP)
    stop(live)
    live.steps("set_aside", "restore_to_the_point")
    assert rows_in(live, "pgdata.before") == AT_THE_END
    assert rows_in(live, "pgdata") == AT_THE_POINT

    live.steps("set_aside", "restore")
    assert rows_in(live, "pgdata.before.2") == AT_THE_POINT
    live.steps("delete_set_aside_data")
    assert rows_in(live, "pgdata") == AT_THE_END
    assert len(live.run("find", "near", "/mnt/fast", "-name", "PG_*_*").split()) == 2


def test_set_aside_data_keeps_a_tablespace_that_was_inside_pgdata(live):
    live.psql(AFTER_THE_BACKUP.replace("postgresql/near", "postgresql/pgdata/near"))
    stop(live)
    live.steps("set_aside", "restore_to_the_point")
    assert rows_in(live, "pgdata") == AT_THE_POINT
    # The manual advises to start a copy.
    live.run("mv", "pgdata.before", "/tmp/copy")
    assert rows_in(live, "/tmp/copy") == AT_THE_END


def test_a_clone_from_a_backup_spares_the_tablespaces_of_the_present_data(live):
    live.psql(AFTER_THE_BACKUP)
    stop(live)
    live.steps("replay_a_backup")
    assert rows_in(live, "pgdata") == AT_THE_END


def test_a_standby_spares_the_tablespaces_of_the_set_aside_data(live):
    live.run("sh", "-ec", "pg_ctl -D pgdata stop; cp -a pgdata /tmp/standby")
    live.steps("start")
    live.psql(AFTER_THE_BACKUP)
    stop(live)
    live.steps("set_aside")
    # The standby gets the WAL from a folder, because the one container has no second set of locations for a primary.
    live.run(
        "sh",
        "-ec",
        """mv /tmp/standby pgdata; touch pgdata/standby.signal; cp pgdata.before/pg_wal/0* pgdata/pg_wal
        printf '%s\n' recovery_target_name=point recovery_target_action=shutdown >>pgdata/postgresql.auto.conf""",
    )
    live.steps("start_as_the_agent")
    replayed = "grep -q 'shutdown at recovery target' /tmp/log && [ ! -e pgdata/postmaster.pid ]"
    live.run("timeout", "60", "sh", "-c", f"until {replayed}; do sleep 0.1; done")
    assert rows_in(live, "pgdata.before") == AT_THE_END
