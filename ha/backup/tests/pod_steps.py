"""What an agent would do for restore_pods.py. This runs inside the image, with function names as arguments."""

import os
import sys
import threading
from contextlib import closing
from dataclasses import replace

import psycopg2

from ha.backup.identity.copy_or_replacement import Installation, Place
from ha.backup.pgbackrest import SESSION, PgBackRest
from ha.backup.restore.archive_reader import ArchiveReader
from ha.backup.restore.clone_from_backup import copy_backup
from ha.backup.restore.requested_target import RecoveryTarget
from ha.backup.restore.restore_from_backup import Restoring
from ha.base.process import run
from ha.base.settings import Settings
from ha.commands.restore_test import RestoreTest
from ha.databases.platform_tables import TABLES
from ha.postgres.cloning.clone import initialise
from ha.postgres.cloning.private_server import prepare_recovery, private_server
from ha.postgres.config.files import render_config
from ha.postgres.data_directory import Volume
from ha.postgres.data_removal import ByOperator, NoKnownCopy, remove_data, set_aside_data
from ha.postgres.server import Server
from ha.postgres.sessions.platform_sessions import AGENT, HOME, options
from ha.tests.certificates import install

LINEAGE = "20261218-210405-3f9c"
SETTINGS = replace(Settings.load(), me="postgres-0")
VOLUME, TOOL = Volume(SETTINGS.volume), PgBackRest(SETTINGS)


def query(statement, dbname=HOME, user="postgres"):
    with closing(
        psycopg2.connect(host=str(SETTINGS.run), dbname=dbname, user=user, options=options())
    ) as session:
        session.autocommit = True
        cursor = session.cursor()
        cursor.execute(statement)
        return cursor.fetchall() if cursor.description else []


def start():
    install(SETTINGS.run, "localhost")
    render_config(SETTINGS)
    parameters = f"-c fsync=off -c ident_file={SETTINGS.run}/pg_ident.conf"
    run(["pg_ctl", "-D", str(VOLUME.pgdata), "-l", "/tmp/log", "-o", parameters, "start"], timeout_s=120)


def create():
    initialise(SETTINGS, VOLUME, lambda: None)
    start()
    query(f"CREATE DATABASE {HOME}", "postgres")
    query(";".join([*TABLES.values(), "INSERT INTO kube_flask.heartbeat (at) VALUES (now())"]))
    query(f'CREATE ROLE "{AGENT}" SUPERUSER LOGIN')
    TOOL.configure(LINEAGE)
    TOOL.create(LINEAGE)


def back_up():
    run(TOOL.backup(LINEAGE, "full", owner=Installation("ours", Place("here"))), timeout_s=120, env=SESSION)


def archive():
    [(last,)] = query("SELECT pg_walfile_name(pg_switch_wal())", user=AGENT)
    for file in sorted((VOLUME.pgdata / "pg_wal").glob("0*")):
        if file.name <= last:
            TOOL.push(LINEAGE, file)


def restore(look=lambda folder, connect: None):
    Restoring(SETTINGS, VOLUME, lambda: None, lambda: None, look).run(RecoveryTarget(LINEAGE, "latest"))


def restore_as_clone():
    clone = replace(SETTINGS, backup=replace(SETTINGS.backup, read_only=True))
    Restoring(clone, VOLUME, lambda: None, lambda: None).run(RecoveryTarget(LINEAGE, "latest"))


def restore_with_slow_fetches():
    """Each file that restore_command must fetch itself takes a second more, and is noted in /tmp/direct."""
    fetch = PgBackRest.fetch
    PgBackRest.fetch = lambda *given: f"{{ echo %f >>/tmp/direct; sleep 1; {fetch(*given)}; }}"
    restore()


def set_aside():
    VOLUME.give_up(NoKnownCopy("a restore replaces it"))


def restore_to_the_point():
    Restoring(SETTINGS, VOLUME, lambda: None, lambda: None).run(RecoveryTarget(LINEAGE, "point"))


def restore_on_a_growing_volume():
    """Restore to the point. The volume grows by deleting the file `ballast`, and each copy is noted in /tmp/copies."""

    def grow(_free):
        threading.Timer(1, (VOLUME.root / "ballast").unlink).start()
        return True

    def copy(*given):
        with open("/tmp/copies", "a") as file:
            print("copy", file=file)
        return original(*given)

    original, PgBackRest.restore, VOLUME.request_free_space = PgBackRest.restore, copy, grow
    restore_to_the_point()


def replay_a_backup():
    """Copy the backup beside PGDATA and replay its WAL to the restore point, as a clone from a backup begins."""
    fetch = copy_backup(ArchiveReader(SETTINGS), VOLUME, LINEAGE, lambda: None, lambda: None)
    prepare_recovery(SETTINGS, VOLUME.incoming, "standby.signal")
    target = {"recovery_target_name": "point", "recovery_target_action": "shutdown"}
    with private_server(SETTINGS, VOLUME.incoming, {"restore_command": fetch, **target}, lambda: None) as one:
        assert one.child.wait(120) == 0, one.log()


def start_as_the_agent():
    VOLUME.lock()
    with open("/tmp/log", "a") as log:
        # The caller waits until all processes have closed its pipes.
        os.dup2(log.fileno(), 1)
        os.dup2(log.fileno(), 2)
    Server(SETTINGS, VOLUME, lambda: None).start()


def delete_set_aside_data():
    for data in set_aside_data(VOLUME.root):
        remove_data(data, ByOperator("ha restore --done"))


def restore_test():
    restore(RestoreTest(SETTINGS).check)


if __name__ == "__main__":
    for step in sys.argv[1:]:
        globals()[step]()
