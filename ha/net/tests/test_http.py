"""The agents' HTTP server and client."""

import socket
from collections.abc import Iterator
from pathlib import Path

import pytest
import requests

from ha.base.credentials import Accepted
from ha.base.settings import Secrets, Settings
from ha.base.tests.test_credentials import mounted
from ha.base.tests.test_settings import RAW
from ha.net.http import Answer, HttpStatusError, RequestError, Response, Route, call, serve
from ha.tests.local_http import serving

ROUTES = [
    Route("GET", "/open", lambda _: Answer(200, "hello")),
    Route("GET", "/locked", lambda _: Answer(200, {"a": 1}), token="secret"),
    Route("GET", "/forgotten", lambda _: Answer(200, "never"), token=""),
    Route("POST", "/echo", lambda body: Answer(200, body)),
]


@pytest.fixture(scope="module")
def url() -> Iterator[str]:
    with serving(ROUTES, others=["postgres-1.x"]) as port:
        yield f"http://127.0.0.1:{port}"


@pytest.mark.parametrize(
    ("path", "token", "status"),
    [
        ("/open", None, 200),
        ("/locked", "secret", 200),
        ("/locked", "guess", 401),
        ("/locked", None, 401),
        ("/forgotten", "", 401),
        ("/none", None, 404),
    ],
)
def test_requests_are_routed_by_path_and_checked_for_their_token(
    url: str, path: str, token: str | None, status: int
) -> None:
    headers = {} if token is None else {"Authorization": f"Bearer {token}"}
    assert requests.get(url + path, headers=headers, timeout=60).status_code == status


@pytest.mark.parametrize(("host", "status"), [("postgres-0.x:8008", 200), ("postgres-1.x:8008", 421)])
def test_a_request_meant_for_another_instance_is_rejected(url: str, host: str, status: int) -> None:
    assert requests.get(f"{url}/open", headers={"Host": host}, timeout=60).status_code == status


def test_json_bodies_are_parsed_and_invalid_or_large_ones_rejected(url: str) -> None:
    assert requests.post(f"{url}/echo", json={"x": [1]}, timeout=60).json() == {"x": [1]}
    assert requests.post(f"{url}/echo", data="{", timeout=60).status_code == 400
    assert requests.post(f"{url}/echo", data="1" * 70_000, timeout=60).status_code == 413


def test_the_server_listens_on_ipv6_too_if_the_kernel_has_it(monkeypatch: pytest.MonkeyPatch) -> None:
    both = socket.has_dualstack_ipv6()
    for has_ipv6 in {both, False}:
        monkeypatch.setattr(socket, "has_dualstack_ipv6", lambda has_ipv6=has_ipv6: has_ipv6)
        with serve(0, ROUTES) as server:
            port = server.server_port
            for address in ["127.0.0.1", *(["[::1]"] if has_ipv6 else [])]:
                assert requests.get(f"http://{address}:{port}/open", timeout=60).text == "hello\n"
            server.shutdown()


@pytest.mark.parametrize(("sent", "status"), [("ключ ą🔑", 200), ("ключ ą", 401)])
def test_a_token_may_contain_non_ascii_characters(sent: str, status: int) -> None:
    accepted = Accepted(Secrets(peer_token="ключ ą🔑"), "peer_token")
    with serving([Route("POST", "/echo", lambda body: Answer(200, body), accepted)]) as port:
        settings = Settings.parse({**RAW, "agent_port": port}, Secrets(peer_token=sent), "p-1")
        assert call("POST", settings, "127.0.0.1", "echo", 5, {"x": 1}).status_code == status


@pytest.mark.parametrize(("order", "token"), [(None, "reads"), ({"x": 1}, "orders")])
def test_the_client_ignores_proxy_settings_and_picks_the_right_token(
    monkeypatch: pytest.MonkeyPatch, order: object, token: str
) -> None:
    monkeypatch.setenv("http_proxy", "http://127.0.0.1:1")
    with serving([Route("POST", "/echo", lambda body: Answer(200, body), token)]) as port:
        secrets = Secrets(read_token="reads", peer_token="orders")
        settings = Settings.parse({**RAW, "agent_port": port}, secrets, me="postgres-1")
        assert call("POST", settings, "127.0.0.1", "echo", 5, order).json() == order


def test_a_request_is_repeated_with_the_previous_token_during_a_rotation(tmp_path: Path) -> None:
    secrets = mounted(tmp_path, peer_token="old")
    (tmp_path / "peer-token").write_text("new")
    secrets.renew()
    with serving([Route("POST", "/echo", lambda body: Answer(200, body), "old")]) as port:
        settings = Settings.parse({**RAW, "agent_port": port}, secrets, me="postgres-1")
        assert call("POST", settings, "127.0.0.1", "echo", 5, {"x": 1}).json() == {"x": 1}


@pytest.mark.parametrize(
    ("status", "ok"), [(200, True), (202, True), (399, True), (400, False), (503, False)]
)
def test_only_4xx_and_5xx_responses_are_errors(status: int, ok: bool) -> None:
    response = Response(status, "")
    assert response.ok is ok
    if ok:
        return response.raise_for_status()
    with pytest.raises(HttpStatusError) as raised:
        response.raise_for_status()
    assert raised.value.status_code == status


@pytest.mark.parametrize("caught_as", [RequestError, OSError, ValueError])
def test_invalid_json_is_both_a_request_error_and_a_value_error(caught_as: type[Exception]) -> None:
    with pytest.raises(caught_as):
        Response(200, "hello").json()
