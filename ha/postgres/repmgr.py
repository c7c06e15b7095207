"""Drive repmgr: keep its metadata, promote with it, and run repmgrd as the fallback failure detector."""

from __future__ import annotations

import logging
import re
import signal
import threading
import time
from collections.abc import Callable, Sequence
from contextlib import closing

import psycopg2.extensions

from ha.base.process import POLL_S, Child, CommandFailed, run
from ha.base.settings import Member, Settings
from ha.postgres.server import Server, conninfo
from ha.postgres.sql import Silence, Talk
from ha.postgres.status import NodeStatus

__all__ = [
    "USER",
    "Repmgrd",
    "configured_user",
    "is_registered",
    "promote",
    "register",
    "registered_users",
    "unregister",
]

log = logging.getLogger("ha.repmgr")
BIN = "/usr/lib/postgresql/17/bin"
COMMAND_LIMIT_S = 40.0
"""Longer than repmgr's own promote_check_timeout (30 s)."""
PROMOTED_S = 300.0
"""How long a promotion may take after repmgr has given up. It needs several fsyncs, and an instance whose promotion
completes after this time is cloned."""
ASK_S = 1.0
RESTART_EVERY_S = 3.0
"""repmgrd ends by itself while its upstream is missing; then it is tried again this often."""
USER = " user=([^ ]+)"


def _repmgr(settings: Settings, *words: str, **env: str) -> str:
    config = str(settings.run / "repmgr.conf")
    output = run([f"{BIN}/repmgr", *words, "-f", config], timeout_s=COMMAND_LIMIT_S, env=env)
    log.info("repmgr %s: %s", " ".join(words), " | ".join(output.strip().splitlines()[-3:]))
    return output


def promote(
    settings: Settings,
    server: Server,
    beat: Callable[[], None],
    meanwhile: Callable[[], None] = lambda: None,
) -> None:
    """Promote this standby, and return as soon as it takes writes; repmgr may still be telling its metadata.

    repmgr logs in with a password that this server may not know yet, and wants a row of this instance. Where it fails,
    PostgreSQL is told over its socket, and the metadata is left to `register`.
    meanwhile: called once, while repmgr starts. Raises CommandFailed, and what `meanwhile` raises.
    """
    failed: list[CommandFailed] = []

    def command() -> None:
        try:
            # Before it promotes, repmgr connects to every node to see whether one leads. The vote has settled that, and
            # one that is gone costs it 1 s: each name is this server's for it (libpq, PGHOSTADDR).
            _repmgr(settings, "standby", "promote", PGHOSTADDR="127.0.0.1")
        except CommandFailed as error:
            failed.append(error)

    telling = threading.Thread(target=command, name="promote", daemon=True)
    telling.start()
    meanwhile()
    with closing(Talk()) as talk:
        while telling.is_alive() and not _is_primary(server, talk):
            beat()
            time.sleep(POLL_S)
        if failed and not _is_primary(server, talk):
            log.warning("PostgreSQL is promoted without repmgr: %s", failed[0])
            _promote_alone(settings, server, talk, beat)


def _promote_alone(settings: Settings, server: Server, talk: Talk, beat: Callable[[], None]) -> None:
    """Tell PostgreSQL by a signal, as it may let nobody in, and wait until it takes writes. Raises CommandFailed."""
    reason = "PostgreSQL takes no writes yet"
    try:
        run(
            ["pg_ctl", "promote", "--no-wait", "-D", str(settings.volume / "pgdata")],
            timeout_s=COMMAND_LIMIT_S,
        )
    except CommandFailed as error:
        # Perhaps because repmgr has told it after all.
        reason = str(error)
    deadline = time.monotonic() + PROMOTED_S
    while not _is_primary(server, talk):
        if time.monotonic() > deadline or not server.running:
            raise CommandFailed(["pg_ctl", "promote"], None, reason)
        beat()
        time.sleep(POLL_S)


def _is_primary(server: Server, talk: Talk) -> bool:
    try:
        return talk.ask("SELECT pg_is_in_recovery()", within_s=ASK_S, **server.address) == (False,)
    except Silence:
        return False


def register(settings: Settings, status: NodeStatus) -> None:
    """Make repmgr.nodes say what this instance is. Raises CommandFailed, for instance before the primary is."""
    if status.role == "primary":
        _repmgr(settings, "primary", "register", "--force")
    elif status.receiving_from:
        upstream = str(settings.member(status.receiving_from).node_id)
        _repmgr(settings, "standby", "register", "--force", "--upstream-node-id", upstream)


def unregister(session: psycopg2.extensions.connection, primary: Member, gone: Sequence[Member]) -> None:
    """Remove the rows of instances that are no members: repmgrd would count them. Raises psycopg2.Error."""
    with session.cursor() as cursor:
        cursor.execute(
            "UPDATE repmgr.nodes SET upstream_node_id = nullif(%(primary)s, node_id)"
            " WHERE upstream_node_id = ANY (%(gone)s); DELETE FROM repmgr.nodes WHERE node_id = ANY (%(gone)s)",
            {"primary": primary.node_id, "gone": [member.node_id for member in gone]},
        )


def is_registered(server: Server, settings: Settings, status: NodeStatus) -> bool:
    """Return whether the local copy of repmgr.nodes describes this instance as it is. Raises psycopg2.Error."""
    upstream = settings.member(status.receiving_from).node_id if status.receiving_from else None
    me = settings.self_member
    rows = server.poll(
        "SELECT 1 FROM repmgr.nodes WHERE node_id = %s AND type = %s AND active"
        " AND upstream_node_id IS NOT DISTINCT FROM %s AND conninfo = %s",
        (me.node_id, status.role, upstream, conninfo(settings, me, dbname="repmgr")),
    )
    return bool(rows)


def configured_user(settings: Settings) -> str:
    """Return as whom repmgr.conf has repmgr log in to this instance. Raises OSError."""
    found = re.search(USER, (settings.run / "repmgr.conf").read_text(encoding="utf-8"))
    return found[1] if found else ""


def registered_users(query: Callable[[str], Sequence[Sequence[str]]]) -> set[str]:
    """Return as whom repmgr.nodes has it log in to the others."""
    return {user for (user,) in query(f"SELECT substring(conninfo FROM '{USER}') FROM repmgr.nodes")}


class Repmgrd(Child):
    """Runs repmgrd as the agent's child. PostgreSQL's life never depends on it."""

    def __init__(self, settings: Settings) -> None:
        super().__init__(lambda: None)
        self._settings = settings
        self._started = 0.0
        self._user = ""

    def follow(self, user: str, registered: Callable[[], set[str]]) -> None:
        """End it when all are registered with another role than it was started with: it reads their rows once."""
        if user != self._user and registered() == {user}:
            self.stop()
            self._user = user

    def keep(self) -> None:
        """Start it when it does not run, at most every RESTART_EVERY_S."""
        if self.running or time.monotonic() - self._started < RESTART_EVERY_S:
            return
        code = self.forget()
        if code is not None:
            log.warning("repmgrd ended with code %s", code)
        config = str(self._settings.run / "repmgr.conf")
        self._spawn([f"{BIN}/repmgrd", "-f", config, "--daemonize=false", "--no-pid-file"])
        self._started = time.monotonic()

    def stop(self) -> None:
        """End it before PostgreSQL stops: it would take the stop for a failure."""
        self._end(signal.SIGTERM, within_s=3.0)
