"""Clone with real servers while the primary has a corrupt page."""

import os
import signal
import subprocess
import tempfile
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path

import pytest

from ha.backup import pgbackrest
from ha.corruption import repair_sources
from ha.corruption.repair_sources import BACKUP, Clone, NoIntactSource
from ha.corruption.tests.test_repair_decision import EPOCH, P0, P1, P2, cluster
from ha.corruption.verify_copy import invalid_files
from ha.postgres.cloning import clone, clone_replay, private_server, source_queries
from ha.postgres.data_directory import Volume
from ha.tests.image_programs import image_program
from ha.tests.local_cluster import CONFIG, USER, Postgres
from ha.tests.local_postgres import BINARIES
from ha.tests.waiting import until
from kube_flask.chaos.clients.postgres import Endpoint, Login
from kube_flask.chaos.faults.control import FaultError
from kube_flask.chaos.faults.pages import DAMAGES, DATABASE, READ, ROWS, PageCorrupted

pytestmark = pytest.mark.full
LINEAGE = "20260101-000000-abcd"


@pytest.fixture
def backup_program(source, monkeypatch):
    """Put pgBackRest on PATH if the test needs it. Request it before `servers`, whose user cannot run Docker."""
    if source == BACKUP:
        monkeypatch.setenv("PATH", str(image_program("postgres", "pgbackrest").parent), prepend=os.pathsep)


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
                    os.waitpid(os.posix_spawnp("chown", ["chown", "-Rf", USER, folder], os.environ), 0)
                super().__init__(command, **{**options, "user": USER})

        primary, _, standby = found = [Postgres(folder / name) for name in (P0, P1, P2)]
        new_database(primary.data)
        monkeypatch.setattr(subprocess, "Popen", AsPostgres)
        for each in found:
            stack.callback(each.crash)
        subprocess.run(
            ["pg_checksums", "--enable", "--no-sync", primary.data], capture_output=True, check=True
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


@pytest.fixture
def settings(servers, settings, monkeypatch):
    """The settings of the instance with the empty volume, from which the others are reached by their sockets."""
    mine, named = servers[1], {each.folder.name: each for each in servers}
    (mine.folder / "kube-flask.conf").write_text(CONFIG)

    def conninfo(_, member, **extra):
        return " ".join([f"host={named[member.name].folder} user=postgres", *map("=".join, extra.items())])

    monkeypatch.setattr(clone, "conninfo", conninfo)
    monkeypatch.setattr(private_server, "command_line", lambda _: [])
    for module in (clone, clone_replay, source_queries):
        monkeypatch.setattr(module, "connect_to", lambda _, member, **__: named[member.name].connect())
    return replace(settings, volume=mine.folder, run=mine.folder)


def new_clone(settings, statuses):
    """Return a clone, the sources that it tries, and the instances that it asks to scan their pages."""
    tried, scanned, volume = [], [], Volume(settings.volume)
    callbacks = (lambda: statuses, statuses.get, lambda: None, lambda: None, tried.append, scanned.append)
    return Clone(settings, volume, P0, EPOCH, *callbacks), tried, scanned


def test_a_page_that_was_copied_during_a_write_is_no_corruption(servers, settings, monkeypatch):
    primary = servers[0]
    primary.sql("CREATE TABLE busy AS SELECT generate_series(1, 5000) AS n")
    file = primary.sql("SELECT pg_relation_filepath('busy')")

    def fetch_torn(*arguments):
        clone.fetch(*arguments)
        primary.sql("UPDATE busy SET n = 0 WHERE n = 1")
        with (copy.volume.incoming / file).open("r+b") as torn:
            torn.write(bytes(4096))

    monkeypatch.setattr(repair_sources, "fetch", fetch_torn)
    copy, tried, scanned = new_clone(settings, cluster({}, None, None))
    copy.run()
    assert (tried, scanned, invalid_files(copy.volume.incoming, lambda: None, lambda: None)) == ([P0], [], [])


def test_a_clone_that_has_replayed_a_tablespace_into_pgdata_is_refused(servers, settings, monkeypatch):
    copy, _, _ = new_clone(settings, cluster({}, None, None))

    def fetch_then_create(*arguments):
        clone.fetch(*arguments)
        (inner := copy.volume.pgdata / "inner").mkdir(parents=True)
        subprocess.run(["chmod", "700", inner], check=True)
        servers[0].sql(f"CREATE TABLESPACE inside LOCATION '{inner}'")

    monkeypatch.setattr(repair_sources, "fetch", fetch_then_create)
    # A suspect file makes the clone replay WAL.
    suspects = iter([["base/1/1259"], []])
    monkeypatch.setattr(repair_sources, "invalid_files", lambda *_: next(suspects))
    with pytest.raises(OSError, match=r"inner lies inside the data directory .* run DROP TABLESPACE"):
        copy.run()
    assert not copy.volume.incoming.exists()


@pytest.mark.parametrize("has_checksums", [True, False])
def test_an_intact_copy_of_the_primary_is_not_replayed(servers, settings, monkeypatch, has_checksums):
    primary = servers[0]
    if not has_checksums:
        primary.crash(signal.SIGINT)
        subprocess.run(
            ["pg_checksums", "--disable", "--no-sync", primary.data], capture_output=True, check=True
        )
        primary.start()
    primary.sql("CREATE TABLE written AS SELECT generate_series(1, 5000)")
    monkeypatch.delattr(repair_sources, "replay_to_primary")
    copy, tried, _ = new_clone(settings, cluster({}, None, {}))
    copy.run()
    assert tried == [P0]


@pytest.mark.parametrize(
    ("source", "damage"),
    [
        *((P2, damage) for damage in DAMAGES),
        (BACKUP, "header"),
        (None, "middle"),
        (None, "zeroes"),
    ],
)
@pytest.mark.usefixtures("backup_program")
def test_a_clone_falls_back_and_has_every_write_of_the_primary(
    servers, settings, monkeypatch, source, damage
):
    primary, mine, standby = servers
    if source == BACKUP:
        settings = replace(settings, backup=replace(settings.backup, kind="volume"))
        back_up(primary, settings, monkeypatch)
    fault = PageCorrupted([Endpoint(str(primary.folder), 5432)], Login("postgres", "", "postgres"), [damage])
    fault.inject()
    # The read has logged hint bits, which the WAL writer flushes only up to the middle of a record.
    primary.sql("CHECKPOINT")
    until(lambda: standby.lsn("pg_last_wal_replay_lsn") >= primary.lsn("pg_current_wal_flush_lsn"))
    standby.sql("ALTER SYSTEM SET primary_conninfo = ''")
    standby.sql("SELECT pg_reload_conf()")
    until(lambda: not standby.sql("SELECT count(*) FROM pg_stat_wal_receiver"))
    primary.sql("CREATE TABLE only_on_the_primary AS SELECT 7")
    statuses = cluster({}, None, {} if source == P2 else None)
    statuses[P0] = replace(statuses[P0], vote_record=replace(statuses[P0].vote_record, lineage=LINEAGE))
    copy, tried, scanned = new_clone(settings, statuses)
    volume = copy.volume
    if source is None:
        with pytest.raises(NoIntactSource, match="postgres-0: corrupt pages"):
            copy.run()
        with pytest.raises(FaultError, match="was not repaired"):
            fault.heal()
        return
    copy.run()
    assert tried == [P0, source]
    assert scanned == ([] if damage == "middle" else [P0]), (
        "the primary counts only what pg_basebackup notices"
    )
    primary.crash()
    volume.adopt_incoming()
    volume.make_standby()
    mine.start()
    mine.sql("SELECT pg_promote()")
    assert mine.sql("TABLE only_on_the_primary") == 7
    read = ["psql", "-At", "-h", mine.folder, "-U", "postgres", "-d", DATABASE, "-c", READ]
    assert int(subprocess.check_output(read)) == ROWS
