"""Run a private PostgreSQL on a copy of the data until its recovery has ended, so that the agent can change it."""

from __future__ import annotations

import logging
import os
import re
import signal
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import psycopg2
import psycopg2.extensions

from ha.base.process import CommandFailed, ends, stop
from ha.base.settings import Settings
from ha.postgres.cloning.clone import Abandoned
from ha.postgres.cloning.private_server import is_ready, private_server
from ha.postgres.server import NO_JOBS
from ha.postgres.sessions.platform_sessions import AGENT, options
from ha.postgres.version import major_of

__all__ = ["STOP_S", "Connect", "important", "recovered_server"]

log = logging.getLogger("ha.restore")
POLL_S = 0.1
PROGRESS_EVERY_S = 30.0
LOGIN_S = 120
"""The timeout of a login after the replay. It is long, because a checkpoint then saturates the disk.

A login that times out fails the restore.
"""
STOP_S = 600.0
"""The timeout for stopping PostgreSQL after the replay. It is long, because the shutdown writes a checkpoint."""
LAST_LINES = 5
ALONE = {"synchronous_standby_names": "", **NO_JOBS}
"""Wait for no standby, and start no subscription or pg_cron job."""
TOLERANT = {
    "allow_in_place_tablespaces": "on",
    # A VACUUM against wraparound starts even without autovacuum, and does not give up its lock.
    **{"autovacuum": "off", "autovacuum_freeze_max_age": "2000000000"},
    "autovacuum_multixact_freeze_max_age": "2000000000",
}
UNRESERVED_BUFFERS_MB = 128
"""The largest shared_buffers in a pod that requests no memory, because its node may have little to spare."""
MAX_ORIGINS = "4096"
"""Each subscription has a replication origin. The replay must hold them all, and pg_control does not say how many."""

Connect = Callable[[str], psycopg2.extensions.connection]
"""Opens a superuser session in one of the copy's databases."""


@contextmanager
def recovered_server(
    settings: Settings,
    data: Path,
    recovery: Mapping[str, str],
    beat: Callable[[], None],
    unwanted: Callable[[], str | None],
) -> Iterator[tuple[Path, Connect]]:
    """Yield the socket folder and a way to log in once the recovery has ended. Afterwards stop PostgreSQL cleanly.

    Raises CommandFailed, and Abandoned if `unwanted` returns a reason.
    """
    origins = "max_active_replication_origins" if (major_of(data) or 0) >= 18 else "max_replication_slots"
    parameters = {**ALONE, **TOLERANT, origins: MAX_ORIGINS, **recovery}
    parameters["ident_file"] = str(settings.run / "pg_ident.conf")
    if os.environ.get("MEMORY_REQUEST") == "0":
        parameters["shared_buffers"] = f"{min(settings.postgres.shared_buffers_mb, UNRESERVED_BUFFERS_MB)}MB"
    with private_server(settings, data, parameters, beat) as server:
        logged_at = time.monotonic()
        while not is_ready(data):
            beat()
            if ends(server.child, POLL_S):
                raise CommandFailed(server.command, server.child.returncode, important(server.log()))
            if why := unwanted():
                raise Abandoned(why)
            if time.monotonic() - logged_at > PROGRESS_EVERY_S:
                logged_at = time.monotonic()
                log.info("replaying WAL: %s", " ".join(server.log().splitlines()[-1:]))
        yield server.folder, partial(_connect, server.folder, settings.port)
        stop(server.child, signal.SIGINT, within_s=STOP_S, beat=beat)
        if server.child.returncode:
            raise CommandFailed(server.command, server.child.returncode, server.log())


def _connect(folder: Path, port: int, dbname: str) -> psycopg2.extensions.connection:
    log_in: Callable[..., psycopg2.extensions.connection] = partial(
        psycopg2.connect,
        host=str(folder),
        port=port,
        dbname=dbname,
        connect_timeout=LOGIN_S,
        options=options(),
    )
    try:
        connection = log_in(user="postgres")
    except psycopg2.OperationalError as error:
        if "is not permitted to log in" not in str(error):
            raise
        connection = log_in(user=AGENT)
    connection.autocommit = True
    return connection


def important(text: str) -> str:
    """Return the lines of PostgreSQL's log that give the cause, rather than those about its shutdown."""
    fatal = [line for line in text.splitlines() if re.search(r"\b(FATAL|PANIC|ERROR):", line)]
    return "\n".join((fatal or text.splitlines())[-LAST_LINES:])
