"""Requests between agents are encrypted and verified with each `tls.mode`."""

from __future__ import annotations

import socket
import ssl
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, nullcontext
from dataclasses import replace
from pathlib import Path

import pytest
import requests

from ha.base.settings import Member, Secrets, Settings, Tls
from ha.net import certificate_reload, http, tls, x509
from ha.net.http import Answer, ConnectionFailed, Poller, RequestTimeout, Route, call, serve
from ha.net.identity import IdentityCheck, Reply
from ha.tests.certificates import ANOTHER, DAY, NOW, OURS, mount, names_of

LONG = "x" * 20_000
"""A message of two TLS records."""
ROUTES = [
    Route(
        "GET",
        "/status",
        lambda _: Answer(200, {"a": "ż"}),
        token="secret",
        subscribed=lambda link: nullcontext(link.send(LONG)),
    ),
    Route("GET", "/identity", lambda _: Answer(200, {"host": "postgres-0.x"})),
    Route("GET", "/livez", lambda _: Answer(200, "ok")),
]
Pair = Callable[[str, str], Settings]


@pytest.fixture
def pair(settings: Settings, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Pair]:
    """Return a function that starts a server of the given kind and returns the settings of a remote client."""
    monkeypatch.setattr(tls, "MOUNTED", tmp_path / "mounted")
    monkeypatch.setattr(http, "_is_local", lambda address: False)
    with ExitStack() as stack:

        def started(client: str, kind: str) -> Settings:
            names = ["other.example.org"] if kind == "other name" else names_of(settings)
            start = NOW - 2 * DAY if kind == "expired" else NOW
            mount(tls.MOUNTED, x509.leaf(names, start, DAY, ANOTHER if kind == "stranger" else OURS), OURS)
            shown = certificate_reload._server_context(tls.MOUNTED)
            context = None if kind == "no TLS" else lambda: shown
            server = serve(0, ROUTES, "127.0.0.1", context=context, requires_tls=kind == "require")
            stack.callback(server.server_close)
            stack.callback(server.shutdown)
            port, secrets = server.server_address[1], Secrets(read_token="secret")
            return replace(settings, agent_port=port, secrets=secrets, tls=Tls(client))

        yield started


@pytest.mark.parametrize("client", ["prefer", "require"])
@pytest.mark.parametrize("server", ["prefer", "require"])
def test_the_tls_modes_interoperate_during_a_rollout(pair: Pair, client: str, server: str) -> None:
    asking = pair(client, server)
    assert call("GET", asking, "127.0.0.1", "status", 30).json() == {"a": "ż"}
    with closing(Poller(asking, "127.0.0.1", 30)) as poller:
        assert [poller.get("status"), poller.get("status")] == [{"a": "ż"}] * 2
        with closing(poller.subscribe("status")[1]) as link:
            assert link.receive(30) == [LONG]
    with closing(IdentityCheck(asking, Member("postgres-0.x"))) as identity:
        assert identity.check("127.0.0.1") is Reply.RIGHT


@pytest.mark.parametrize("server", ["no TLS", "stranger", "other name", "expired"])
def test_no_request_goes_to_an_unverified_server(pair: Pair, server: str) -> None:
    asking = pair("prefer", server)
    with pytest.raises(ConnectionFailed):
        call("GET", asking, "127.0.0.1", "status", 30)
    with closing(Poller(asking, "127.0.0.1", 30)) as poller:
        for _ in range(2):
            with pytest.raises((ssl.SSLError, ConnectionError)):
                poller.get("status")
    assert IdentityCheck(asking, Member("postgres-0.x")).check("127.0.0.1") is Reply.NONE


def test_a_server_that_requires_tls_rejects_plain_text_tokens_but_answers_probes(pair: Pair) -> None:
    url = f"http://127.0.0.1:{pair('require', 'require').agent_port}"
    headers = {"Authorization": "Bearer secret"}
    assert requests.get(f"{url}/status", headers=headers, timeout=30).status_code == 403
    assert requests.get(f"{url}/livez", timeout=30).ok


@pytest.mark.usefixtures("trusted_agents")
def test_an_unanswered_tls_handshake_times_out(settings: Settings) -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent:
        asking = replace(settings, agent_port=silent.getsockname()[1])
        with pytest.raises(RequestTimeout):
            call("GET", asking, "127.0.0.1", "status", 0.05)


@pytest.mark.parametrize(
    ("address", "expected"),
    [("127.0.0.1", True), ("::ffff:127.0.0.1", True), ("::1", True), ("127.0.0.6", False)],
)
def test_a_request_that_istios_proxy_passes_on_is_not_local(address, expected):
    assert http._is_local(address) is expected
