"""Check which instance answers at an address, and notice at once when it stops answering there.

An instance identifies itself once, and the connection then becomes a link on which it reports its promotions. The
kernel closes that link when the instance's agent exits, and TCP keepalive closes it when the node is unreachable. So a
working address costs no request. While an agent refuses the link, its check is repeated.
"""

from __future__ import annotations

import json
import select
import socket
from collections.abc import Callable
from contextlib import suppress
from enum import Enum
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException

from ha.base.credentials import bearer
from ha.base.settings import Member, Settings
from ha.net import promotion_feed
from ha.net.http import LINK, Answer, Route
from ha.net.http_limits import MAX_BODY
from ha.net.link import Link, close_when_unreachable
from ha.net.tls import Connection

__all__ = ["IdentityCheck", "Reply", "identity_route"]

PATH = "/identity"
CONNECT_S = 0.5
"""The timeout of the TCP handshake, which the kernel completes however slow the agent is."""
ANSWER_S = 2.0
UNREACHABLE_S = 1
REPEAT_S = 4.0
"""The interval between requests to an agent that refuses the link. It closes a connection that is idle for 5 s."""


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
        self.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        close_when_unreachable(self.sock, UNREACHABLE_S)


class _Monitored(Connection, _Tcp):
    pass


class IdentityCheck:
    """Checks addresses for one instance, and keeps the last successful connection open. Not thread-safe.

    promoted: called during `wait` when that instance has become primary.
    """

    def __init__(
        self, settings: Settings, member: Member, promoted: Callable[[], None] = lambda: None
    ) -> None:
        self._settings, self._member, self._promoted = settings, member, promoted
        self._open: _Monitored | None = None
        self._link: Link | None = None

    def check(self, address: str) -> Reply:
        """Check whether the expected instance answers at this address."""
        kept = self._open
        if kept and kept.host == address and (self._link or (kept.sock and self._reply(kept) is Reply.RIGHT)):
            # The link may have been refused only during a token rotation.
            self._link = self._link or self._subscribe(kept)
            return Reply.RIGHT
        self.close()
        connection = _Monitored(self._settings, address, ANSWER_S)
        reply = self._reply(connection)
        if reply is Reply.RIGHT:
            self._open, self._link = connection, self._subscribe(connection)
        else:
            connection.close()
        return reply

    def wait(self) -> bool:
        """Wait until the next check is due and return True; return False as soon as no connection is open."""
        if self._link:
            with suppress(OSError):
                if self._link.receive(REPEAT_S):
                    self._promoted()
                return True
        elif self._open and self._open.sock:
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
        if self._link:
            self._link.close()
        self._open = self._link = None

    def _subscribe(self, connection: _Monitored) -> Link | None:
        """Turn the connection into a link. The token is sent only now that the instance has identified itself."""
        try:
            if self._get_with_token(connection, promotion_feed.PATH, {"Prefer": LINK})[0] != HTTPStatus.OK:
                return None
        except (OSError, HTTPException):
            connection.close()
            return None
        link, connection.sock = Link(connection.sock, UNREACHABLE_S), None
        link.send(None)
        return link

    def _reply(self, connection: _Monitored) -> Reply:
        try:
            status, body = self._get(connection, PATH, {})
            if status != HTTPStatus.OK:
                return Reply.OTHER if status == HTTPStatus.MISDIRECTED_REQUEST else Reply.NONE
            return Reply.RIGHT if json.loads(body)["host"] == self._member.host else Reply.OTHER
        except TimeoutError:
            return Reply.SLOW if connection.accepted else Reply.NONE
        except (OSError, HTTPException, ValueError, KeyError, TypeError):
            return Reply.NONE

    def _get_with_token(
        self, connection: _Monitored, path: str, headers: dict[str, str]
    ) -> tuple[int, bytes]:
        status, body = int(HTTPStatus.UNAUTHORIZED), b""
        for token in self._settings.secrets.known("read_token"):
            status, body = self._get(connection, path, headers | {"Authorization": bearer(token)})
            if status != HTTPStatus.UNAUTHORIZED:
                break
        return status, body

    def _get(self, connection: _Monitored, path: str, headers: dict[str, str]) -> tuple[int, bytes]:
        # The Host header names the expected instance, so that the platform's other agents reject the request.
        host = {"Host": f"{self._member.host}:{self._settings.agent_port}"}
        connection.request("GET", path, headers=host | headers)
        response = connection.getresponse()
        return response.status, response.read(16 * MAX_BODY)
