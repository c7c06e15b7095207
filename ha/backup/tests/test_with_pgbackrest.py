"""Keys, listing, expiry and a full volume with the real pgBackRest and PostgreSQL, and the built-in S3 server."""

import json
import os
import re
import ssl
import subprocess
import threading
import time
from dataclasses import replace
from datetime import UTC, datetime
from functools import partial
from io import StringIO
from types import SimpleNamespace

import pytest
from rich.console import Console

from ha.backup import pgbackrest, repository_config
from ha.backup.base_backups.backups import READ_EVERY_S
from ha.backup.base_backups.completeness import assess
from ha.backup.base_backups.expiry import Expiry, full_backups_to_keep
from ha.backup.failure import failed
from ha.backup.identity.copy_or_replacement import Installation, Place
from ha.backup.pgbackrest import SESSION
from ha.backup.recovery_target import RecoveryPoint
from ha.backup.restore.archive_reader import ArchiveReader
from ha.backup.s3 import s3_server
from ha.backup.s3.read_only_access import ReadOnlyAccess, clone_passphrase
from ha.backup.s3.s3_server import Folder, Server
from ha.backup.s3.signature import Keys
from ha.backup.wal_archiving.archive_index import ArchiveIndex
from ha.backup.wal_archiving.archive_position import ArchiveTerm
from ha.base.process import CommandFailed, run
from ha.base.tests.test_settings import backup_settings
from ha.commands.status import Report, render
from ha.node.api import Endpoints
from ha.postgres.limits.disk_space import disk_space_of
from ha.postgres.wal.wal_names import Segment
from ha.quorum.record import Epoch
from ha.tests.certificates import install
from ha.tests.image_programs import image_program
from ha.tests.local_postgres import BINARIES, local_postgres

pytestmark = [pytest.mark.full, pytest.mark.backup]

LINEAGE, OWNER = "20261218-210405-3f9c", Installation("ours", Place("kube-flask/postgres"))


@pytest.fixture
def small_volume(tmp_path):
    """Put the repository on a file system of its own. A test must request this before `repository`."""
    if os.getuid():
        pytest.skip("mounting a file system needs root")
    (volume := tmp_path / "store").mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=40m", "tmpfs", volume], check=True)
    yield volume
    subprocess.run(["umount", "--lazy", volume], check=True)


@pytest.fixture
def bucket(tmp_path):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    certificate, key = install(tmp_path, "localhost")
    context.load_cert_chain(certificate, key)
    server = Server(0, Folder(tmp_path / "store"), Keys("old", "old secret"), lambda: context, "127.0.0.1")
    threading.Thread(target=server.serve_forever, daemon=True).start()
    mounted = tmp_path / "mounted"
    mounted.mkdir()
    files = {"password": "a", "access-key-id": "old", "secret-access-key": "old secret"}
    for name, text in (files | {"ca.crt": (tmp_path / "ca.crt").read_text()}).items():
        (mounted / name).write_text(text)
    yield SimpleNamespace(server=server, mounted=mounted)
    server.shutdown()
    server.server_close()


@pytest.fixture
def repository(settings, bucket, new_database, monkeypatch):
    """A pgBackRest with a new stanza, and a function that makes a backup and archives its WAL."""

    def with_large_segments(data):
        new_database(data)
        resetwal = [BINARIES[-1].with_name("pg_resetwal"), "--wal-segsize=16", data]
        subprocess.run(resetwal, user="postgres" if os.getuid() == 0 else None, cwd="/", check=True)

    monkeypatch.setenv("PATH", f"{image_program('postgres', 'pgbackrest').parent}:{os.environ['PATH']}")
    monkeypatch.setattr(repository_config, "HOME", "postgres")
    monkeypatch.setattr(pgbackrest, "SESSION", {})
    with local_postgres(with_large_segments, "min_wal_size=32MB", "wal_keep_size=1GB") as postgres:
        s3 = backup_settings("s3", host="localhost", port=bucket.server.server_port, bucket="b", region="r")
        data = postgres.folder / "data"
        own = replace(settings, backup=s3, run=postgres.folder, volume=postgres.folder, port=postgres.port)
        tool = ArchiveReader(own, bucket.mounted)
        tool.configure(LINEAGE)
        monkeypatch.setenv("PGBACKREST_PG1_PATH", str(data))
        tool.create(LINEAGE)

        def archive():
            [(current,)] = postgres.query("SELECT pg_walfile_name(pg_switch_wal())")
            for file in sorted((data / "pg_wal").glob("0*")):
                if file.name <= current:
                    tool.push(LINEAGE, file)

        def back_up(kind):
            run(tool.backup(LINEAGE, kind, owner=OWNER), timeout_s=120)
            archive()

        back_up.archive, back_up.postgres = archive, postgres
        yield tool, back_up


