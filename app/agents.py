"""Poll the agents for the /cluster page, once a second while the page has visitors.

An agent is the kube-flask process that supervises a PostgreSQL instance or a pooler pod and reports its state over
HTTP. The number of visitors does not change the load on the agents. Nothing here uses the database, and a request waits
only for the first poll.
"""

from __future__ import annotations

import json
import threading
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass, field, replace
from functools import partial
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from typing import Any, NamedTuple

from app.addresses import Addresses
from app.settings import Agent
from app.tls import PLAIN, Tls
from ha.status.model import InstanceStatus

__all__ = ["Agents", "Answer", "Poll", "Poller", "existing"]

PERIOD_S = 1.0
DNS_S, ANSWERS_S = 0.3, 0.7
"""How long a poll waits for DNS and for the agents. The next poll uses what arrives later."""
FIRST_S = DNS_S + ANSWERS_S + 0.5
LINGER_S = 10.0
"""How long polling continues after the last request for the page."""
MAX_BYTES = 1 << 20


class Route(NamedTuple):
    """A path of the agents' API. An answer is late from `fresh_s` on, until a request fails or times out."""

    path: str
    every_s: float
    fresh_s: float
    timeout_s: float


STATUS = Route("/status", every_s=0, fresh_s=2, timeout_s=5)
FAILOVERS = Route("/failovers", every_s=0, fresh_s=2, timeout_s=5)
SERVING = Route("/serving", every_s=3, fresh_s=12, timeout_s=8)
"""The agent tries to log in as a new client, for up to 5 s."""


class Query(NamedTuple):
    """What is requested from whom. `address` selects one of the pooler pods, which share a host name."""

    route: Route
    agent: Agent
    address: str = ""

    @property
    def pod(self) -> str:
        """Return an instance's name, or a pooler pod's address and port."""
        return f"{self.address}:{self.agent.port}" if self.address else self.agent.name

    @property
    def certificate_name(self) -> str:
        """Return the name to verify. The certificate lacks the host that lists the pooler pods, so it is their name."""
        return self.agent.name if self.address else self.agent.host


@dataclass(frozen=True)
class Answer:
    """The last JSON object that an agent has sent, even if later requests have failed or are still running."""

    body: Mapping[str, Any] | None = None
    has_failed: bool = False
    is_late: bool = False


@dataclass(frozen=True)
class Poll:
    """What was known at Unix time `at`. Instances are listed by name, and pooler pods by address."""

    at: float
    instances: Mapping[str, Answer] = field(default_factory=dict)
    poolers: Mapping[str, Answer] = field(default_factory=dict)
    serving: Mapping[str, Answer] = field(default_factory=dict)
    failovers: Sequence[Answer] = ()


def existing(names: Sequence[str], answers: Iterable[Answer]) -> list[str] | None:
    """Return those of all possible instances that the cluster has, or None if no agent has reported its size."""
    reports = [(answer, answer.body) for answer in answers if answer.body and "wanted" in answer.body]
    if not reports:
        return None
    _, status = min(reports, key=lambda each: (each[0].has_failed, each[0].is_late, each[1]["leads"] is None))
    # While the cluster shrinks, the primary still has the larger number of voting instances.
    voters = max(status["wanted"]["members"], 0 if status["leads"] is None else status["started_with"])
    return [
        *[name for name in names if not InstanceStatus(name).is_read_replica][:voters],
        *[name for name in names if InstanceStatus(name).is_read_replica][: status["wanted"]["readers"]],
    ]


class Agents:
    """Polls the agents of the instances and the pooler pods, in a thread that runs only while the page has visitors."""

    def __init__(self, make_poller: Callable[[], Poller]) -> None:
        self._make_poller = make_poller
        self._changed = threading.Condition()
        self._thread: threading.Thread | None = None
        self._visited_at = 0.0
        self._latest: Poll | None = None

    def latest(self) -> Poll:
        """Return the latest poll, which is at most about a second old."""
        with self._changed:
            self._visited_at = time.monotonic()
            if self._thread is None or not self._thread.is_alive():
                self._latest = None
                self._thread = threading.Thread(target=self._poll_while_visited, name="agents", daemon=True)
                self._thread.start()
            self._changed.wait_for(lambda: self._latest is not None, FIRST_S)
            return self._latest or Poll(time.time())

    def _poll_while_visited(self) -> None:
        # Start afresh, because what an earlier visitor saw may be hours old.
        poller = self._make_poller()
        while True:
            began = time.monotonic()
            poll = poller.poll()
            with self._changed:
                self._latest = poll
                self._changed.notify_all()
                if began - self._visited_at > LINGER_S:
                    self._thread = None
                    return
            time.sleep(max(0.0, PERIOD_S - (time.monotonic() - began)))


