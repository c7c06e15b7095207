"""HTTP between the agents: a small server with routes, bearer tokens and metrics, and two clients for it."""

from __future__ import annotations

import hmac
import io
import json
import select
import socket
import ssl
import sys
import threading
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from contextlib import AbstractContextManager, closing, suppress
from dataclasses import dataclass
from functools import partial
from http import HTTPStatus
from http.client import HTTPException
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

from prometheus_client import (
    CONTENT_TYPE_LATEST,
    CollectorRegistry,
    Metric,
    ProcessCollector,
    generate_latest,
)
from prometheus_client.registry import Collector

from ha.base.credentials import bearer
from ha.base.settings import Settings
from ha.net.http_limits import REQUEST_S, Incoming, RequestRefused, body_length
from ha.net.link import Link
from ha.net.tls import Connection

__all__ = [
    "LINK",
    "PREFIX",
    "Answer",
    "ConnectionFailed",
    "HttpStatusError",
    "InvalidJson",
    "Poller",
    "RequestError",
    "RequestTimeout",
    "Response",
    "Route",
    "call",
    "link_request",
    "metrics_text",
    "registry",
    "serve",
    "serve_link",
]

PREFIX = "kube_flask_"
"""The prefix of all kube-flask metric names."""
HANDSHAKE = b"\x16"
"""The first byte of a TLS handshake (RFC 8446, 5.1). No HTTP method begins with it."""
LINK = "link"


@dataclass(frozen=True)
class Answer:
    """What a route returns: an HTTP status, and a JSON value or a text. `kind` is the Content-Type of a text."""

    status: int
    body: Any
    kind: str = "text/plain; charset=utf-8"


@dataclass(frozen=True)
class Route:
    """The handler for one method and path.

    token: the required bearer token, or a function that checks the Authorization header. A route without a token, such
    as a probe, needs no authentication.
    subscribed: after a request with the header `Prefer: link`, the connection becomes a link, inside this context.
    """

    method: str
    path: str
    call: Callable[[Any], Answer]
    token: str | Callable[[str], bool] | None = None
    subscribed: Callable[[Link], AbstractContextManager[None]] | None = None

    def accepts(self, authorization: str) -> bool:
        """Return whether a request with this Authorization header may use the route."""
        if self.token is None:
            return True
        if callable(self.token):
            return self.token(authorization)
        # An empty configured token must refuse every request instead of admitting them all.
        return bool(self.token) and hmac.compare_digest(
            authorization.encode(), f"Bearer {self.token}".encode()
        )


