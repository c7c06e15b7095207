"""The checksum scan, against a real server whose files the tests damage."""

from __future__ import annotations

import errno
import os
import shutil
import subprocess
import threading
import time
from contextlib import closing, contextmanager
from dataclasses import replace

import psycopg2
import pytest

from ha.base.settings import Secrets, Settings
from ha.base.tests.test_settings import RAW
from ha.corruption import relation_files, scan
from ha.corruption.catalog import Catalog
from ha.corruption.page_checksum import PAGE
from ha.corruption.relation_files import DataFiles
from ha.corruption.scan import POLL_S, ChecksumScan
from ha.postgres.data_directory import Volume
from ha.postgres.server import Server
from ha.postgres.sessions import platform_sessions
from ha.tests.local_postgres import BINARIES, local_postgres

ROWS = "AS SELECT n, md5(n::text) AS t FROM generate_series(1, 1000) n"


class RunningServer(Server):
    pids = frozenset({1})


class Site:
    """A server with checksums, and a scan whose pauses the tests skip."""

    def __init__(self, postgres, root):
        settings = Settings.parse(RAW, Secrets(repmgr_password="hidden"), me="postgres-1")
        self.postgres, self.volume = postgres, Volume(root)
        self.volume.pgdata = postgres.folder / "data"
        settings = replace(settings, run=postgres.folder, port=postgres.port)
        self.server = RunningServer(settings, self.volume, lambda: None)
        self.restart_agent()

    def restart_agent(self):
        self.scan = ChecksumScan(self.volume, self.server, lambda: True)

    def sql(self, *statements, dbname="postgres"):
        with closing(self.postgres.connect(dbname)) as session, session.cursor() as cursor:
            for statement in statements:
                cursor.execute(statement)
            return cursor.fetchone()[0] if cursor.description else None

    def path(self, relation):
        return self.sql("CHECKPOINT", f"SELECT pg_relation_filepath({relation})")

    def flip(self, path, page=0):
        """Damage a page, or undo that."""
        with (self.volume.pgdata / path).open("r+b") as file:
            byte = os.pread(file.fileno(), 1, page * PAGE + 5000)[0]
            os.pwrite(file.fileno(), bytes([byte ^ 1]), page * PAGE + 5000)

    @contextmanager
    def damaged(self, path, page=0):
        self.flip(path, page)
        try:
            yield
        finally:
            self.flip(path, page)

    def step(self):
        self.scan._poll_at = 0.0
        return self.scan.run_once()

    def run(self, until=None):
        """Run the scan until a condition holds, or else until it is idle."""
        for _ in range(2000):
            self.step()
            has_job = self.scan._pass or self.scan._searches or self.scan._rescans or self.scan._written
            if until() if until else not has_job:
                return self.scan.corrupt
        raise AssertionError("the scan does not finish")

    def verify(self):
        self.scan.request_verification()
        return self.run()


@pytest.fixture(scope="module")
def postgres(new_database):
    def with_checksums(data):
        new_database(data)
        enable = [BINARIES[-1].with_name("pg_checksums"), "--enable", "--no-sync", data]
        subprocess.run(enable, check=True, stdout=subprocess.DEVNULL)

    with local_postgres(with_checksums) as postgres, pytest.MonkeyPatch.context() as patch:
        with closing(postgres.connect()) as admin:
            if admin.server_version < 170000:
                for name in ("event_triggers", "transaction_timeout"):
                    patch.delitem(platform_sessions.SUPERUSER_PARAMETERS, name)
            admin.cursor().execute("ALTER DATABASE template1 RENAME TO repmgr")
        yield postgres


@pytest.fixture
def whole_site(postgres, tmp_path):
    site = Site(postgres, tmp_path)
    yield site
    site.sql("DROP SCHEMA public CASCADE", "CREATE SCHEMA public", "SELECT pg_stat_reset()")
    if site.server._session:
        site.server._session.close()


@pytest.fixture
def site(whole_site, monkeypatch):
    """A site whose scan skips the system catalogs, to save time."""
    paths = DataFiles.paths

    def users_paths(*args, **kwargs):
        return (p for p in paths(*args, **kwargs) if relation_files.RelationFile.parse(p).filenode >= 16384)

    monkeypatch.setattr(DataFiles, "paths", users_paths)
    whole_site.sql(f"CREATE TABLE orders WITH (autovacuum_enabled = off) {ROWS}")
    whole_site.orders = whole_site.path("'orders'")
    return whole_site


