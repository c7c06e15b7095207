"""HTTP between the agents, over links that can be cut in one direction or both."""

from __future__ import annotations

import json
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

from ha.base.settings import Member, Settings
from ha.net.http import Answer, ConnectionFailed, Interrupted, RequestTimeout, Response, Route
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
    """The links between the nodes. `cuts` holds a (from, to) pair of ordinals for each fault that drops packets."""

    def __init__(self) -> None:
        self.cuts: list[tuple[int, int]] = []
        self.latency_s = 0.001
        self.open: list[Exchange] = []

    def carries(self, source: Node | None, target: Node | None) -> bool:
        """Return whether a packet gets from one node to the other."""
        if source is None or target is None:
            return (source or target).is_up
        return source.is_up and target.is_up and (source.ordinal, target.ordinal) not in self.cuts

    def connects(self, one: Node, other: Node) -> bool:
        """Return whether packets get through in both directions."""
        return self.carries(one, other) and self.carries(other, one)

    def request(
        self,
        client: Node | None,
        server: Node,
        route: str,
        body: Any,
        timeout_s: float,
        *,
        holds: bool = False,
    ) -> Answer:
        """Send a request such as "GET /status". Raises TimeoutError and ConnectionError."""
        scheduler, exchange = Scheduler.active, Exchange(client, server, route)
        scheduler.call_in(self._delay_s(), lambda: self._deliver(exchange, body, holds))
        scheduler.wait(exchange.waiters, lambda: exchange.outcome, timeout_s)
        if isinstance(exchange.outcome, Answer):
            return exchange.outcome
        raise exchange.outcome or TimeoutError("timed out")

    def reset(self, server: Node) -> None:
        """Close the connections of an agent that has exited."""
        for exchange in [one for one in self.open if one.server is server]:
            self.open.remove(exchange)
            self._respond(exchange, ConnectionResetError("Connection reset by peer"))

    def _delay_s(self) -> float:
        return self.latency_s * Scheduler.active.random.random()

    def _deliver(self, exchange: Exchange, body: Any, holds: bool) -> None:
        scheduler, client, server = Scheduler.active, exchange.client, exchange.server
        # If only the way back is cut, a request arrives if its connection was established in time.
        is_established = self.carries(server, client) or scheduler.random.random() < 0.5
        if not (self.carries(client, server) and is_established):
            return None
        if not server.routes:
            return self._respond(exchange, ConnectionRefusedError("Connection refused"))
        route = server.routes[exchange.path]

        def handle() -> None:
            if holds and route.hold is not None:
                route.hold()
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

        Scheduler.active.call_in(self._delay_s(), arrive)


def here() -> Node:
    """Return the node whose agent is running now."""
    return Scheduler.active.task.process.node


def _request(host: str, route: str, body: Any, timeout_s: float, *, holds: bool = False) -> Answer:
    cluster = here().cluster
    return cluster.network.request(
        here(), cluster.named(Member(host).name), route, body, timeout_s, holds=holds
    )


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

    def get(self, path: str, hold_s: float = 0.0) -> Any:
        """Return the response's body."""
        try:
            return _request(self._host, f"GET /{path}", None, self._timeout_s + hold_s, holds=hold_s > 0).body
        except ConnectionResetError as error:
            if hold_s:
                raise Interrupted(str(error)) from error
            raise