class _Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def __init__(
        self, routes: Iterable[Route], others: Collection[str], requires_tls: bool, *connection: Any
    ) -> None:
        self._requires_tls = requires_tls
        self._routes = {(route.method, route.path): route for route in routes}
        self._others = others
        # The base class serves the whole connection in its constructor, so this call comes last.
        super().__init__(*connection)

    def setup(self) -> None:
        super().setup()
        self._incoming = Incoming(self.connection)
        self.rfile = io.BufferedReader(self._incoming)

    def handle_one_request(self) -> None:
        self._incoming.expect_request()
        super().handle_one_request()

    def finish(self) -> None:
        self._incoming.close_gracefully()
        super().finish()

    def _serve(self) -> None:
        try:
            # Read the body before any response: unread bytes would be parsed as the next request.
            raw = self._body()
        except RequestRefused as refused:
            self.close_connection = True
            self._answer(Answer(refused.status, str(refused)))
            return
        answer, route = self._route_request(raw), self._routes.get((self.command, self.path))
        if answer.status == HTTPStatus.OK and route and route.subscribed and self.headers["Prefer"] == LINK:
            self._answer(answer, f"Preference-Applied: {LINK}\r\n")
            self.close_connection = True
            # Another thread may still be sending, and must not write to a file that has reused the descriptor.
            with closing(Link(self.connection)) as link:
                serve_link(link, route, self.headers.get("Authorization", ""), self._routes)
        else:
            self._answer(answer)

    do_GET = do_POST = _serve

    def _body(self) -> bytes:
        length = body_length(self.headers)
        self._incoming.expect_body()
        try:
            raw = self.rfile.read(length)
        except TimeoutError:
            raise RequestRefused(HTTPStatus.REQUEST_TIMEOUT, "the body did not arrive in time") from None
        if len(raw) < length:
            raise RequestRefused(HTTPStatus.BAD_REQUEST, "the body is shorter than its Content-Length")
        return raw

    def _route_request(self, raw: bytes) -> Answer:
        if self.headers.get("Host", "").rpartition(":")[0] in self._others:
            # Misdirected Request (RFC 9110, 15.5.20): this pod now has the IP address of the instance that was meant.
            self.close_connection = True
            return Answer(421, "this request was meant for another instance")
        route = self._routes.get((self.command, self.path))
        if route is None:
            return Answer(404, "no such path")
        if route.token is not None and self._requires_tls and self._is_unencrypted():
            return Answer(403, "this path requires TLS: use https")
        if not route.accepts(self.headers.get("Authorization", "")):
            return Answer(401, "this path requires a valid bearer token")
        try:
            body = json.loads(raw or b"null")
        except (ValueError, RecursionError):
            # RecursionError comes from deeply nested JSON.
            return Answer(400, "the body is not JSON")
        return route.call(body)

    def _is_unencrypted(self) -> bool:
        """Return whether the request crossed the network unencrypted. repmgrd's hooks use loopback, which is safe."""
        return not isinstance(self.connection, ssl.SSLSocket) and not _is_local(self.client_address[0])

    def _answer(self, answer: Answer, headers: str = "") -> None:
        is_text = isinstance(answer.body, str)
        payload = ((answer.body if is_text else json.dumps(answer.body)) + "\n").encode(errors="replace")
        kind = answer.kind if is_text else "application/json; charset=utf-8"
        head = f"HTTP/1.1 {answer.status} {HTTPStatus(answer.status).phrase}\r\n"
        head += f"Content-Type: {kind}\r\nContent-Length: {len(payload)}\r\n{headers}"
        if self.close_connection:
            head += "Connection: close\r\n"
        # Send one packet: a second one would wake the client again, and would wait for the first one's ACK.
        self.wfile.write(f"{head}\r\n".encode() + payload)

    def log_message(self, format: str, *args: Any) -> None:
        """Log nothing: a line for every probe would bury the agent's decisions."""


def serve_link(
    link: Link, opened: Route, authorization: str, routes: Mapping[tuple[str, str], Route]
) -> None:
    """Answer a link's requests in turn, until it breaks, a request is malformed or its token has been rotated out."""
    assert opened.subscribed
    with suppress(OSError):
        # The client's HTTP parser may read ahead, so nothing is sent before its first line, which is no request.
        if not (messages := link.receive(REQUEST_S)):
            return
        requests = messages[1:]
        with opened.subscribed(link):
            while opened.accepts(authorization):
                for request in requests:
                    link.send({"reply": _reply(request, routes)})
                requests = link.receive(REQUEST_S)


def _reply(request: Any, routes: Mapping[tuple[str, str], Route]) -> Any:
    """Return the body of the response to a `link_request`, or None for an error status."""
    match request:
        case {"path": str(path), "body": body, "authorizations": list(given)}:
            route = routes.get(("POST", path))
            if route is None or not any(route.accepts(str(one)) for one in given):
                return None
            answer = route.call(body)
            return answer.body if answer.status < HTTPStatus.BAD_REQUEST else None
    raise ConnectionAbortedError("a message is not a request")


def link_request(settings: Settings, path: str, body: Any) -> dict[str, Any]:
    """Return the message for a POST on a link. It has the peer token, because the read token has opened the link."""
    given = [headers["Authorization"] for headers in _authorizations(settings, "peer_token")]
    return {"path": f"/{path}", "body": body, "authorizations": given}


def _is_local(address: str) -> bool:
    """Return whether a peer is in this pod. Istio's proxy passes on other pods' requests from 127.0.0.6."""
    return address.removeprefix("::ffff:") in ("127.0.0.1", "::1")