def test_replaced_keys_are_used_and_deleted_ones_are_kept(repository, bucket):
    tool, back_up = repository
    bucket.server.RequestHandlerClass.keys = Keys("new", "new secret")
    with pytest.raises(CommandFailed) as refused:
        tool.create(LINEAGE)
    assert "403" in failed(refused.value)
    (bucket.mounted / "access-key-id").write_text("new")
    (bucket.mounted / "secret-access-key").write_text("new secret")
    back_up("full")
    for name in ("access-key-id", "secret-access-key", "password"):
        (bucket.mounted / name).unlink()
    assert len(tool.stanza(LINEAGE).backups) == 1


def test_a_clone_restores_with_its_own_passphrase_and_can_change_nothing(
    repository, bucket, settings, tmp_path
):
    tool, back_up = repository
    back_up("full")
    bucket.server.RequestHandlerClass.read_only = ReadOnlyAccess("a")
    (mounted := tmp_path / "of-clone").mkdir()
    (mounted / "password").write_text(clone_passphrase("a"))
    volume = backup_settings(
        "volume", host="localhost", port=bucket.server.server_port, bucket="b", region="r"
    )
    clone = ArchiveReader(replace(settings, backup=volume), mounted)
    clone.configure_reader()

    def stored():
        return {file: file.read_bytes() for file in (tmp_path / "store").rglob("*") if file.is_file()}

    before, stanza, data = stored(), clone.stanza(LINEAGE), tmp_path / "restored"
    [backup] = stanza.backups
    assert stanza == tool.stanza(LINEAGE)
    run(clone.restore(LINEAGE, backup.label, data), timeout_s=120)
    run(clone.fetch_file(LINEAGE, data, stanza.last.name, tmp_path / "segment"), timeout_s=120)
    assert (tmp_path / "segment").stat().st_size == 16 << 20
    [segment] = clone.segments_in(stanza, [stanza.last.name[:16]]).popitem()[1:]
    get = clone.command("repo-get", segment.path)
    assert subprocess.run(get, check=True, capture_output=True).stdout.startswith(b"\x28\xb5\x2f\xfd"), "zstd"

    for words in (("repo-put", "note"), ("repo-rm", segment.path), ("--recurse", "repo-rm", "backup")):
        refused = subprocess.run(clone.command(*words), input="", capture_output=True, text=True, check=False)
        assert "AccessDenied" in refused.stderr, words
    assert stored() == before


def test_keys_and_a_ca_that_are_added_later_are_used(repository, bucket):
    tool, _ = repository
    added = {file: file.read_text() for file in bucket.mounted.iterdir() if file.name != "password"}
    for file in added:
        file.unlink()
    tool.configure(LINEAGE)
    for file, text in added.items():
        file.write_text(text)
    assert tool.stanza(LINEAGE).archive


def test_a_backup_follows_one_that_was_made_in_a_pod_with_another_time_zone(repository, monkeypatch):
    tool, back_up = repository
    for zone in ("JST-9", "UTC"):
        monkeypatch.setenv("TZ", zone)
        # The machine's PostgreSQL may lack a parameter of PGOPTIONS.
        run(tool.backup(LINEAGE, "full", owner=OWNER), timeout_s=120, env=SESSION | {"PGOPTIONS": ""})
        back_up.archive()
    assert len(tool.stanza(LINEAGE).backups) == 2


def test_expiry_deletes_exactly_what_is_older_than_the_needed_backup(repository):
    tool, back_up = repository
    for kind in ("full", "incr", "full", "incr", "full"):
        back_up(kind)
    made = tool.stanza(LINEAGE).backups
    assert len(made) == 5
    run(tool.expire(LINEAGE, full_backups_to_keep(made, made[2])), timeout_s=120)
    stanza = tool.stanza(LINEAGE)
    [span] = tool.spans(stanza, RecoveryPoint())
    assert stanza.backups == span.backups == made[2:]
    assert span.wal[0].number == made[2].first


