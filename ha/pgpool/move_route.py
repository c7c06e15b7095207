"""During a move (ha/move/), lead the clients of PgBouncer and of the relay to the source until the switch.

The primary's agent decides on the route. An outdated route causes errors but loses no write, because the applications'
roles can log in on only one side.
"""

from __future__ import annotations

import json
import logging
import math
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Mapping
from dataclasses import asdict
from http import HTTPStatus
from typing import Any

from ha.base.process import CommandFailed
from ha.base.settings import Settings
from ha.net.http import Answer, RequestError, call
from ha.pgpool.move_relay import Destination
from ha.pgpool.move_tunnel import SOCKET_FOLDER, Source
from ha.pgpool.pgbouncer_control import PooledPort
from ha.pgpool.pgbouncer_process import Redirects

__all__ = ["MoveRoute", "RelayProcess", "destination", "is_held", "next_redirects"]

log = logging.getLogger("ha.pooled")
RELAY_PORT = 5434
ENCRYPTING = ("require", "verify-ca", "verify-full")
REQUEST_S, DRAIN_S = 1.0, 0.5
MAX_HOLD_S = 25.0
"""A hold pauses all databases, so it ends after this time even if no primary releases it."""


def is_held(route: Mapping[str, Any], held_s: float, silent_s: float) -> bool:
    """Return whether a hold goes on. That of a pause has its own limit, for as long as a primary confirms it."""
    return held_s < MAX_HOLD_S or (held_s < route.get("hold_s", 0) and silent_s < MAX_HOLD_S)


def next_redirects(before: Redirects, route: Mapping[str, Any], passwords: Mapping[str, str]) -> Redirects:
    """Return PgBouncer's entries for a route. None is ever removed, because that would disconnect its clients."""
    databases: dict[str, str | None] = dict.fromkeys(before.databases)
    for ours, theirs in route.get("databases", {}).items():
        name = theirs.replace("'", "''")
        databases[ours] = f"host={SOCKET_FOLDER} port={RELAY_PORT} dbname='{name}'"
    roles = [*before.passwords, *route.get("roles", ())]
    return Redirects(
        databases, {**before.passwords, **{role: passwords[role] for role in roles if role in passwords}}
    )


def destination(
    route: Mapping[str, Any] | None, pgpool_port: int, sslmode: str, *, hold: bool
) -> Destination:
    """Return where the relay leads. Before a move has begun that is pgpool, but not for the source's own clients."""
    if route is None or hold:
        return Destination(is_paused=bool(route and route.get("hold_s")))
    if "databases" not in route:
        is_switched, is_reopened = bool(route.get("switched")), bool(route.get("reopened"))
        return Destination(
            "127.0.0.1", pgpool_port, takes_forwarded=is_switched, closes_forwarded=is_reopened
        )
    others = {ours: theirs for ours, theirs in route["databases"].items() if ours != theirs}
    return Destination(
        route["address"], int(route["port"]), others, sslmode in ENCRYPTING, takes_forwarded=True
    )


class RelayProcess:
    """Runs the relay and the tunnel in a process, so that they take neither the agent's time nor its descriptors."""

    def __init__(self, port: int = RELAY_PORT) -> None:
        self._port = port
        self._child: subprocess.Popen[bytes] | None = None
        self._sent: tuple[Destination, Source | None] | None = None

    def lead_to(self, to: Destination, source: Source | None = None) -> None:
        """Set the relay's destination and the tunnel's source. Start their process if necessary. Raises OSError."""
        if self._child is None or self._child.poll() is not None:
            self.stop()
            command = [sys.executable, "-m", "ha.pgpool.move_tunnel", str(self._port)]
            self._child, self._sent = subprocess.Popen(command, stdin=subprocess.PIPE, bufsize=0), None
            log.info("the relay of the move started, pid %d", self._child.pid)
        if (to, source) != self._sent and self._child.stdin:
            self._child.stdin.write(f"{json.dumps([asdict(to), source and asdict(source)])}\n".encode())
            self._sent = to, source

    def stop(self) -> None:
        """Stop the relay, which closes its sessions."""
        if self._child is not None:
            self._child.kill()
            self._child.communicate()
        self._child = None


class MoveRoute:
    """Follows the primary's route. `primary` returns its address, and `passwords` those of the declared roles."""

    def __init__(
        self,
        settings: Settings,
        pooled: PooledPort,
        primary: Callable[[], str | None],
        passwords: Callable[[], Mapping[str, str]],
        relay: RelayProcess | None = None,
    ) -> None:
        self._settings, self._pooled, self._primary, self._passwords = settings, pooled, primary, passwords
        self._relay, self._lock = relay, threading.Lock()
        self._route: Mapping[str, Any] | None = None
        self._held_since: float | None = None
        self._fetched_at = 0.0

    def poll(self) -> None:
        """Fetch the route and apply it. Without an answer the last one stays. Raises OSError and CommandFailed."""
        with self._lock:
            fetched = self._fetch()
            route = self._route = self._route if fetched is None else fetched
            now = time.monotonic()
            self._held_since = (self._held_since or now) if route and route.get("hold") else None
            self._fetched_at = self._fetched_at if fetched is None else now
            since = self._held_since
            hold = since is not None and is_held(route or {}, now - since, now - self._fetched_at)
            if self._relay:
                self._lead(self._relay, route, hold=hold)
            if route is not None:
                redirects = next_redirects(self._pooled.pgbouncer.redirects, route, self._passwords())
                self._pooled.redirect(redirects, hold=hold, hold_s=math.ceil(route.get("hold_s", 0)))

    def _lead(self, relay: RelayProcess, route: Mapping[str, Any] | None, *, hold: bool) -> None:
        move, source = self._settings.move or {}, None
        sslmode = move.get("sslmode", "")
        if route and "databases" in route:
            source = Source(route["address"], int(route["port"]), sslmode, move.get("ca", ""))
        # The source knows nothing of `tls.mode`, so the relay refuses the clients that kube-flask would refuse.
        of_clients = "require" if self._settings.tls.mode == "require" else sslmode
        relay.lead_to(destination(route, self._settings.port, of_clients, hold=hold), source)

    def update(self, _: Any) -> Answer:
        """Handle POST /move. The caller cannot choose the route, so the read token suffices."""
        try:
            self.poll()
            if not self._pooled.pgbouncer.running:
                return Answer(503, "PgBouncer is not running")
            if self._held_since is not None:
                is_quiet = self._pooled.is_quiet_by(time.monotonic() + DRAIN_S)
                return Answer(200, {"state": "held" if is_quiet else "busy"})
        except (OSError, CommandFailed) as error:
            return Answer(503, str(error))
        return Answer(200, {"state": "source" if "databases" in (self._route or {}) else "target"})

    def _fetch(self) -> Mapping[str, Any] | None:
        if (primary := self._primary()) is None:
            return None
        try:
            answer = call("GET", self._settings, primary, "move-route", REQUEST_S)
            if answer.status_code == HTTPStatus.NOT_FOUND:
                # During a rollout the primary may have settings without `move`. That says nothing about a known route.
                return {} if self._route is None else None
            return dict(answer.json()) if answer.ok else None
        except RequestError as error:
            log.debug("cannot fetch the route of the move: %s", error)
            return None
