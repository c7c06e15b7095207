"""What an agent would do for restore_pods.py. This runs inside the image, with function names as arguments."""

import sys
from contextlib import closing
from dataclasses import replace

import psycopg2

from ha.backup.installation import Installation, Place
from ha.backup.pgbackrest import SESSION, PgBackRest
from ha.backup.restore_from_backup import RecoveryTarget, Restoring
from ha.base.process import run
from ha.base.settings import Settings
from ha.commands.restore_test import RestoreTest
from ha.databases.platform_tables import TABLES
from ha.net import certificate_reload
from ha.postgres.cloning.clone import initialise
from ha.postgres.config.files import render_config
from ha.postgres.data_directory import Volume
from ha.postgres.sessions.platform_sessions import AGENT, HOME, options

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
    certificate_reload.ensure(SETTINGS.run, "localhost")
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


def restore_test():
    restore(RestoreTest(SETTINGS).check)


if __name__ == "__main__":
    for step in sys.argv[1:]:
        globals()[step]()
