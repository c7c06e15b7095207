"""Clone with real servers while the primary has a corrupt page."""

import os
import shutil
import signal
import subprocess
import tempfile
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path

import pytest

from chaos.clients.postgres import Endpoint, Login
from chaos.faults.control import FaultError
from chaos.faults.pages import DATABASE, READ, ROWS, PageCorrupted
from ha.backup import pgbackrest
from ha.corruption.repair_sources import BACKUP, Clone, NoIntactSource
from ha.corruption.tests.test_repair_decision import EPOCH, P0, P1, P2, cluster
from ha.postgres import clone, clone_replay, private_server
from ha.postgres.data_directory import Volume
from ha.tests.local_cluster import CONFIG, USER, Postgres, until
from ha.tests.local_postgres import BINARIES

pytestmark = pytest.mark.full
NEEDS_PGBACKREST = pytest.mark.skipif(not shutil.which("pgbackrest"), reason="pgBackRest is not installed")
LINEAGE = "20260101-000000-abcd"


@pytest.fixture
def servers(new_database, monkeypatch):
    """A primary on its second timeline, an empty volume and a standby. Every program runs as PostgreSQL's user."""
    monkeypatch.setenv("PATH", f"{BINARIES[-1].parent}:{os.environ['PATH']}")
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="ha-pg-")))
        monkeypatch.chdir(folder)
        monkeypatch.setattr(tempfile, "tempdir", str(folder))

        class AsPostgres(subprocess.Popen):
            def __init__(self, command, **options):
                if USER:
                    os.spawnlp(os.P_WAIT, "chown", "chown", "-Rf", USER, folder)
                super().__init__(command, **{**options, "user": USER})

        primary, _, standby = found = [Postgres(folder / name) for name in (P0, P1, P2)]
        new_database(primary.data)
        monkeypatch.setattr(subprocess, "Popen", AsPostgres)
        for each in found:
            stack.callback(each.crash)
        subprocess.run(
            ["pg_checksums", "--enable", "--no-sync", primary.data], capture_output=True, check=False
        )
        subprocess.run(["pg_resetwal", "--wal-segsize=16", primary.data], capture_output=True, check=True)
        (primary.data / "postgresql.conf").write_text(f"{CONFIG}kube_flask.epoch = {EPOCH}\n")
        primary.start()
        primary.crash(signal.SIGINT)
        (primary.data / "standby.signal").touch()
        primary.start()
        primary.sql("SELECT pg_promote()")
        copy = ["pg_basebackup", "-h", primary.folder, "-U", "postgres", "-D", standby.data, "-RN", "-cfast"]
        subprocess.run(copy, check=True)
        standby.start()
        yield found


def back_up(primary, settings, monkeypatch):
    """Take a backup into a folder, and archive WAL from now on."""
    text = (
        f"[global]\nrepo1-path={settings.run}/repo\nlock-path={settings.run}\nlog-level-file=off\n"
        f"log-level-console=off\nlog-level-stderr=error\ncompress-type=zst\nrepo1-bundle=y\n"
        f"[{LINEAGE}]\npg1-path={primary.data}\npg1-socket-path={primary.folder}\npg1-user=postgres\n"
    )
    monkeypatch.setattr(pgbackrest, "configuration", lambda *_: text)
    tool = pgbackrest.PgBackRest(settings)
    tool.configure(LINEAGE)
    primary.sql("ALTER SYSTEM SET archive_mode = on")
    push = " ".join(tool.command("archive-push", "%p", lineage=LINEAGE))
    primary.sql(f"ALTER SYSTEM SET archive_command = '{push}'")
    subprocess.run(tool.command("stanza-create", lineage=LINEAGE), check=True)
    primary.crash(signal.SIGINT)
    primary.start()
    subprocess.run(tool.command("--start-fast", "backup", lineage=LINEAGE), check=True)


@pytest.mark.parametrize("source", [P2, pytest.param(BACKUP, marks=NEEDS_PGBACKREST), None])
def test_a_clone_falls_back_and_has_every_write_of_the_primary(servers, settings, monkeypatch, source):
    primary, mine, standby = servers
    backup = replace(settings.backup, kind="volume") if source == BACKUP else settings.backup
    settings = replace(settings, volume=mine.folder, run=mine.folder, backup=backup)
    (settings.run / "kube-flask.conf").write_text(CONFIG)
    named = {each.folder.name: each for each in servers}

    def conninfo(_, member, **extra):
        return " ".join([f"host={named[member.name].folder} user=postgres", *map("=".join, extra.items())])

    monkeypatch.setattr(clone, "conninfo", conninfo)
    monkeypatch.setattr(private_server, "command_line", lambda _: [])
    for module in (clone, clone_replay):
        monkeypatch.setattr(module, "connect_to", lambda _, member: named[member.name].connect())
    if source == BACKUP:
        back_up(primary, settings, monkeypatch)
    fault = PageCorrupted([Endpoint(str(primary.folder), 5432)], Login("postgres", "", "postgres"))
    fault.inject()
    until(lambda: standby.lsn("pg_last_wal_replay_lsn") >= primary.lsn("pg_current_wal_flush_lsn"))
    standby.sql("ALTER SYSTEM SET primary_conninfo = ''")
    standby.sql("SELECT pg_reload_conf()")
    until(lambda: not standby.sql("SELECT count(*) FROM pg_stat_wal_receiver"))
    primary.sql("CREATE TABLE only_on_the_primary AS SELECT 7")
    statuses, tried, volume = cluster({}, None, {} if source == P2 else None), [], Volume(mine.folder)
    statuses[P0] = replace(statuses[P0], memory=replace(statuses[P0].memory, lineage=LINEAGE))
    copy = Clone(
        settings, volume, P0, EPOCH, lambda: statuses, statuses.get, lambda: None, lambda: None, tried.append
    )
    if source is None:
        with pytest.raises(NoIntactSource, match="postgres-0: corrupt pages"):
            copy.run()
        with pytest.raises(FaultError, match="was not repaired"):
            fault.heal()
        return
    copy.run()
    assert tried == [P0, source]
    primary.crash()
    volume.adopt_incoming()
    volume.make_standby()
    mine.start()
    mine.sql("SELECT pg_promote()")
    assert mine.sql("TABLE only_on_the_primary") == 7
    read = ["psql", "-At", "-h", mine.folder, "-U", "postgres", "-d", DATABASE, "-c", READ]
    assert int(subprocess.check_output(read)) == ROWS