class _Server(ThreadingHTTPServer):
    daemon_threads = True
    request_queue_size = 64
    context: Callable[[], ssl.SSLContext] | None = None

    def server_activate(self) -> None:
        """Accept a connection once it has data or is a second old. A reachability probe then wakes no thread."""
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_DEFER_ACCEPT, 1)
        super().server_activate()

    def shutdown(self) -> None:
        """Stop serving. Shutting the socket down wakes the thread, so that it need not poll for this."""
        with suppress(OSError):
            self.socket.shutdown(socket.SHUT_RD)
        super().shutdown()

    def finish_request(self, request: Any, client_address: Any) -> None:
        """Serve TLS and plain HTTP on one port, because probes and repmgrd's hooks connect without TLS."""
        request.settimeout(REQUEST_S)
        # A client that times out or fails the handshake has sent no request that could be answered.
        with suppress(TimeoutError, ssl.SSLError):
            if self.context is None or request.recv(1, socket.MSG_PEEK) != HANDSHAKE:
                return super().finish_request(request, client_address)
            with self.context().wrap_socket(request, server_side=True) as secured:
                super().finish_request(secured, client_address)
        return None

    def handle_error(self, request: Any, client_address: Any) -> None:
        """Report every error except that a client disconnected before the response."""
        if not isinstance(sys.exception(), ConnectionError):
            super().handle_error(request, client_address)


class _DualStack(_Server):
    """A server that accepts IPv6 and IPv4 on one socket."""

    address_family = socket.AF_INET6

    def server_bind(self) -> None:
        self.socket.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
        super().server_bind()


def serve(
    port: int,
    routes: list[Route],
    host: str = "",
    others: Collection[str] = (),
    context: Callable[[], ssl.SSLContext] | None = None,
    *,
    requires_tls: bool = False,
) -> ThreadingHTTPServer:
    """Serve the routes in a daemon thread. Port 0 picks a free port. Raises OSError if the port is in use.

    host: the address to listen on. Empty means all addresses, IPv6 too if the kernel has it.
    others: host names of the other instances. Requests for them are rejected, so that a client with an outdated address
    cannot mistake this agent's response for theirs.
    context: returns the current TLS context. requires_tls: reject tokens that arrive over the network without TLS.
    """
    kind = _Server if host or not socket.has_dualstack_ipv6() else _DualStack
    server = kind((host, port), partial(_Handler, routes, others, requires_tls))
    server.context = context
    threading.Thread(target=server.serve_forever, args=(3600,), name="http", daemon=True).start()
    return server


class _ScrapeCollector(Collector):
    """Builds the metrics at each scrape. Values set by a background loop would go stale when that loop hangs."""

    def __init__(self, families: Callable[[], Iterable[Metric]]) -> None:
        self._families = families

    def collect(self) -> Iterator[Metric]:
        yield from self._families()


def registry(families: Callable[[], Iterable[Metric]]) -> CollectorRegistry:
    """Return a registry with the process metrics and the metrics that `families` returns at each scrape.

    HTTP threads call `families`. The caller may register more collectors.
    """
    # Avoid the global registry: two agents in one test process would collide in it, and its Python platform metrics are
    # of no use here.
    metrics = CollectorRegistry()
    ProcessCollector(registry=metrics)
    metrics.register(_ScrapeCollector(families))
    return metrics


def metrics_text(metrics: CollectorRegistry) -> Answer:
    """Render the registry in the Prometheus text format."""
    return Answer(200, generate_latest(metrics).decode(), CONTENT_TYPE_LATEST)


class RequestError(OSError):
    """A request to an agent failed. This is the base class of the errors of `call` and `Response`."""


class ConnectionFailed(RequestError):
    """The connection could not be made or broke, or the reply was not HTTP. `__cause__` is the original error."""


class RequestTimeout(RequestError):
    """The agent did not respond in time."""


class HttpStatusError(RequestError):
    """The agent responded with a 4xx or 5xx status."""

    def __init__(self, status_code: int) -> None:
        super().__init__(f"HTTP {status_code}")
        self.status_code = status_code


