"""`ha prove`, the restore test: restore the latest state into a scratch volume and check it with pg_amcheck.

It is the entry point of a weekly Job, and of `kube-flask restore --test`. Only a restore shows that a backup works.
A success is reported to the primary.
"""

from __future__ import annotations

import logging
import math
import sys
import time
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import psycopg2

from ha.backup.pgbackrest import SESSION, failed
from ha.backup.report import backup_status
from ha.backup.restore.failures import Unreachable
from ha.backup.restore.recovered_server import Connect
from ha.backup.restore.requested_target import RecoveryTarget
from ha.backup.restore.restore_from_backup import Restoring
from ha.backup.restore.scratch_copy import scratch_volume, unblock
from ha.base.process import CommandFailed
from ha.base.settings import Settings
from ha.commands.backup import request_backup
from ha.commands.interrupts import interruptible
from ha.commands.status import collect, primary_among
from ha.net.http import RequestError, call
from ha.postgres.cloning.clone import run_copy
from ha.postgres.limits.parallel_jobs import parallel_jobs
from ha.postgres.sessions.platform_sessions import HOME
from ha.site.report import phase

__all__ = ["main"]

log = logging.getLogger("ha.prove")
LIMIT_S = 10.0
REPORT_S, POLL_S = 120.0, 2.0
"""How long the result waits for a primary. A test of hours must not count as failed because of a failover."""
CHECK_S = math.inf
"""How long pg_amcheck may do no I/O. It is idle while the server checks one table or index, however large.

The Job's deadline, which follows the volume's size, ends a check that hangs.
"""
DATABASES = "SELECT datname FROM pg_database WHERE datallowconn AND datconnlimit <> -2"
"""The databases that `pg_amcheck --all` checks."""
HEARTBEAT = "SELECT extract(epoch FROM at) FROM kube_flask.heartbeat"


class RestoreTest:
    """Checks the restored databases, and records how old their newest data is."""

    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self._begun = time.time()
        self.behind_s = 0

    def check(self, folder: Path, connect: Connect) -> None:
        """Read every table and index. Raises CommandFailed when one is damaged, and psycopg2.Error."""
        log.info("checking every table and index with pg_amcheck")
        unblock(connect)
        _secure_amcheck(connect)
        where = ["--host", str(folder), "--port", str(self._settings.port), "--username", "postgres"]
        what = ["--all", "--install-missing", "--heapallindexed"]
        command = ["pg_amcheck", *where, *what, f"--jobs={parallel_jobs()}"]
        run_copy(command, beat=lambda: None, env=SESSION, stalled_s=CHECK_S)
        with closing(connect(HOME)) as session, session.cursor() as cursor:
            cursor.execute(HEARTBEAT)
            [(at,)] = cursor.fetchall()
        self.behind_s = max(round(self._begun - float(at)), 0)

    @property
    def took_s(self) -> int:
        """Seconds since the restore test began."""
        return round(time.time() - self._begun)


def _secure_amcheck(connect: Connect) -> None:
    """Move the extension amcheck to pg_catalog in each restored database where it is installed.

    pg_amcheck calls the extension's functions as a superuser. If they were in a user's schema, that user could define
    overloads that would be called instead.
    """
    with closing(connect(HOME)) as session, session.cursor() as cursor:
        cursor.execute(DATABASES)
        databases = [name for (name,) in cursor.fetchall()]
    for database in databases:
        with closing(connect(database)) as session, session.cursor() as cursor:
            cursor.execute("SELECT FROM pg_extension WHERE extname = 'amcheck'")
            if cursor.rowcount:
                cursor.execute("ALTER EXTENSION amcheck SET SCHEMA pg_catalog")


def main(settings: Settings) -> int:
    """Restore, check and report; return 0 on success. Raises SettingsError if a token or the passphrase is missing."""
    settings.secrets.require("read_token", "peer_token")
    nodes = [dict(node) for node in collect(settings).nodes]
    if phase(nodes) == "standby":
        # `kube-flask restore --test` looks for these words (kube_flask/commands/restore/).
        log.info("this is a standby site; the active site runs the restore test")
        return 0
    primary = primary_among(nodes)
    status = backup_status(nodes)
    if primary is None or status is None or not status["lineage"]:
        return _failed("no primary reports a backup lineage; see `kube-flask status`")
    lineage = str(status["lineage"])
    # Act as the first instance, because rendering the configuration needs an instance name.
    here = replace(settings, me=settings.members[0].name)
    proof = RestoreTest(here)
    try:
        # As PID 1, this process would ignore SIGTERM and then be killed with the data still there.
        with interruptible(), scratch_volume(here.volume) as volume:
            restoring = Restoring(here, volume, lambda: None, lambda: None, proof.check)
            restoring.run(RecoveryTarget(lineage, "latest"))
    except (Unreachable, CommandFailed, psycopg2.Error, OSError) as error:
        return _failed(failed(error))
    passed = f"restore test of {lineage} passed; its newest data was {proof.behind_s} s old"
    if restoring.fallbacks:
        # Later incremental backups would need the same files, and the intact backup is the first to expire.
        why = request_backup(settings, primary, full=True)
        remedy = f"run `kube-flask backup --full` ({why})" if why else "a full backup has been requested"
        log.warning(
            "%s. It fell back to an earlier backup, because %s; %s", passed, restoring.fallbacks[0], remedy
        )
    else:
        log.info("%s", passed)
    order = {"lineage": lineage, "behind_s": proof.behind_s, "took_s": proof.took_s}
    deadline = time.monotonic() + REPORT_S
    while (why := _report(settings, order)) and time.monotonic() < deadline:
        time.sleep(POLL_S)
    return _failed(f"the result was not reported: {why}") if why else 0


def _report(settings: Settings, order: dict[str, object]) -> str:
    """Send the result to the instance that is primary now, and return why that has failed, or ""."""
    if (primary := primary_among([dict(node) for node in collect(settings).nodes])) is None:
        return "no instance is primary"
    try:
        answer = call("POST", settings, settings.member(primary).host, "proven", LIMIT_S, order=order)
    except RequestError as error:
        return f"{primary} did not respond ({type(error).__name__})"
    return "" if answer.ok else f"{primary}: {answer.text.strip()}"


def _failed(why: str) -> int:
    print(f"ha prove: {why}", file=sys.stderr)
    return 1