@pytest.mark.full
def test_a_pass_accepts_all_that_postgresql_wrote_and_finds_damage_in_a_closed_database(whole_site):
    closed = whole_site.sql("SELECT oid FROM pg_database WHERE datname = 'template0'")
    with (
        whole_site.damaged(f"base/{closed}/1255", 2),
        whole_site.damaged(whole_site.path("'pg_shdescription'")),
    ):
        assert whole_site.verify() == (
            f"file base/{closed}/1255 of database template0",
            "pg_catalog.pg_shdescription",
        )
    assert whole_site.scan.verified_ago_s is None


def test_a_failed_query_leads_to_the_relation_and_dropping_it_clears_the_report(site):
    # SET TABLESPACE writes the new file without shared buffers, so the query below must read it.
    site.sql("SET allow_in_place_tablespaces = on", "CREATE TABLESPACE other LOCATION ''")
    site.sql("ALTER TABLE orders SET TABLESPACE other")
    site.verify()
    site.flip(site.path("'orders'"), 3)
    with pytest.raises(psycopg2.errors.DataCorrupted):
        site.sql("SELECT count(t) FROM orders")
    site.step()
    assert (site.scan.suspect, site.scan.failures) == (("database postgres",), 1)
    assert site.scan.verified_ago_s is None
    assert site.run() == ("postgres.public.orders",)
    assert site.scan.suspect == ()
    with pytest.raises(psycopg2.errors.DataCorrupted):
        site.sql("SELECT count(t) FROM orders")
    assert site.step() == POLL_S, "further failures on known damage start no search for a while"
    site.sql("DROP TABLE orders")
    assert site.run() == ()
    assert site.scan.suspect == ()


def test_after_a_rewind_only_the_written_files_are_verified_at_once(site):
    site.sql(f"CREATE TABLE untouched {ROWS}")
    untouched = site.path("'untouched'")
    for path in (site.orders, untouched):
        site.flip(path)
    os.utime(site.volume.pgdata / untouched, (0, 0))
    assert site.run() == ()
    site.scan.verify_files_written_since(time.time() - 60)
    assert site.run() == ("postgres.public.orders",)
    assert site.step() == POLL_S


def test_indexes_toast_and_forks_are_named_and_a_reindex_clears_the_report(site):
    site.sql(
        'CREATE INDEX "by\x1bn" ON orders (n)',
        "ALTER TABLE orders ALTER t SET STORAGE EXTERNAL",
        "INSERT INTO orders VALUES (0, repeat('x', 9000))",
        "VACUUM orders",
    )
    site.flip(site.path("'\"by\x1bn\"'"))
    site.flip(site.path("(SELECT reltoastrelid FROM pg_class WHERE relname = 'orders')"))
    site.flip(f"{site.orders}_vm")
    others = {"postgres.public.orders (TOAST)", "postgres.public.orders (visibility map)"}
    assert set(site.verify()) == {'postgres.public."by?n" (index)', *others}
    site.sql("REINDEX TABLE orders")
    assert set(site.run()) == others


def test_a_report_stays_until_the_last_bad_page_of_the_file_is_valid(site):
    with site.damaged(site.orders, 5):
        with site.damaged(site.orders, 1):
            assert site.verify()
        assert site.run(until=lambda: not (site.scan.corrupt and site.scan._rescans))
    assert site.run() == ()
    assert site.scan.verified_ago_s is None


@pytest.mark.parametrize("change", ["written", "truncated", "dropped"])
def test_a_page_that_changes_before_the_second_read_is_no_damage(site, change):
    site.flip(site.orders, 3)
    site.scan.request_verification()
    assert site.step() == scan.CONFIRM_S
    if change == "written":
        site.flip(site.orders, 3)
    else:
        site.sql("TRUNCATE orders" if change == "truncated" else "DROP TABLE orders", "CHECKPOINT")
    assert site.run(until=lambda: site.scan.corrupt or site.scan.verified_ago_s is not None) == ()


def test_a_torn_page_is_no_damage_while_its_write_is_stalled(site, monkeypatch):
    monkeypatch.setattr(Catalog, "writers", lambda _: {7})
    with site.damaged(site.orders):
        site.scan.request_verification()
        assert {site.step() for _ in range(5)} == {scan.CONFIRM_S}
        assert (site.scan.corrupt, site.scan.verified_ago_s) == ((), None)


def test_new_and_partial_pages_are_valid_but_a_zeroed_header_is_not(site):
    files, file = DataFiles(site.volume.pgdata), site.volume.pgdata / site.orders
    with file.open("ab") as opened:
        opened.write(bytes(PAGE) + b"half a page".ljust(4096))
    assert files.invalid(site.orders, range(64)) == {}
    with file.open("r+b") as opened:
        opened.write(bytes(512))
    assert list(files.invalid(site.orders, range(64))) == [0]


