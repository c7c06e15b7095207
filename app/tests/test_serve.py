import logging
import os
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

import pytest
import requests

from app import gunicorn_conf
from app.gunicorn_conf import plain, quiet
from app.settings import Settings
from ha.tests.local_postgres import free_port
from ha.tests.waiting import until

ROOT = Path(__file__).resolve().parents[2]
START_S = 120
DRAIN_S = 1


@dataclass(frozen=True)
class Server:
    process: subprocess.Popen[bytes]
    url: str
    metrics: str

    def numbers(self) -> dict[str, float]:
        """Return the server's /metrics."""
        reported = requests.get(self.metrics, timeout=60)
        assert reported.headers["Content-Type"].startswith("text/plain")
        lines = [line.rsplit(" ", 1) for line in reported.text.splitlines() if not line.startswith("#")]
        return {name: float(value) for name, value in lines}


@contextmanager
def serving(folder: Path) -> Iterator[Server]:
    """Start the server as the image does, from another folder than the application's."""
    url, metrics_port = f"http://127.0.0.1:{free_port()}", free_port()
    environ = os.environ | {
        "PYTHONPATH": str(ROOT),
        "TODO_DSN": f"sqlite:///{folder}/todo.sqlite3",
        "TODO_LISTEN": url.removeprefix("http://"),
        "TODO_METRICS_PORT": str(metrics_port),
        "TODO_DRAIN_S": str(DRAIN_S),
    }
    process = subprocess.Popen([sys.executable, "-m", "app", "serve"], env=environ, cwd=folder)
    try:
        until(lambda: status(url, "/readyz") == 200, START_S, every_s=0.05)
        yield Server(process, url, f"http://127.0.0.1:{metrics_port}/metrics")
    finally:
        process.send_signal(signal.SIGQUIT)
        process.wait(START_S)


def status(url: str, path: str) -> int:
    """Return the HTTP status, or 0 if the connection is refused."""
    try:
        return requests.get(url + path, timeout=60).status_code
    except requests.ConnectionError:
        return 0


@pytest.mark.full
def test_a_server_serves_metrics_refuses_bad_bodies_and_shuts_down(tmp_path: Path) -> None:
    # One server for all these checks, because starting it takes longer than they do.
    with serving(tmp_path) as server:
        prometheus_is_told_what_all_workers_answered_on_a_port_of_its_own(server)
        a_huge_body_of_unknown_length_is_refused(server)
        half_a_form_is_refused(server)
        clients_that_do_not_close_hold_up_no_probe(server)
        sigterm_is_unready_first_and_serves_until_it_stops(server)


def prometheus_is_told_what_all_workers_answered_on_a_port_of_its_own(server: Server) -> None:
    before = server.numbers()
    for _ in range(20):
        assert status(server.url, "/api/todos") == 200
    assert status(server.url, "/nothing") == status(server.url, "/metrics") == 404
    after = server.numbers()
    for name, more in {
        'todo_requests_total{method="GET",status="200"}': 20,
        'todo_requests_total{method="GET",status="404"}': 1,
        "todo_request_seconds_count": 21,
    }.items():
        assert after[name] - before.get(name, 0) == more, name


def a_huge_body_of_unknown_length_is_refused(server: Server) -> None:
    chunks = iter([b'{"title": "x"}', *[b" " * 2**16] * 5])
    answer = requests.post(
        server.url + "/api/todos", data=chunks, headers={"Content-Type": "application/json"}, timeout=60
    )
    assert answer.status_code == 413


def half_a_form_is_refused(server: Server) -> None:
    """A client that loses its network mid-request must not replace the stored text with half of the new one."""
    form = b"title=half&text=a+long"
    head = f"POST /new HTTP/1.1\r\nHost: x\r\nContent-Length: {len(form) + 9}\r\n"
    with socket.create_connection(("127.0.0.1", int(server.url.rpartition(":")[2])), timeout=60) as client:
        client.sendall(head.encode() + b"Content-Type: application/x-www-form-urlencoded\r\n\r\n" + form)
        client.shutdown(socket.SHUT_WR)
        assert client.recv(65536).startswith(b"HTTP/1.1 400 ")
    assert "half" not in requests.get(server.url, timeout=60).text


def clients_that_do_not_close_hold_up_no_probe(server: Server) -> None:
    began = time.monotonic()
    with ExitStack() as clients:
        for _ in range(8):
            address = "127.0.0.1", int(server.url.rpartition(":")[2])
            client = clients.enter_context(socket.create_connection(address, timeout=60))
            client.sendall(b"GET /healthz HTTP/1.0\r\n\r\n")
            assert client.recv(65536).startswith(b"HTTP/1.0 200 ")
    assert time.monotonic() - began < 2, "gunicorn waits this long for each client"


def sigterm_is_unready_first_and_serves_until_it_stops(server: Server) -> None:
    began = time.monotonic()
    server.process.send_signal(signal.SIGTERM)
    until(lambda: status(server.url, "/readyz") == 503, START_S, every_s=0.05)
    answer = requests.get(server.url + "/api/todos", timeout=60)
    assert (answer.status_code, answer.headers["Connection"]) == (200, "close")
    assert server.process.wait(START_S) == 0
    assert time.monotonic() - began > DRAIN_S


@pytest.mark.parametrize(
    ("path", "code", "kept"), [("/readyz", "200", False), ("/readyz", "503", True), ("/", "200", True)]
)
def test_only_successful_probes_are_left_out_of_the_log(path: str, code: str, kept: bool) -> None:
    record = logging.LogRecord("gunicorn.access", logging.INFO, "", 0, "%(U)s", None, None)
    record.args = {"U": path, "s": code}
    assert quiet(record) is kept


def test_an_ipv4_client_is_logged_as_one() -> None:
    record = logging.LogRecord("gunicorn.access", logging.INFO, "", 0, "%(h)s", None, None)
    for address in ("::ffff:10.244.1.7", "10.244.1.7"):
        record.args = {"h": address}
        assert plain(record)
        assert record.getMessage() == "10.244.1.7"


def test_idle_connections_outlast_those_of_any_usual_proxy() -> None:
    assert gunicorn_conf.keepalive == gunicorn_conf.settings.keepalive_s
    assert Settings.from_env({}).keepalive_s > 600


def test_the_server_listens_on_ipv4_and_ipv6_if_the_kernel_has_both() -> None:
    assert Settings.from_env({}).listen == ("[::]:8000" if socket.has_dualstack_ipv6() else "0.0.0.0:8000")
