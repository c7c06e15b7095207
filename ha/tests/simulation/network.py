"""HTTP and links between the agents, over a network that can be cut in one direction or both."""

from __future__ import annotations

import json
from collections import deque
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

from ha.base.settings import Member, Settings
from ha.net.http import Answer, ConnectionFailed, RequestTimeout, Response, Route, serve_link
from ha.tests.simulation.scheduler import Scheduler, Task

if TYPE_CHECKING:
    from ha.tests.simulation.cluster import Node


@dataclass(eq=False)
class Exchange:
    """A request that waits for its response. client: None for the operator, whom no partition affects."""

    client: Node | None
    server: Node
    path: str
    outcome: Answer | OSError | None = None
    waiters: list[Task] = field(default_factory=list)


class Network:
    """The paths between the nodes. `cuts` holds a (from, to) pair of ordinals for each fault that drops packets."""

    def __init__(self) -> None:
        self.cuts: list[tuple[int, int]] = []
        self.latency_s = 0.001
        self.open: list[Exchange] = []
        self.links: list[Link] = []

    def carries(self, source: Node | None, target: Node | None) -> bool:
        """Return whether a packet gets from one node to the other."""
        if source is None or target is None:
            return (source or target).is_up
        return source.is_up and target.is_up and (source.ordinal, target.ordinal) not in self.cuts

    def connects(self, one: Node, other: Node) -> bool:
        """Return whether packets get through in both directions."""
        return self.carries(one, other) and self.carries(other, one)

    def request(self, client: Node | None, server: Node, route: str, body: Any, timeout_s: float) -> Answer:
        """Send a request such as "GET /status". Raises TimeoutError and ConnectionError."""
        scheduler, exchange = Scheduler.active, Exchange(client, server, route)
        scheduler.call_in(self.delay_s(), lambda: self._deliver(exchange, body))
        scheduler.wait(exchange.waiters, lambda: exchange.outcome, timeout_s)
        if isinstance(exchange.outcome, Answer):
            return exchange.outcome
        raise exchange.outcome or TimeoutError("timed out")

    def reset(self, server: Node) -> None:
        """Close the connections of an agent that has exited."""
        for exchange in [one for one in self.open if one.server is server]:
            self.open.remove(exchange)
            self._respond(exchange, ConnectionResetError("Connection reset by peer"))
        for link in [one for one in self.links if one.node is server]:
            link.close()

    def delay_s(self) -> float:
        """Return how long a packet takes."""
        return self.latency_s * Scheduler.active.random.random()

    def _deliver(self, exchange: Exchange, body: Any) -> None:
        scheduler, client, server = Scheduler.active, exchange.client, exchange.server
        # If only the way back is cut, a request arrives if its connection was established in time.
        is_established = self.carries(server, client) or scheduler.random.random() < 0.5
        if not (self.carries(client, server) and is_established):
            return None
        if not server.routes:
            return self._respond(exchange, ConnectionRefusedError("Connection refused"))
        route = server.routes[exchange.path]

        def handle() -> None:
            answer = route.call(body)
            self.open.remove(exchange)
            self._respond(exchange, answer)

        self.open.append(exchange)
        scheduler.spawn(server.agent, exchange.path, handle)
        return None

    def _respond(self, exchange: Exchange, outcome: Answer | OSError) -> None:
        def arrive() -> None:
            # The operator's command runs in the pod, and so ends with it.
            if exchange.client is None or self.carries(exchange.server, exchange.client):
                exchange.outcome = outcome
                Scheduler.active.notify(exchange.waiters)

        Scheduler.active.call_in(self.delay_s(), arrive)


def here() -> Node:
    """Return the node whose agent is running now."""
    return Scheduler.active.task.process.node


def _request(host: str, route: str, body: Any, timeout_s: float) -> Answer:
    cluster = here().cluster
    return cluster.network.request(here(), cluster.named(Member(host).name), route, body, timeout_s)


