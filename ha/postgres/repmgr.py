"""Drive repmgr: keep its metadata, promote with it, and run repmgrd as the fallback failure detector."""

from __future__ import annotations

import logging
import os
import re
import signal
import sys
import threading
import time
from collections.abc import Callable, Sequence
from typing import IO

import psycopg2.extensions

from ha.base.process import Child, CommandFailed, run
from ha.base.settings import Member, Settings
from ha.postgres.conninfo import conninfo
from ha.postgres.limits.cpu_priority import BELOW_AGENT, BELOW_SERVER
from ha.postgres.monitoring.status import NodeStatus
from ha.postgres.server import Server

__all__ = [
    "USER",
    "Repmgrd",
    "configured_user",
    "foreign_nodes",
    "forget_nodes",
    "is_registered",
    "promote",
    "register",
    "registered_users",
    "unregister",
]

log = logging.getLogger("ha.repmgr")
COMMAND_LIMIT_S = 40.0
"""Longer than repmgr's own promote_check_timeout (30 s)."""
PROMOTED_S = 300.0
"""How long a promotion may take after repmgr has given up. A promotion needs several fsyncs, which can be slow.

If the promotion completes even later, the instance's data is replaced with a new clone.
"""
LEFT_RECOVERY = "server is not in standby mode"
"""Why `pg_ctl promote` refuses once a promotion has updated pg_control."""
POLL_S = 0.02
RESTART_EVERY_S = 3.0
"""The minimum interval between starts of repmgrd, which exits while its upstream is unreachable."""
REPMGRD_NICE = BELOW_AGENT + BELOW_SERVER
"""repmgrd notices each failover and then starts `ha validate`, which must not take CPU time from the promotion."""
USER = " user=([^ ]+)"
HOST = "host=([^ ]+)"
PROBLEM = re.compile(r"^(?:\[.*?\] )?\[?ERROR[]:] (.*)", re.MULTILINE)
"""An error message of repmgr or repmgrd, without the lines that follow it, which have connection strings."""
DETAIL = re.compile(r"ERROR[]:] .*\n(?:\[.*?\] )?\[?DETAIL[]:] (?!.*(?:host=|:$))(.+)", re.MULTILINE)
"""The cause of an error, unless that line has or announces a connection string."""
REASON = re.compile(r"(?:(?:FATAL:|failed:(?! +FATAL:)) +|^(?=could not translate ))(.*)", re.MULTILINE)
"""Why libpq could not connect, which repmgr prints in the lines after its error message."""
NEXT_MESSAGE = re.compile(r"\[.*?\] \[(?!DETAIL)")
NOTICE = re.compile(r"(\[.*?\] \[(NOTICE|WARNING|ALERT|CRIT|EMERG)\]|ha \w+:) (?!.*host=)")
"""repmgrd's decisions and its hooks' answers. Its errors are failed connections, which every failover causes."""


def _repmgr(settings: Settings, *words: str, config: str = "repmgr.conf", **env: str) -> str:
    command = ["repmgr", *words, "-f", str(settings.run / config)]
    try:
        output = run(command, timeout_s=COMMAND_LIMIT_S, env=env)
    except CommandFailed as error:
        log.debug("%s", error.output)
        raise CommandFailed(command, error.code, _problems(error.output)) from error
    log.debug("%s", output)
    log.info("repmgr %s succeeded", " ".join(words[:2]))
    return output


def _problems(output: str) -> str:
    """Return repmgr's error messages with their details, and the reason if a connection has failed."""
    found = [*PROBLEM.findall(output), *DETAIL.findall(output), *REASON.findall(output)]
    return "\n".join(dict.fromkeys(found)) or output


def promote(
    settings: Settings, server: Server, is_primary: Callable[[], bool], beat: Callable[[], None]
) -> None:
    """Promote this standby, and return as soon as it accepts writes. repmgr may still be updating its metadata.

    repmgr fails if this server does not know its password yet, or if repmgr.nodes has no row for this instance. Then
    `pg_ctl promote` is used, and `register` updates the metadata later. Raises CommandFailed.
    """
    failed: list[Exception] = []

    def command() -> None:
        try:
            # repmgr first logs in to every instance to look for a primary, which the election has made unnecessary.
            # libpq rejects this invalid default before it connects. Only the login in promote.conf overrides it.
            _repmgr(settings, "standby", "promote", config="promote.conf", PGTARGETSESSIONATTRS="none")
        except (CommandFailed, OSError) as error:
            failed.append(error)

    promoting = threading.Thread(target=command, name="promote", daemon=True)
    promoting.start()
    while promoting.is_alive() and not is_primary():
        beat()
        time.sleep(POLL_S)
    if failed and not is_primary():
        log.warning("promoting with pg_ctl, because repmgr failed: %s", failed[0])
        _promote_with_pg_ctl(settings, server, is_primary, beat)


def _promote_with_pg_ctl(
    settings: Settings, server: Server, is_primary: Callable[[], bool], beat: Callable[[], None]
) -> None:
    """Promote with pg_ctl, which needs no login, and wait until PostgreSQL accepts writes. Raises CommandFailed."""
    reason, within_s = "PostgreSQL takes no writes yet", PROMOTED_S
    try:
        run(
            ["pg_ctl", "promote", "--no-wait", "-D", str(settings.volume / "pgdata")],
            timeout_s=COMMAND_LIMIT_S,
            env={"LC_ALL": "C"},
        )
    except CommandFailed as error:
        if error.code is not None and LEFT_RECOVERY not in error.output:
            # Do not wait: the other standbys need this instance's vote.
            raise
        # Either repmgr has triggered the promotion and only its last fsync is left, or a slow pg_ctl may have.
        reason, within_s = str(error), COMMAND_LIMIT_S
    deadline = time.monotonic() + within_s
    while not is_primary():
        if time.monotonic() > deadline or not server.running:
            raise CommandFailed(["pg_ctl", "promote"], None, reason)
        beat()
        time.sleep(POLL_S)