def test_expiry_counts_a_full_backup_that_was_interrupted_before_it_was_listed(repository, tmp_path):
    tool, back_up = repository
    back_up("full")
    back_up("full")
    needed = tool.stanza(LINEAGE).backups[1]
    lists = {file: file.read_bytes() for file in (tmp_path / "store").rglob("backup.info*")}
    back_up("full")
    for file, content in lists.items():
        file.write_bytes(content)
    assert len(tool.stanza(LINEAGE).backups) == 2
    run(tool.expire(LINEAGE, full_backups_to_keep(tool.full_backups(LINEAGE), needed)), timeout_s=120)
    # pgBackRest has listed the third backup, which must not take the place of the needed one.
    kept, _ = tool.stanza(LINEAGE).backups
    assert kept == needed


def test_a_backup_that_does_not_fit_leaves_space_for_wal_and_for_the_expiry(
    small_volume, repository, monkeypatch
):
    tool, back_up = repository
    monkeypatch.setenv("PGBACKREST_JOB_RETRY", "0")
    # Many small objects take the volume's last bytes, as the files of a large database do.
    monkeypatch.setenv("PGBACKREST_REPO1_BUNDLE_SIZE", "1MiB")
    back_up("full")
    back_up("full")
    (small_volume / "other").write_bytes(bytes(disk_space_of(small_volume).free - (3 << 20)))
    with pytest.raises(CommandFailed) as refused:
        back_up("full")
    assert ") is full: enlarge it" in failed(refused.value)
    assert tool.space() == {"free": pytest.approx(2.5 * 2**20, abs=2**19), "size": 40 << 20}
    back_up.archive()

    (small_volume / "more").write_bytes(bytes(disk_space_of(small_volume).free - (100 << 10)))
    back_up.postgres.query("CREATE TABLE later ()")
    with pytest.raises(CommandFailed, match="StorageFull"):
        back_up.archive()
    run(tool.expire(LINEAGE, 1), timeout_s=120)
    back_up.archive()
    assert len(tool.stanza(LINEAGE).backups) == 1


def test_only_a_superseded_backup_that_never_had_its_wal_is_discarded(repository, tmp_path):
    tool, back_up = repository
    for kind in ("full", "full", "full", "incr", "full"):
        back_up(kind)
    good, failure, base, incremental, newest = made = tool.stanza(LINEAGE).backups
    for lost in (failure, base, newest):
        next((tmp_path / "store").rglob(f"{Segment(lost.first, 1).name}-*")).unlink()

    def read(also):
        stanza, index = tool.stanza(LINEAGE), ArchiveIndex(ArchiveTerm(0, 1, (), 0))
        runs = index.check(tool.names(stanza), newest.last, [], partial(tool.segments_in, stanza))
        return assess(stanza, runs, newest.last)

    expiry, listing, wal = Expiry(), read(()), tool.segments_since(tool.stanza(LINEAGE), 0)
    expiry.note(listing, made)
    listing = expiry.run_once(tool, listing, 14, read, partial(run, timeout_s=120))
    assert (listing.stored, expiry.error) == ((good, base, incremental, newest), "")
    assert tool.segments_since(listing.stanza, 0) == wal


def test_listings_take_as_long_as_the_repository_keeps_answering(repository, bucket, monkeypatch):
    tool, back_up = repository
    back_up("full")
    handler, delay_s = bucket.server.RequestHandlerClass, 0.5
    get = handler.do_GET

    def slowly(request):
        time.sleep(delay_s)
        get(request)

    monkeypatch.setattr(handler, "do_GET", slowly)
    monkeypatch.setattr(pgbackrest, "SECONDS", 2)
    began = time.monotonic()
    assert tool.stanza(LINEAGE).backups
    assert time.monotonic() - began > pgbackrest.SECONDS
    delay_s = 10
    with pytest.raises(CommandFailed, match="no progress for 2 s"):
        tool.stanzas()