def serve(port: int, routes: list[Route], *_: Any, **__: Any) -> None:
    """Replace ha.net.http.serve."""
    here().routes = {f"{route.method} {route.path}": route for route in routes}


def call(
    method: str, settings: Settings, host: str, path: str, timeout_s: float, order: Any = None, **_: Any
) -> Response:
    """Replace ha.net.http.call."""
    try:
        answer = _request(host, f"{method} /{path}", json.loads(json.dumps(order)), timeout_s)
    except TimeoutError as error:
        raise RequestTimeout(f"{host}: no answer within {timeout_s:g} s") from error
    except ConnectionError as error:
        raise ConnectionFailed(f"{host}: {error}") from error
    return Response(answer.status, answer.body if isinstance(answer.body, str) else json.dumps(answer.body))


class Poller:
    """Replaces ha.net.http.Poller."""

    def __init__(self, settings: Settings, host: str, timeout_s: float) -> None:
        self._host, self._timeout_s = host, timeout_s

    def close(self) -> None:
        """Do nothing."""

    def get(self, path: str) -> Any:
        """Return the response's body."""
        return _request(self._host, f"GET /{path}", None, self._timeout_s).body

    def subscribe(self, path: str) -> tuple[Any, Link]:
        """Return the response's body, and a link."""
        server = here().cluster.named(Member(self._host).name)
        agent, body = server.agent, self.get(path)
        if not agent.is_alive:
            raise ConnectionResetError("Connection reset by peer")
        mine, theirs = Link(here()), Link(server)
        mine.other, theirs.other = theirs, mine
        routes = {(route.method, route.path): route for route in server.routes.values()}

        def handle() -> None:
            serve_link(theirs, routes["GET", f"/{path}"], "", routes)
            theirs.close()

        Scheduler.active.spawn(agent, "link", handle)
        mine.send(None)
        return body, mine


class Link:
    """Replaces ha.net.link.Link. Like TCP, it delivers in order, and repeats what a cut has dropped."""

    other: Link

    def __init__(self, node: Node) -> None:
        self.node, self._network = node, node.cluster.network
        self._network.links.append(self)
        self._unsent: deque[Any] = deque()
        self._arrived: list[Any] = []
        self._waiters: list[Task] = []
        self._acknowledged_at, self._is_repeating = Scheduler.active.now, False

    @property
    def address(self) -> str:
        """The other end's address."""
        return self.other.node.name

    def unacknowledged_s(self) -> float:
        """Return how long ago data was last acknowledged, or 0 unless data is being repeated."""
        return Scheduler.active.now - self._acknowledged_at if self._is_repeating else 0.0

    def send(self, message: Any) -> None:
        """Queue the message."""
        self._unsent.append(message)
        if len(self._unsent) == 1:
            Scheduler.active.call_in(self._network.delay_s(), lambda: self._transmit(0.2))

    def _transmit(self, again_s: float) -> None:
        scheduler, other = Scheduler.active, self.other
        # If only the way back is cut, data arrives until the congestion window is full.
        has_window = self._network.carries(other.node, self.node) or (
            again_s < 0.4 and scheduler.random.random() < 0.7
        )
        self._is_repeating = not self._network.connects(self.node, other.node)
        if not self._is_repeating:
            self._acknowledged_at = Scheduler.active.now
        if self._network.carries(self.node, other.node) and has_window:
            other._arrived += self._unsent
            self._unsent.clear()
            scheduler.notify(other._waiters)
        elif again_s < 10:
            scheduler.call_in(again_s, lambda: self._transmit(2 * again_s))
        else:
            self._arrived.append(EOFError)
            scheduler.notify(self._waiters)

    def receive(self, within_s: float) -> list[Any]:
        """Return the messages that have arrived."""
        Scheduler.active.wait(self._waiters, lambda: self._arrived, within_s)
        if EOFError in self._arrived:
            raise ConnectionResetError("the other agent has closed the link")
        messages, self._arrived = self._arrived, []
        return messages

    def close(self) -> None:
        """Close this end."""
        self._network.links.remove(self)
        self.send(EOFError)
