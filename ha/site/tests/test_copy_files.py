"""What a takeover promises comes from the copy's own files."""

import os
import subprocess
from contextlib import closing

import pytest

from ha.postgres.wal.wal_names import parse_lsn
from ha.site.copy_files import is_consistent, last_commit, wal_end
from ha.tests.local_postgres import BINARIES, local_postgres, rows

pytestmark = [pytest.mark.full, pytest.mark.skipif(not BINARIES, reason="PostgreSQL is not installed")]


def new_database(data):
    """The fixture of this name has smaller WAL segments than the agents expect."""
    user = "postgres" if os.getuid() == 0 else None
    subprocess.run([BINARIES[-1], "--no-sync", "--username=postgres", data], user=user, cwd="/", check=True)


def test_the_last_commit_is_read_from_the_wal_and_a_fresh_backup_is_not_consistent(tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", str(BINARIES[-1].parent), prepend=":")
    with local_postgres(new_database) as server, closing(server.connect()) as session:

        def ask(query):
            return rows(session, query)[0][0]

        data = server.folder / "data"
        ask("SELECT pg_create_physical_replication_slot('keeps_wal', true)")
        before = ask("CREATE TABLE t (); SELECT clock_timestamp()")
        after = ask("SELECT clock_timestamp()")
        # The newest segment gets a record, but no commit.
        ask("SELECT pg_switch_wal()")
        ask("CHECKPOINT; SELECT 1")
        written = parse_lsn(ask("SELECT pg_current_wal_flush_lsn()::text"))
        timeline, end = wal_end(data)
        assert (timeline, end >= written) == (1, True)
        assert before <= last_commit(data, end) <= after
        assert is_consistent(data)
        source = f"--dbname=host={server.folder} port={server.port} user=postgres"
        backup = "pg_basebackup", f"--pgdata={tmp_path / 'copy'}", source, "--checkpoint=fast", "--no-sync"
        subprocess.run(backup, check=True)
        assert not is_consistent(tmp_path / "copy")
        # Without a commit, the checkpoint's time counts, which has whole seconds.
        assert abs((last_commit(data, 0) - after).total_seconds()) < 600