class Poller:
    """Sends each query in a thread of its own, so that a slow agent delays no other answer."""

    def __init__(
        self, instances: Sequence[Agent], poolers: Sequence[Agent], token_file: str, tls: Tls = PLAIN
    ) -> None:
        self._possible, self._poolers, self._token_file, self._tls = instances, poolers, token_file, tls
        self._instances = instances
        self._resolvers = {agent.host: Addresses(agent.host) for agent in (*instances, *poolers)}
        self._addresses: dict[str, tuple[str, ...]] = {}
        self._answers: dict[Query, tuple[Answer, float]] = {}
        self._running: dict[object, threading.Thread] = {}

    def poll(self) -> Poll:
        """Send the queries that are due, wait briefly, and return the last answers."""
        hosts = [agent.host for agent in (*self._instances, *self._poolers)]
        self._run({host: partial(self._resolve, host) for host in hosts}, DNS_S)
        queries = [Query(route, agent) for agent in self._instances for route in (STATUS, SERVING, FAILOVERS)]
        queries += [
            Query(route, agent, address)
            for agent in self._poolers
            for address in self._addresses.get(agent.host) or (agent.host,)
            for route in (STATUS, SERVING)
        ]
        for query in self._answers.copy().keys() - queries:
            del self._answers[query]
        due = [query for query in queries if self._age_s(query) >= query.route.every_s]
        self._run({query: partial(self._ask, query) for query in due}, ANSWERS_S)
        answers = {query: self._answer(query) for query in queries}
        statuses = {query: answer for query, answer in answers.items() if query.route is STATUS}
        instances = {query.agent.name: answer for query, answer in statuses.items() if not query.address}
        if names := existing([agent.name for agent in self._possible], instances.values()):
            self._instances = [agent for agent in self._possible if agent.name in names]
        return Poll(
            at=time.time(),
            instances=instances,
            poolers={query.pod: answer for query, answer in statuses.items() if query.address},
            serving={query.pod: answer for query, answer in answers.items() if query.route is SERVING},
            failovers=[answer for query, answer in answers.items() if query.route is FAILOVERS],
        )

    def _run(self, tasks: Mapping[Any, Callable[[], None]], within_s: float) -> None:
        """Start each task that is not still running from an earlier poll, and wait for at most `within_s`."""
        self._running = {key: thread for key, thread in self._running.items() if thread.is_alive()}
        # Not ThreadPoolExecutor: it would delay the gunicorn worker's exit until the last task has finished.
        started = {
            key: threading.Thread(target=task, daemon=True)
            for key, task in tasks.items()
            if key not in self._running
        }
        self._running |= started
        deadline = time.monotonic() + within_s
        for thread in started.values():
            thread.start()
        for thread in started.values():
            thread.join(max(0.0, deadline - time.monotonic()))

    def _resolve(self, host: str) -> None:
        self._addresses[host] = self._resolvers[host].lookup()

    def _ask(self, query: Query) -> None:
        host = query.agent.host
        address = query.address or next(iter(self._addresses.get(host, ())), host)
        body = _get(query, address, _bearer(self._token_file), self._tls)
        answer = Answer(self._answer(query).body, has_failed=True) if body is None else Answer(body)
        self._answers[query] = answer, time.monotonic()

    def _age_s(self, query: Query) -> float:
        return time.monotonic() - self._answers.get(query, NO_ANSWER)[1]

    def _answer(self, query: Query) -> Answer:
        answer, at = self._answers.get(query, NO_ANSWER)
        return replace(answer, is_late=not answer.has_failed and time.monotonic() - at > query.route.fresh_s)


NO_ANSWER = Answer(), float("-inf")


def _get(query: Query, address: str, token: str, tls: Tls) -> dict[str, Any] | None:
    """Return the agent's JSON object, or None for an error, a timeout or an invalid answer."""
    with closing(HTTPConnection(address, query.agent.port, timeout=query.route.timeout_s)) as connection:
        try:
            tls.connect(connection, query.certificate_name)
            connection.request("GET", query.route.path, headers={"Authorization": token})
            response = connection.getresponse()
            body = json.loads(response.read(MAX_BYTES)) if response.status == HTTPStatus.OK else None
        except (OSError, HTTPException, ValueError, RecursionError):
            # RecursionError comes from deeply nested JSON.
            return None
    return body if isinstance(body, dict) else None


def _bearer(file: str) -> str:
    """Return the Authorization header. Without a readable token, the agents refuse the poll and appear as down."""
    try:
        # The agents compare the token as UTF-8 bytes, and http.client encodes headers as latin-1.
        return f"Bearer {Path(file).read_text('utf-8').strip()}".encode().decode("latin-1")
    except (OSError, UnicodeDecodeError):
        return ""