def test_a_later_segment_is_verified_with_its_block_numbers(site):
    site.sql("CREATE EXTENSION pageinspect")
    page = bytearray((site.volume.pgdata / site.orders).read_bytes()[:PAGE])
    checksum = site.sql(f"SELECT page_checksum('\\x{page.hex()}', 2 * 131072 + 1)")
    page[8:10] = checksum.to_bytes(2, "little", signed=True)
    (segment := site.volume.pgdata / f"{site.orders}.2").write_bytes(page * 2)
    assert list(DataFiles(site.volume.pgdata).invalid(f"{site.orders}.2", range(2))) == [0]
    segment.unlink()


@pytest.mark.parametrize("whole_volume", [False, True])
def test_an_unreadable_page_is_damage_unless_the_whole_volume_fails(site, monkeypatch, whole_volume):
    read = relation_files._pread

    def failing(file, pages, flags):
        if whole_volume or (str(file).endswith(site.orders) and 4 in pages):
            raise OSError(errno.EIO, "Input/output error")
        return read(file, pages, flags)

    monkeypatch.setattr(relation_files, "_pread", failing)
    if whole_volume:
        for _ in range(2):
            with pytest.raises(OSError, match="Input/output"):
                site.verify()
        assert (site.scan.corrupt, site.scan.verified_ago_s) == ((), None)
    else:
        assert site.verify() == ("postgres.public.orders",)


def test_a_pass_resumes_after_a_restart_and_repeated_requests_do_not_restart_it(site, monkeypatch):
    monkeypatch.setattr(relation_files, "BATCH", 1)
    monkeypatch.setattr(scan, "BATCH", 1)
    monkeypatch.setattr(scan, "SAVE_S", 0.0)
    site.scan.request_verification()
    site.run(until=lambda: site.scan._state.page == 4)
    under_way = time.time()
    with site.damaged(site.orders, 1):
        site.scan.request_verification()
        site.step()
        site.restart_agent()
        site.scan.request_verification()
        assert site.run() == ()
    assert time.time() - under_way < site.scan.verified_ago_s


def test_findings_survive_a_restart_but_not_a_clone(site):
    with site.damaged(site.orders):
        site.verify()
        site.restart_agent()
        site.step()
        assert site.scan.corrupt == ("postgres.public.orders",)
    version = site.volume.pgdata / "PG_VERSION"
    shutil.copy(version, version.with_name("copy")).rename(version)
    site.server.pids = frozenset({2})
    assert site.scan.corrupt == (), "even before the scan's thread has run"


def test_a_rewind_cancels_the_verification(site):
    site.verify()
    assert site.scan.verified_ago_s is not None
    site.volume.note(rewinding=True)
    site.step()
    site.volume.note(rewinding=False)
    site.restart_agent()
    site.scan._follow_data()
    assert site.scan._state.verified is None


def test_a_periodic_pass_starts_by_itself_and_an_idle_scan_reads_nothing(site, monkeypatch):
    (site.volume.root / "checksums.json").write_text('{"identity": ')
    with site.damaged(site.orders):
        with monkeypatch.context() as idle:
            idle.delattr(relation_files, "_pread")
            idle.setattr(site.server, "query", None)
            assert site.step() == POLL_S
        later = time.time() + 601
        monkeypatch.setattr(time, "time", lambda: later)
        assert site.run() == ("postgres.public.orders",)


def test_data_without_checksums_is_neither_corrupt_nor_verified(site, monkeypatch):
    monkeypatch.setattr(Catalog, "has_checksums", lambda _: False)
    with site.damaged(site.orders):
        assert site.verify() == ()
    assert site.scan.verified_ago_s is None


def test_a_pass_leaves_the_page_cache_as_it_is(site):
    files = DataFiles(site.volume.pgdata)
    with (site.volume.pgdata / site.orders).open("rb") as file:
        assert files.cached_batches(site.orders) == files.batches(site.orders)
        os.fsync(file.fileno())
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
    if files.cached_batches(site.orders):
        pytest.skip("this file system keeps its files in memory")
    site.verify()
    assert files.cached_batches(site.orders) == []


@pytest.mark.full
def test_a_busy_server_is_never_reported(site):
    stop, rounds = time.monotonic() + 15, []

    def churn():
        while time.monotonic() < stop:
            site.sql(f"CREATE TABLE busy {ROWS}, generate_series(1, 50) copies", "CREATE INDEX ON busy (t)")
            site.sql(
                "UPDATE orders SET n = n + 1", "CHECKPOINT", "DELETE FROM busy", "VACUUM", "DROP TABLE busy"
            )
            rounds.append(1)

    (writer := threading.Thread(target=churn)).start()
    reported = set()
    while writer.is_alive():
        site.scan.request_verification()
        site.step()
        reported.update(site.scan.corrupt)
    assert rounds
    assert reported == set()
    assert site.scan.verified_ago_s is not None
