"""Poll the agents for the /cluster page, once a second while the page has visitors.

An agent is the kube-flask process that supervises a PostgreSQL instance or a pooler pod and reports its state over
HTTP. The number of visitors does not change the load on the agents. Nothing here uses the database, and a request waits
only for the first poll.
"""

from __future__ import annotations

import json
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass
from functools import partial
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from typing import Any

from app.addresses import Addresses
from app.settings import Agent
from app.tls import PLAIN, Tls

__all__ = ["AgentAnswers", "Agents"]

Query = tuple[Agent, str, str]
"""The agent, the URL path, and the IP address to connect to."""
PERIOD_S = 1.0
DNS_S = 0.3
"""Longest wait for DNS. A later answer is used by the next poll."""
ANSWER_S = 0.8
"""Longest wait for the agents."""
FIRST_S = DNS_S + ANSWER_S + 0.4
FRESH_S = 1.5
"""How long an answer stays valid. On a busy machine, one missed poll must not show an agent as down."""
LINGER_S = 10.0
"""How long polling continues after the last request for the page."""
MAX_BYTES = 1 << 20
"""Largest answer that is read, in bytes."""


@dataclass(frozen=True)
class AgentAnswers:
    """The result of one poll at Unix time `at`: each agent's JSON, or None if the agent did not answer."""

    at: float
    members: Mapping[str, Any]
    pools: Sequence[Any] = ()
    failovers: Sequence[Any] = ()
    """Each instance's list of recent failovers."""


class Agents:
    """Polls the agents of the instances and the pooler pods, in a thread that runs only while the page has visitors."""

    def __init__(
        self, members: Sequence[Agent], pools: Sequence[Agent], token_file: str, tls: Tls = PLAIN
    ) -> None:
        self._tls = tls
        self._members, self._pools, self._token_file = members, pools, token_file
        self._names = {agent.host: Addresses(agent.host) for agent in (*members, *pools)}
        self._known: dict[str, tuple[str, ...]] = {}
        self._answers: dict[Query, tuple[Any, float]] = {}
        self._changed = threading.Condition()
        self._thread: threading.Thread | None = None
        self._visited_at = 0.0
        self._latest: AgentAnswers | None = None

    def latest(self) -> AgentAnswers:
        """Return the latest poll, which is at most about a second old."""
        with self._changed:
            self._visited_at = time.monotonic()
            if self._thread is None or not self._thread.is_alive():
                self._latest = None
                self._thread = threading.Thread(target=self._poll_while_visited, name="agents", daemon=True)
                self._thread.start()
            self._changed.wait_for(lambda: self._latest is not None, FIRST_S)
            return self._latest or AgentAnswers(time.time(), {})

    def _poll_while_visited(self) -> None:
        while True:
            began = time.monotonic()
            seen = self.poll()
            with self._changed:
                self._latest = seen
                self._changed.notify_all()
                if began - self._visited_at > LINGER_S:
                    self._thread = None
                    return
            time.sleep(max(0.0, PERIOD_S - (time.monotonic() - began)))

    def poll(self) -> AgentAnswers:
        """Query all agents in parallel."""
        self._known |= _in_parallel({host: names.lookup for host, names in self._names.items()}, DNS_S)
        token = _bearer(self._token_file)
        paths = [(agent, "/status") for agent in (*self._members, *self._pools)]
        paths += [(agent, "/failovers") for agent in self._members]
        queries = [(*one, where) for one in paths for where in self._known.get(one[0].host) or (one[0].host,)]
        now = time.monotonic()
        answers = _in_parallel({one: partial(_query, *one, token, self._tls) for one in queries}, ANSWER_S)
        fresh = {one: recent for one, recent in self._answers.items() if now - recent[1] <= FRESH_S}
        self._answers = fresh | {one: (answer, now) for one, answer in answers.items()}
        recent = [(*one[:2], self._answers.get(one, (None, now))[0]) for one in queries]
        return AgentAnswers(
            at=time.time(),
            members={
                agent.name: body
                for agent, path, body in recent
                if agent in self._members and path == "/status"
            },
            pools=[body for agent, _, body in recent if agent in self._pools],
            failovers=[body for _, path, body in recent if path == "/failovers"],
        )


def _in_parallel[Key, Value](tasks: Mapping[Key, Callable[[], Value]], within_s: float) -> dict[Key, Value]:
    """Run each task in its own thread, and return the results of those that finish within `within_s`."""
    results: dict[Key, Value] = {}

    def run(key: Key, task: Callable[[], Value]) -> None:
        with suppress(TimeoutError):
            results[key] = task()

    # Not ThreadPoolExecutor: it would delay the gunicorn worker's exit until the last task has finished.
    threads = [threading.Thread(target=run, args=each, daemon=True) for each in tasks.items()]
    deadline = time.monotonic() + within_s
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(max(0.0, deadline - time.monotonic()))
    return results.copy()


def _query(agent: Agent, path: str, address: str, token: str, tls: Tls) -> Any:
    """Return the agent's JSON, or None for an error or an invalid answer. Raises TimeoutError."""
    with closing(HTTPConnection(address, agent.port, timeout=ANSWER_S)) as connection:
        try:
            tls.connect(connection, agent.host)
            connection.request("GET", path, headers={"Authorization": token})
            answer = connection.getresponse()
            return json.loads(answer.read(MAX_BYTES)) if answer.status == HTTPStatus.OK else None
        except TimeoutError:
            raise
        except (OSError, HTTPException, ValueError, RecursionError):
            # RecursionError comes from deeply nested JSON.
            return None


def _bearer(file: str) -> str:
    """Return the Authorization header. Without a readable token, the agents refuse the poll and appear as down."""
    try:
        # The agents compare the token as UTF-8 bytes, and http.client encodes headers as latin-1.
        return f"Bearer {Path(file).read_text('utf-8').strip()}".encode().decode("latin-1")
    except (OSError, UnicodeDecodeError):
        return ""
