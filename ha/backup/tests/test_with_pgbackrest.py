"""Replaced keys, listing and expiry with the real pgBackRest and PostgreSQL, and the built-in S3 server."""

import os
import ssl
import subprocess
import threading
from dataclasses import replace
from types import SimpleNamespace

import pytest

from ha.backup import pgbackrest, repository_config
from ha.backup.expiry import full_backups_to_keep
from ha.backup.failure import failed
from ha.backup.installation import Installation, Place
from ha.backup.pgbackrest import PgBackRest
from ha.backup.recovery_target import RecoveryPoint
from ha.backup.s3_server import Folder, Server
from ha.backup.signature import Keys
from ha.base.process import CommandFailed, run
from ha.base.tests.test_settings import backup_settings
from ha.net import certificate_reload
from ha.tests.image_programs import image_program
from ha.tests.local_postgres import BINARIES, local_postgres

pytestmark = [pytest.mark.full, pytest.mark.backup]

LINEAGE, OWNER = "20261218-210405-3f9c", Installation("ours", Place("kube-flask/postgres"))


@pytest.fixture
def bucket(tmp_path):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    certificate, key = certificate_reload.ensure(tmp_path, "localhost")
    context.load_cert_chain(certificate, key)
    server = Server(0, Folder(tmp_path / "store"), Keys("old", "old secret"), lambda: context, "127.0.0.1")
    threading.Thread(target=server.serve_forever, daemon=True).start()
    mounted = tmp_path / "mounted"
    mounted.mkdir()
    files = {"password": "a", "access-key-id": "old", "secret-access-key": "old secret"}
    for name, text in (files | {"ca.crt": certificate.read_text()}).items():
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
        tool = PgBackRest(own, bucket.mounted)
        tool.configure(LINEAGE)
        monkeypatch.setenv("PGBACKREST_PG1_PATH", str(data))
        tool.create(LINEAGE)

        def back_up(kind):
            run(tool.backup(LINEAGE, kind, owner=OWNER), timeout_s=120)
            [(current,)] = postgres.query("SELECT pg_walfile_name(pg_switch_wal())")
            for file in sorted((data / "pg_wal").glob("0*")):
                if file.name <= current:
                    tool.push(LINEAGE, file)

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


def test_keys_and_a_ca_that_are_added_later_are_used(repository, bucket):
    tool, _ = repository
    added = {file: file.read_text() for file in bucket.mounted.iterdir() if file.name != "password"}
    for file in added:
        file.unlink()
    tool.configure(LINEAGE)
    for file, text in added.items():
        file.write_text(text)
    assert tool.stanza(LINEAGE).archive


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
