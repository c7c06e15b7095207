"""Check which instance answers at an address, and notice at once when it stops answering there.

The connection on which an instance has identified itself stays open. The kernel closes it when that instance's agent
exits, and TCP keepalive closes it when the node is unreachable. So a working address costs no DNS query and no
handshake.
"""

from __future__ import annotations

import json
import select
import socket
from enum import Enum
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException

from ha.base.credentials import bearer
from ha.base.settings import Member, Settings
from ha.net.http import Answer, Route
from ha.net.http_limits import MAX_BODY
from ha.net.tls import Connection

__all__ = ["IdentityCheck", "Reply", "identity_route"]

PATH = "/identity"
CONNECT_S = 0.5
"""The timeout of the TCP handshake, which the kernel completes however slow the agent is."""
ANSWER_S = 2.0
REPEAT_S = 4.0
"""The interval between requests on an open connection. An agent closes a connection that is idle for 5 s."""


class Reply(Enum):
    """The result of checking one address for one instance."""

    RIGHT = "the instance answers"
    SLOW = "the connection is accepted, and no answer comes in time"
    OTHER = "another pod answers"
    NONE = "no connection, or an answer that identifies no instance"


def identity_route(settings: Settings) -> Route:
    """Return the route at which an agent gives its full host name, which includes the platform's namespace.

    The route needs no token, so that a caller does not have to send its token to an address that may be another pod's.
    """
    return Route("GET", PATH, lambda _: Answer(200, {"host": settings.self_member.host}))


class _Tcp(HTTPConnection):
    """The TCP layer below `Connection`: a short connect timeout, and keepalive probes."""

    accepted = False

    def connect(self) -> None:
        self.sock = socket.create_connection((self.host, self.port), CONNECT_S)
        self.accepted = True
        self.sock.settimeout(self.timeout)
        self.sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        for option in (socket.TCP_NODELAY, socket.TCP_KEEPIDLE, socket.TCP_KEEPINTVL, socket.TCP_KEEPCNT):
            self.sock.setsockopt(socket.IPPROTO_TCP, option, 1)
        # Keepalive sends no probe while a request is unacknowledged, so that case needs its own timeout.
        self.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, 1000)


class _Monitored(Connection, _Tcp):
    pass


class IdentityCheck:
    """Checks addresses for one instance, and keeps the last successful connection open. Not thread-safe."""

    def __init__(self, settings: Settings, member: Member) -> None:
        self._settings, self._member = settings, member
        self._open: _Monitored | None = None

    def check(self, address: str) -> Reply:
        """Check whether the expected instance answers at this address."""
        kept = self._open
        if kept and kept.host == address and kept.sock and self._reply(kept) is Reply.RIGHT:
            return Reply.RIGHT
        self.close()
        connection = _Monitored(self._settings, address, ANSWER_S)
        reply = self._reply(connection)
        if reply is Reply.RIGHT:
            self._open = connection
        else:
            connection.close()
        return reply

    def wait(self) -> bool:
        """Wait until the next check is due and return True; return False as soon as no connection is open."""
        if self._open and self._open.sock:
            poll = select.poll()
            poll.register(self._open.sock, select.POLLIN)
            if not poll.poll(REPEAT_S * 1000):
                return True
        self.close()
        return False

    def close(self) -> None:
        """Close the open connection, if there is one."""
        if self._open:
            self._open.close()
        self._open = None

    def _reply(self, connection: _Monitored) -> Reply:
        try:
            status, body = self._get(connection, PATH, {})
            key, expected = "host", self._member.host
            if status == HTTPStatus.NOT_FOUND:
                status, body = self._status(connection)
                key, expected = "name", self._member.name
            if status != HTTPStatus.OK:
                return Reply.OTHER if status == HTTPStatus.MISDIRECTED_REQUEST else Reply.NONE
            return Reply.RIGHT if json.loads(body)[key] == expected else Reply.OTHER
        except TimeoutError:
            return Reply.SLOW if connection.accepted else Reply.NONE
        except (OSError, HTTPException, ValueError, KeyError, TypeError):
            return Reply.NONE

    def _status(self, connection: _Monitored) -> tuple[int, bytes]:
        """Identify an agent of an earlier release by its /status. Another installation's agent refuses our token."""
        status, body = int(HTTPStatus.UNAUTHORIZED), b""
        for token in self._settings.secrets.known("read_token"):
            status, body = self._get(connection, "/status", {"Authorization": bearer(token)})
            if status != HTTPStatus.UNAUTHORIZED:
                break
        return status, body

    def _get(self, connection: _Monitored, path: str, headers: dict[str, str]) -> tuple[int, bytes]:
        # The Host header names the expected instance, so that the platform's other agents reject the request.
        host = {"Host": f"{self._member.host}:{self._settings.agent_port}"}
        connection.request("GET", path, headers=host | headers)
        response = connection.getresponse()
        return response.status, response.read(16 * MAX_BODY)
