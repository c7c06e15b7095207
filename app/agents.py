"""What the platform's agents say: asked once a second while somebody looks, however many do.

Nothing in here waits for the database, and a visitor waits for no agent but at the first look.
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
from typing import Any, TypeVar

from app.addresses import Addresses
from app.settings import Agent
from app.tls import PLAIN, Tls

__all__ = ["AgentAnswers", "Agents"]

Key = TypeVar("Key")
Value = TypeVar("Value")
Question = tuple[Agent, str, str]
"""Whom, which path, and at which address."""
PERIOD_S = 1.0
NAMES_S = 0.3
"""Longest wait for name servers; an answer that comes later serves the next look."""
ANSWER_S = 0.8
"""Longest wait for the agents."""
FIRST_S = NAMES_S + ANSWER_S + 0.4
FRESH_S = 1.5
"""How long an answer is the present: one question without an answer is no silence yet, on a busy machine."""
LINGER_S = 10.0
"""The last visitor may come again."""
MOST = 1 << 20
"""Bytes of an answer."""


@dataclass(frozen=True)
class AgentAnswers:
    """One look (Unix time): each agent's answer as the JSON it is, None for silence."""

    at: float
    members: Mapping[str, Any]
    pools: Sequence[Any] = ()
    failovers: Sequence[Any] = ()
    """What each member tells of the last ones."""


class Agents:
    """The agents of the members and of the pools. Its thread begins with the first visitor and ends after the last."""

    def __init__(
        self, members: Sequence[Agent], pools: Sequence[Agent], token_file: str, tls: Tls = PLAIN
    ) -> None:
        self._tls = tls
        self._members, self._pools, self._token_file = members, pools, token_file
        self._names = {agent.host: Addresses(agent.host) for agent in (*members, *pools)}
        self._known: dict[str, tuple[str, ...]] = {}
        self._answers: dict[Question, tuple[Any, float]] = {}
        self._news = threading.Condition()
        self._thread: threading.Thread | None = None
        self._asked_at = 0.0
        self._seen: AgentAnswers | None = None

    def seen(self) -> AgentAnswers:
        """Return the last look, which is about a second old at most."""
        with self._news:
            self._asked_at = time.monotonic()
            if self._thread is None or not self._thread.is_alive():
                self._seen = None
                self._thread = threading.Thread(target=self._keep_looking, name="agents", daemon=True)
                self._thread.start()
            self._news.wait_for(lambda: self._seen is not None, FIRST_S)
            return self._seen or AgentAnswers(time.time(), {})

    def _keep_looking(self) -> None:
        while True:
            began = time.monotonic()
            seen = self.look()
            with self._news:
                self._seen = seen
                self._news.notify_all()
                if began - self._asked_at > LINGER_S:
                    self._thread = None
                    return
            time.sleep(max(0.0, PERIOD_S - (time.monotonic() - began)))

    def look(self) -> AgentAnswers:
        """Ask all of them at once."""
        self._known |= _together({host: names.look for host, names in self._names.items()}, NAMES_S)
        token = _bearer(self._token_file)
        asked = [(agent, "/status") for agent in (*self._members, *self._pools)]
        asked += [(agent, "/failovers") for agent in self._members]
        questions = [
            (*one, where) for one in asked for where in self._known.get(one[0].host) or (one[0].host,)
        ]
        now = time.monotonic()
        answers = _together({one: partial(_ask, *one, token, self._tls) for one in questions}, ANSWER_S)
        fresh = {one: recent for one, recent in self._answers.items() if now - recent[1] <= FRESH_S}
        self._answers = fresh | {one: (answer, now) for one, answer in answers.items()}
        recent = [(*one[:2], self._answers.get(one, (None, now))[0]) for one in questions]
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


def _together(tasks: Mapping[Key, Callable[[], Value]], within_s: float) -> dict[Key, Value]:
    """Return what these give, each in a thread of its own, without those that take longer or time out."""
    given: dict[Key, Value] = {}

    def run(key: Key, task: Callable[[], Value]) -> None:
        with suppress(TimeoutError):
            given[key] = task()

    # No executor: it would keep a worker that ends until the last one is done.
    threads = [threading.Thread(target=run, args=each, daemon=True) for each in tasks.items()]
    deadline = time.monotonic() + within_s
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(max(0.0, deadline - time.monotonic()))
    return given.copy()


def _ask(agent: Agent, path: str, address: str, token: str, tls: Tls) -> Any:
    """Return the agent's JSON, None for anything else. Raises TimeoutError."""
    with closing(HTTPConnection(address, agent.port, timeout=ANSWER_S)) as connection:
        try:
            tls.connect(connection, agent.host)
            connection.request("GET", path, headers={"Authorization": token})
            answer = connection.getresponse()
            return json.loads(answer.read(MOST)) if answer.status == HTTPStatus.OK else None
        except TimeoutError:
            raise
        except (OSError, HTTPException, ValueError, RecursionError):
            # The last: thousands of opening brackets in an answer.
            return None


def _bearer(file: str) -> str:
    """Return the header Authorization; without a token the agents refuse it, and are silent to this page."""
    try:
        # As the agents compare it: a header is latin-1, the token in it UTF-8.
        return f"Bearer {Path(file).read_text('utf-8').strip()}".encode().decode("latin-1")
    except (OSError, UnicodeDecodeError):
        return ""