def test_a_backup_with_several_processes_is_complete(repository, monkeypatch):
    tool, back_up = repository
    monkeypatch.setattr(pgbackrest, "parallel_jobs", lambda share: 4)
    output = run([*tool.backup(LINEAGE, "full", owner=OWNER), "--log-level-console=detail"], timeout_s=120)
    back_up.archive()
    assert "P02 DETAIL: backup file" in output
    assert "status: ok" in tool._run("--verbose", "--output=text", "verify", lineage=LINEAGE)


def test_the_warnings_follow_the_repository(small_volume, repository, world, monkeypatch):
    tool, back_up = repository
    back_up("full")
    back_up("full")
    settings = replace(world.instance.settings, backup=backup_settings("volume"))
    backups, voter = world.instance.backups, world.instance.voter
    backups._settings, backups._schedule, voter.primary_in_epoch = settings, settings.backup, Epoch(0)
    archiving, first = backups.archiving, tool.stanza(LINEAGE).backups[0]
    archiving.tool, archiving.term = tool, ArchiveTerm(Epoch(0), 1, (), 0)
    archiving.lineage, archiving.is_open, archiving.archived = LINEAGE, True, tool.stanza(LINEAGE).last
    monkeypatch.setattr(world.postgres, "query", lambda *_, **__: [(int(time.time()),)])
    # A lineage that has just begun may have a window of any length.
    monkeypatch.setattr("ha.backup.base_backups.completeness.began", lambda _: datetime.now(UTC))
    endpoints = Endpoints(world.instance, world.decider)

    def reported():
        """Return the runbooks that `ha status` names, the volume's free share, and the metric of a short window."""
        world.now += READ_EVERY_S + 1
        backups.run_once()
        node = json.loads(json.dumps(endpoints.status(None).body))
        text = StringIO()
        render(Report((node,), (), (), settings.backup), "kube-flask", Console(file=text, width=400))
        found = dict(re.findall(r"^kube_flask_(\w+) (\S+)$", endpoints.metrics(None).body, re.MULTILINE))
        share = float(found["backup_volume_free_bytes"]) / float(found["backup_volume_size_bytes"])
        return re.findall(r"runbook (\w+)", text.getvalue()), share < 0.25, found["recovery_window_short"]

    assert reported() == ([], False, "0.0")
    # On a busy database, the archive lags behind the newest backup, and parallel uploads arrive out of order.
    back_up.postgres.query("CREATE TABLE busy AS SELECT generate_series(1, 10000)")
    run(tool.backup(LINEAGE, "incr", owner=OWNER), timeout_s=120)
    [(latest,)] = back_up.postgres.query(
        "INSERT INTO busy VALUES (0) RETURNING pg_walfile_name(pg_switch_wal())"
    )
    tool.push(LINEAGE, back_up.postgres.folder / "data" / "pg_wal" / latest)
    assert reported() == ([], False, "0.0")
    assert backups.status["running"] == "incr"
    back_up.archive()
    archiving.archived = tool.stanza(LINEAGE).last
    assert reported() == ([], False, "0.0")
    assert backups.status["running"] == ""
    (small_volume / "other").write_bytes(bytes(disk_space_of(small_volume).free - (8 << 20)))
    assert reported() == (["BackupVolumeAlmostFull"], True, "0.0")
    (small_volume / "other").unlink()
    # A bucket's expiry rule deletes the oldest objects first.
    next(small_volume.rglob(f"{Segment(first.first, 1).name}-*")).unlink()
    assert reported() == (["RecoveryWindowShort"], False, "1.0")


def test_a_lineage_is_deleted_however_long_that_takes(repository, tmp_path, monkeypatch):
    tool, back_up = repository
    back_up("full")
    delete = Folder.delete

    def slowly(folder, path):
        time.sleep(1.5 * (path.name == "backup.manifest"))
        delete(folder, path)

    def scaled_down(command, timeout_s, **more):
        return run(command, timeout_s=1 if "stanza-delete" in command else timeout_s, **more)

    monkeypatch.setattr(Folder, "delete", slowly)
    monkeypatch.setattr(s3_server, "PAGE", 2)
    monkeypatch.setattr(pgbackrest, "run", scaled_down)
    monkeypatch.delenv("PGBACKREST_PG1_PATH")
    tool.forget(LINEAGE)
    assert [file for file in (tmp_path / "store").rglob("*") if file.is_file()] == []