class InvalidJson(RequestError, ValueError):
    """The body of a response is not JSON."""


@dataclass(frozen=True)
class Response:
    """An agent's response to `call`."""

    status_code: int
    text: str

    @property
    def ok(self) -> bool:
        """Whether the status is neither 4xx nor 5xx."""
        return not 400 <= self.status_code < 600

    def raise_for_status(self) -> None:
        """Raise HttpStatusError if the status is 4xx or 5xx."""
        if not self.ok:
            raise HttpStatusError(self.status_code)

    def json(self) -> Any:
        """Parse the body. Raises InvalidJson."""
        try:
            return json.loads(self.text)
        except json.JSONDecodeError as error:
            raise InvalidJson(str(error)) from error


def call(
    method: str,
    settings: Settings,
    host: str,
    path: str,
    timeout_s: float,
    order: Any = None,
    *,
    token: str = "",
) -> Response:
    """Send one request to the agent at a host name or IP address. Raises ConnectionFailed and RequestTimeout.

    order: the JSON body of a request that changes something. Such a request carries the peer token, any other the read
    token. During a token rotation, a request that gets 401 is repeated with the previous token.
    token: the name of the token to send instead. Pooler pods have only the read token.
    """
    body = None if order is None else json.dumps(order).encode()
    for headers in _authorizations(settings, token or ("read_token" if order is None else "peer_token")):
        with closing(Connection(settings, host, timeout_s)) as connection:
            try:
                connection.request(method, f"/{path}", body, headers | {"Content-Type": "application/json"})
                reply = connection.getresponse()
                response = Response(reply.status, reply.read().decode(errors="replace"))
            except TimeoutError as error:
                raise RequestTimeout(f"{host}: no answer within {timeout_s:g} s") from error
            except (OSError, HTTPException) as error:
                raise ConnectionFailed(f"{host}: {error}") from error
        if response.status_code != HTTPStatus.UNAUTHORIZED:
            break
    return response


def _authorizations(settings: Settings, token: str) -> list[dict[str, str]]:
    return [{"Authorization": bearer(one)} for one in settings.secrets.known(token) or [""]]


class Poller:
    """Polls one agent over a persistent connection, which takes a fraction of the CPU time of `call`."""

    def __init__(self, settings: Settings, host: str, timeout_s: float) -> None:
        self._settings = settings
        self._connection = Connection(settings, host, timeout_s)

    def close(self) -> None:
        """Close the connection. The next request opens a new one."""
        self._connection.close()

    def get(self, path: str) -> Any:
        """Return the JSON at this path. Raises OSError, and ValueError if the response is not JSON with status 200."""
        return self._get(path, {})[0]

    def subscribe(self, path: str) -> tuple[Any, Link]:
        """Do what `get` does, and also return the connection as a link."""
        body, applied = self._get(path, {"Prefer": LINK})
        if applied != LINK:
            self.close()
            raise ValueError(f"GET /{path}: the response offers no link")
        link, self._connection.sock = Link(self._connection.sock), None
        link.send(None)
        return body, link

    def _get(self, path: str, prefer: dict[str, str]) -> tuple[Any, str | None]:
        open_socket = self._connection.sock
        if open_socket is not None and select.select([open_socket], [], [], 0)[0]:
            # The server has closed the connection. Only a new one shows whether an agent still listens there.
            self.close()
        try:
            for headers in _authorizations(self._settings, "read_token"):
                self._connection.request("GET", f"/{path}", headers=headers | prefer)
                answer = self._connection.getresponse()
                body = answer.read()
                if answer.status == HTTPStatus.OK:
                    return json.loads(body), answer.getheader("Preference-Applied")
                if answer.status != HTTPStatus.UNAUTHORIZED:
                    break
            raise ValueError(f"GET /{path}: status {answer.status}")
        except (OSError, ValueError, HTTPException) as error:
            self.close()
            if isinstance(error, HTTPException):
                raise ValueError(f"GET /{path}: {error!r}") from error
            raise
