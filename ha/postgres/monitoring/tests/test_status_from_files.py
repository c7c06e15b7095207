"""Tests for reading the status of a standby that refuses sessions from its files and processes."""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Iterator, Mapping
from contextlib import closing, contextmanager
from pathlib import Path

import psycopg2
import psycopg2.extensions
import pytest

from ha.postgres.monitoring.status_from_files import (
    StatusFromFiles,
    Wal,
    awaited_segment,
    is_at_end,
    is_consistent,
    status_from_wal,
)
from ha.postgres.wal.wal_names import parse_lsn
from ha.tests.local_postgres import BINARIES, await_session
from ha.tests.waiting import until

READY = {
    "Minimum recovery ending location": "0/64",
    "Backup start location": "0/0",
    "End-of-backup record required": "no",
}


@pytest.mark.parametrize(
    ("control", "end", "expected"),
    [
        pytest.param({}, 100, True, id="all is replayed"),
        pytest.param({}, 99, False, id="its data is newer than its WAL, as after a rewind"),
        pytest.param({"Backup start location": "0/20"}, 100, False, id="an unfinished base backup"),
        pytest.param(
            {"End-of-backup record required": "yes"}, 100, False, id="the end-of-backup record is missing"
        ),
    ],
)
def test_data_is_consistent_where_postgresql_could_end_its_recovery(
    control: Mapping[str, str], end: int, expected: bool
) -> None:
    assert is_consistent({**READY, **control}, end) is expected


@pytest.mark.parametrize(
    ("wal", "streams", "expected"),
    [
        pytest.param(
            Wal(1, 7, 7, consistent=True), False, ("standby", True, False), id="it can vote and be promoted"
        ),
        pytest.param(Wal(1, 7, 7), False, ("starting", False, False), id="it lacks WAL"),
        pytest.param(Wal(1, 7, 7), True, ("standby", False, True), id="it receives"),
    ],
)
def test_the_status_depends_on_consistency_and_streaming(
    wal: Wal, streams: bool, expected: tuple[str, bool, bool]
) -> None:
    found = status_from_wal("postgres-1", wal, streams=streams, upstream=None)
    assert (found.role, found.has_replayed_all_wal, found.streaming) == expected
    assert (found.lsn, found.received) == (7, 7)


def test_the_awaited_segment_is_read_from_the_process_title(tmp_path: Path) -> None:
    (tmp_path / "7").mkdir()
    (tmp_path / "7" / "stat").write_text("7 (postgres) S 1 0")
    title = tmp_path / "7" / "cmdline"
    for activity in ("recovering", "waiting for"):
        title.write_text(f"postgres: postgres-1: startup {activity} 000000220000000200000005")
        assert awaited_segment(tmp_path) == 2 * 256 + 5
    (tmp_path / "7" / "stat").write_text("7 (postgres) R 1 0")
    assert awaited_segment(tmp_path) is None
    # The startup process is running: it is either rereading a partial last record, or has more WAL to replay.
    segment = 16 << 20
    assert [is_at_end(lsn, tmp_path) for lsn in (517 * segment, 518 * segment)] == [True, False]


class Crashed:
    """A real local PostgreSQL that can be crashed and then started as a standby."""

    def __init__(self, folder: Path) -> None:
        self.data, self._folder = folder / "data", folder
        self._user = "postgres" if os.getuid() == 0 else None
        initdb = [BINARIES[-1], "-D", self.data, "--no-sync", "--username=postgres", "--auth=trust"]
        subprocess.run(initdb, check=True, user=self._user, stdout=subprocess.DEVNULL)

    @contextmanager
    def runs(self) -> Iterator[int]:
        options = ("listen_addresses=", f"unix_socket_directories={self._folder}", "fsync=off")
        flags = [part for option in options for part in ("-c", option)]
        with (self._folder / "log").open("a") as log:
            command = [BINARIES[-1].parent / "postgres", "-D", self.data, *flags]
            process = subprocess.Popen(command, user=self._user, stderr=log)
        try:
            yield process.pid
        finally:
            process.send_signal(signal.SIGQUIT)
            process.wait(10)

    def connect(self) -> psycopg2.extensions.connection:
        return psycopg2.connect(host=str(self._folder), user="postgres", dbname="postgres")


@pytest.fixture
def crashed() -> Iterator[Crashed]:
    if not BINARIES:
        pytest.skip("no PostgreSQL is installed below /usr/lib/postgresql")
    folder = Path(tempfile.mkdtemp(prefix="ha-pg-"))
    if os.getuid() == 0:
        shutil.chown(folder, "postgres")
    yield Crashed(folder)
    shutil.rmtree(folder)


def _import_with_savepoints(server: Crashed) -> int:
    """Crash after a checkpoint, during a transaction with 100 savepoints. Return the flush LSN."""
    with (
        server.runs(),
        closing(await_session(server.connect, 10)) as importing,
        closing(server.connect()) as other,
    ):
        with importing.cursor() as cursor:
            cursor.execute("CREATE TABLE imported (id int)")
            for number in range(100):
                cursor.execute("SAVEPOINT one; INSERT INTO imported VALUES (%s); RELEASE one", (number,))
        other.autocommit = True
        with other.cursor() as cursor:
            cursor.execute("CHECKPOINT")
            cursor.execute("CREATE TABLE after_the_checkpoint ()")
            cursor.execute("SELECT pg_current_wal_flush_lsn()::text")
            [(lsn,)] = cursor.fetchall()
    return parse_lsn(lsn)


def _show_processes(postmaster: int, proc: Path) -> None:
    """Link only this server's processes into a fake /proc, since other servers may run on this machine."""
    listed = subprocess.run(["pgrep", "-P", str(postmaster)], capture_output=True, text=True, check=False)
    for pid in listed.stdout.split():
        if not (proc / pid).is_symlink():
            (proc / pid).symlink_to(f"/proc/{pid}")


@pytest.mark.full
def test_the_wal_end_is_found_after_a_crash_in_a_transaction_with_many_savepoints(
    crashed: Crashed, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PATH", f"{BINARIES[-1].parent}:{os.environ['PATH']}")
    flushed = _import_with_savepoints(crashed)
    (crashed.data / "standby.signal").touch()
    with crashed.runs() as postmaster:
        server = StatusFromFiles("postgres-1", crashed.data, tmp_path)

        def read():
            _show_processes(postmaster, tmp_path)
            return server.read()

        found = until(read, within_s=10, every_s=0.1)
        with pytest.raises(psycopg2.OperationalError, match="not yet accepting connections"):
            crashed.connect()
    assert (found.role, found.has_replayed_all_wal, found.lsn) == ("standby", True, flushed)
