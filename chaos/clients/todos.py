"""HTTP workloads for the todo application: post unique titles, and read them back with the same browser session."""

# ruff: noqa: D102  Workload documents these methods.

from __future__ import annotations

import ipaddress
import time
from collections.abc import Callable
from dataclasses import dataclass

import requests
from urllib3.exceptions import NewConnectionError

from kube_flask.chaos.clients.generator import Task, Workload, in_thread
from kube_flask.chaos.events import Attempt, Outcome
from kube_flask.chaos.observers.recorder import DEADLINE

BROWSERS = 4
"""Enough browser sessions that other sessions write between one session's write and its read."""
CONNECT_S = 1.0
READ_S = 25.0
"""The application holds a request for up to 20 s during a failover."""
RETRY_AFTER_S = 2.0
"""A client waits this long for an answer; then it retries with the same key."""
RETRY_DELAY_S = 0.1


@dataclass(frozen=True)
class PostedTodo:
    """An acknowledged todo, with its id and the browser session that posted it."""

    value: str
    todo_id: int
    browser: int


class Todos(Workload):
    """Posts `rate` todos per second to the application's IP address, without retries."""

    timeout_s = CONNECT_S + READ_S
    timeouts = (CONNECT_S, READ_S)
    """The connect timeout and the read timeout."""

    def __init__(self, name: str, rate: float, host: str, port: int) -> None:
        ipaddress.ip_address(host)
        self.name, self.rate = name, rate
        self.url = f"http://{f'[{host}]' if ':' in host else host}:{port}/api/todos"
        self.browsers = tuple(_browser() for _ in range(BROWSERS))
        self.newest: PostedTodo | None = None
        self._posted: dict[str, PostedTodo] = {}

    def session(self, browser: int) -> str:
        return f"{self.name}-{browser}"

    def task(self, run: str, number: int) -> Task:
        value, browser = f"{run}-{self.name}-{number}", number % BROWSERS
        late = Attempt("unknown", DEADLINE)
        return Task(
            value,
            "write",
            self.session(browser),
            lambda: in_thread(lambda: self._post(value, browser), time.monotonic() + self.timeout_s, late),
        )

    def _post(self, value: str, browser: int) -> Attempt:
        send = self.browsers[browser].post
        response = send_request(lambda: send(self.url, json={"title": value}, timeout=self.timeouts))
        if isinstance(response, Attempt):
            return response
        if response.status_code == 201:
            try:
                self._posted[value] = PostedTodo(value, int(response.json()["todo_id"]), browser)
            except (ValueError, KeyError, TypeError):
                return Attempt("unknown", "HTTP 201 without a todo")
            return Attempt("ok")
        return rejected(response)

    def done(self, task: Task, attempt: Attempt) -> None:
        posted = self._posted.pop(task.value, None)
        if attempt.outcome == "ok":
            self.newest = posted

    def close(self) -> None:
        for browser in self.browsers:
            browser.close()


class TodoForms(Todos):
    """Posts todos through the HTML form. The response contains no id, so these todos are not read back."""

    def _post(self, value: str, browser: int) -> Attempt:
        send, url = self.browsers[browser].post, self.url.removesuffix("/api/todos") + "/new"
        form = {"title": value, "text": ""}
        response = send_request(lambda: send(url, data=form, timeout=self.timeouts, allow_redirects=False))
        if isinstance(response, Attempt):
            return response
        return Attempt("ok") if response.status_code == 303 else rejected(response)


class KeyedTodos(Todos):
    """Posts todos with an Idempotency-Key, and retries when the connection is refused, is reset or times out."""

    def _post(self, value: str, browser: int) -> Attempt:
        send, deadline = self.browsers[browser].post, time.monotonic() + self.timeout_s
        body, key = {"title": value}, {"Idempotency-Key": value}
        while True:
            response = send_request(
                lambda: send(self.url, json=body, headers=key, timeout=(CONNECT_S, RETRY_AFTER_S))
            )
            if isinstance(response, requests.Response):
                stored = response.status_code == 201
                return Attempt("ok") if stored else Attempt("unknown", f"HTTP {response.status_code}")
            if time.monotonic() > deadline:
                return response
            time.sleep(RETRY_DELAY_S)


class TodoReads(Workload):
    """Reads the newest acknowledged todo of the writer `of`, with the cookies of the browser that posted it.

    The application guarantees read-your-writes for each browser, so every such read is marked `fresh`.
    """

    def __init__(self, name: str, rate: float, of: Todos) -> None:
        self.name, self.rate, self.timeout_s = name, rate, of.timeout_s
        self._of = of

    def task(self, run: str, number: int) -> Task | None:
        wanted = self._of.newest
        if wanted is None:
            return None
        late = Attempt("fail", DEADLINE)
        return Task(
            wanted.value,
            "read",
            self._of.session(wanted.browser),
            lambda: in_thread(lambda: self._get(wanted), time.monotonic() + self.timeout_s, late),
            fresh=True,
        )

    def _get(self, wanted: PostedTodo) -> Attempt:
        send, url = self._of.browsers[wanted.browser].get, f"{self._of.url}/{wanted.todo_id}"
        response = send_request(lambda: send(url, timeout=self._of.timeouts))
        if isinstance(response, Attempt):
            return Attempt("fail", response.error)
        if response.status_code == 404:
            return Attempt("ok", found=False)
        if response.status_code != 200:
            return Attempt("fail", f"HTTP {response.status_code}")
        try:
            return Attempt("ok", found=response.json()["title"] == wanted.value)
        except (ValueError, KeyError, TypeError):
            return Attempt("fail", "HTTP 200 without a todo")


def _browser() -> requests.Session:
    browser = requests.Session()
    # Ignore proxy settings in the environment. Open a connection per request, to simulate many browsers.
    browser.trust_env = False
    browser.headers["Connection"] = "close"
    return browser


def rejected(response: requests.Response) -> Attempt:
    """Return the outcome of a rejected write: a 4xx is sent before writing, and after a 5xx the outcome is unknown."""
    outcome: Outcome = "fail" if 400 <= response.status_code < 500 else "unknown"
    return Attempt(outcome, f"HTTP {response.status_code}")


def send_request(send: Callable[[], requests.Response]) -> requests.Response | Attempt:
    """Return the response, or the outcome if there is none. Only a failed connect proves that nothing was stored."""
    try:
        return send()
    except requests.ConnectTimeout:
        return Attempt("fail", "connect timeout")
    except requests.RequestException as error:
        refused = isinstance(getattr(next(iter(error.args), None), "reason", None), NewConnectionError)
        outcome: Outcome = "fail" if refused else "unknown"
        return Attempt(outcome, f"{type(error).__name__} ({type(_first_cause(error)).__name__})")


def _first_cause(error: BaseException) -> BaseException:
    """Return the exception that began the chain, which tells a reset from a timeout or an orderly close."""
    return _first_cause(error.__context__) if error.__context__ else error
