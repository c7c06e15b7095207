"""A data directory is neither deleted nor renamed while a real server runs in it, and only then."""

import os
import signal
import subprocess
from contextlib import closing
from pathlib import Path

import pytest

from ha.postgres import running_server
from ha.postgres.data_directory import Volume
from ha.postgres.data_removal import ByOperator, NoKnownCopy, move_data, remove_data
from ha.postgres.running_server import ServerRuns, postmaster_in
from ha.postgres.set_aside_report import SetAsideReport
from ha.postgres.tablespace_locations import vacate_tablespace_locations
from ha.postgres.version import major_of
from ha.tests.local_postgres import local_postgres
from ha.tests.waiting import until

DELETE = ByOperator("ha restore --done")


@pytest.fixture
def before(postgres, monkeypatch):
    """The data directory of a running server, which was renamed under it."""
    monkeypatch.setattr(running_server, "EXIT_S", 0.01)
    data = (postgres.folder / "data").rename(postgres.folder / "pgdata.before")
    yield data
    data.rename(postgres.folder / "data")


@pytest.mark.parametrize(
    "change",
    [
        pytest.param(lambda data: remove_data(data, DELETE), id="delete"),
        pytest.param(lambda data: remove_data(data.parent, DELETE), id="delete the parent"),
        pytest.param(lambda data: remove_data(data, NoKnownCopy("")), id="set aside"),
        pytest.param(lambda data: move_data(data, data.with_name("other")), id="rename"),
    ],
)
def test_the_directory_of_a_running_server_stays(before, change):
    with pytest.raises(ServerRuns, match="runs in"):
        change(before)
    assert (before / "PG_VERSION").exists()


@pytest.mark.parametrize("is_clone", [False, True])
def test_new_data_does_not_replace_that_of_a_running_server(before, is_clone):
    volume = Volume(before.parent)
    volume.pgdata = before
    volume.incoming.mkdir(exist_ok=True)
    with pytest.raises(ServerRuns):
        volume.adopt_incoming(is_clone=is_clone)
    assert (before / "PG_VERSION").exists()


def test_the_tablespace_of_a_running_server_stays(before, tmp_path):
    volume, link = Volume(before.parent), before / "pg_tblspc" / "16384"
    (folder := tmp_path / f"PG_{major_of(before)}_1").mkdir()
    link.symlink_to(tmp_path)
    try:
        with pytest.raises(ServerRuns):
            vacate_tablespace_locations(volume, volume.incoming)
        assert (link / folder.name).exists()
    finally:
        link.unlink()


def test_the_status_does_not_advise_deleting_it(before):
    report = SetAsideReport("postgres-0", before.parent)
    report.refresh()
    [listed] = report.directories()
    assert listed["pid"] == int((before / "postmaster.pid").read_text().split()[0])
    [warning] = report.warnings
    assert "runs in pgdata.before" in warning
    assert "--done" not in warning


def test_a_stale_pid_file_and_other_processes_block_nothing(before):
    """The file names a living postmaster, of another directory. A shell has its working directory here."""
    stale = before.with_name("pgdata")
    stale.mkdir()
    (stale / "postmaster.pid").write_text((before / "postmaster.pid").read_text())
    with subprocess.Popen(["cat"], cwd=stale, stdin=subprocess.PIPE):
        remove_data(stale, DELETE)
    assert not stale.exists()


def test_a_backend_that_hangs_after_a_crash_blocks_nothing(new_database):
    with local_postgres(new_database) as server, closing(server.connect()) as session:
        data, backend = server.folder / "data", session.get_backend_pid()
        os.kill(backend, signal.SIGSTOP)
        try:
            os.kill(postmaster_in(data), signal.SIGKILL)
            until(lambda: postmaster_in(data) is None)
            assert Path(f"/proc/{backend}/cwd").resolve() == data
        finally:
            os.kill(backend, signal.SIGKILL)