def register(settings: Settings, status: NodeStatus) -> None:
    """Register this instance's role and upstream in repmgr.nodes.

    Raises CommandFailed, for example if the primary is not registered yet.
    """
    if status.role == "primary":
        _repmgr(settings, "primary", "register", "--force")
    elif status.receiving_from:
        upstream = str(settings.member(status.receiving_from).node_id)
        _repmgr(settings, "standby", "register", "--force", "--upstream-node-id", upstream)


def unregister(session: psycopg2.extensions.connection, primary: Member, gone: Sequence[Member]) -> None:
    """Delete removed instances from repmgr.nodes, because repmgrd would still count them. Raises psycopg2.Error."""
    with session.cursor() as cursor:
        cursor.execute(
            "UPDATE repmgr.nodes SET upstream_node_id = nullif(%(primary)s, node_id)"
            " WHERE upstream_node_id = ANY (%(gone)s); DELETE FROM repmgr.nodes WHERE node_id = ANY (%(gone)s)",
            {"primary": primary.node_id, "gone": [member.node_id for member in gone]},
        )


def foreign_nodes(server: Server, settings: Settings) -> list[int]:
    """Return the nodes in the local repmgr.nodes that are another installation's, as on cloned volumes.

    repmgr would log in there, and register this instance with that installation's primary. Raises psycopg2.Error.
    """
    own = {member.host for member in settings.possible}
    rows = server.poll(f"SELECT node_id, substring(conninfo FROM '{HOST}') FROM repmgr.nodes")
    return [node for node, host in rows if host not in own]


def forget_nodes(server: Server, nodes: list[int]) -> None:
    """On the primary, delete these nodes from repmgr.nodes. Raises psycopg2.Error."""
    server.query(
        "UPDATE repmgr.nodes SET upstream_node_id = NULL WHERE upstream_node_id = ANY (%s);"
        " DELETE FROM repmgr.nodes WHERE node_id = ANY (%s)",
        (nodes, nodes),
        dbname="repmgr",
    )


def is_registered(server: Server, settings: Settings, status: NodeStatus) -> bool:
    """Return whether the local repmgr.nodes has this instance's current role and upstream. Raises psycopg2.Error."""
    upstream = settings.member(status.receiving_from).node_id if status.receiving_from else None
    me = settings.self_member
    rows = server.poll(
        "SELECT 1 FROM repmgr.nodes WHERE node_id = %s AND type = %s AND active"
        " AND upstream_node_id IS NOT DISTINCT FROM %s AND conninfo = %s",
        (me.node_id, status.role, upstream, conninfo(settings, me, dbname="repmgr")),
    )
    return bool(rows)


def configured_user(settings: Settings) -> str:
    """Return the user in the conninfo of repmgr.conf. Raises OSError."""
    found = re.search(USER, (settings.run / "repmgr.conf").read_text(encoding="utf-8"))
    return found[1] if found else ""


def registered_users(query: Callable[[str], Sequence[Sequence[str]]]) -> set[str]:
    """Return the users in the conninfo column of repmgr.nodes."""
    return {user for (user,) in query(f"SELECT substring(conninfo FROM '{USER}') FROM repmgr.nodes")}


class Repmgrd(Child):
    """Runs repmgrd as a child process of the agent. PostgreSQL keeps running if repmgrd fails."""

    def __init__(self, settings: Settings) -> None:
        super().__init__(lambda: None)
        self._settings = settings
        self._started = 0.0
        self._user = self._problem = ""

    def follow(self, user: str, registered: Callable[[], set[str]]) -> None:
        """Stop repmgrd once all rows of repmgr.nodes name a new login role. `keep` then starts it again.

        The restart is needed because repmgrd reads those rows only once.
        """
        if user != self._user and registered() == {user}:
            self.stop()
            self._user = user

    def keep(self) -> None:
        """Start repmgrd if it is not running, at most once every RESTART_EVERY_S."""
        if self.running or time.monotonic() - self._started < RESTART_EVERY_S:
            return
        code = self.forget()
        if code is not None:
            log.warning("repmgrd exited with code %s%s", code, self._problem)
        config = str(self._settings.run / "repmgr.conf")
        command = ["repmgrd", "-f", config, "--daemonize=false", "--no-pid-file"]
        self._problem, (read, write) = "", os.pipe()
        with os.fdopen(write, "wb") as output:
            # Start the reader first: without one, repmgrd would hang once the pipe is full.
            lines = os.fdopen(read, encoding="utf-8", errors="replace")
            threading.Thread(target=self._forward, args=(lines,), name="repmgrd", daemon=True).start()
            self._spawn(command, below=REPMGRD_NICE, stdout=output, stderr=output)
        self._started = time.monotonic()

    def _forward(self, lines: IO[str]) -> None:
        """Copy repmgrd's decisions to stdout, and log the rest of its output at the debug level."""
        is_error = False
        with lines:
            for line in lines:
                if problem := PROBLEM.match(line):
                    self._problem, is_error = f"; its last error: {problem[1]}", True
                elif NEXT_MESSAGE.match(line):
                    is_error = False
                elif is_error and (reason := REASON.search(line)):
                    self._problem += f" | {reason[1]}"
                if NOTICE.match(line):
                    sys.stdout.write(line)
                    sys.stdout.flush()
                else:
                    log.debug("repmgrd: %s", line.rstrip())

    def stop(self) -> None:
        """Stop repmgrd. Do this before stopping PostgreSQL, or repmgrd would treat the shutdown as a failure."""
        self._end(signal.SIGTERM, within_s=3.0)
