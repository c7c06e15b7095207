"""The client keeps one verified connection to the API server, and tells a refusal from a missing answer."""

import base64
import socket
import threading
from pathlib import Path

import pytest

from ha.net.kubernetes import ApiError, KubernetesApi
from ha.net.pod_addresses import PodAddresses, _Objects
from ha.tests.certificates import ANOTHER, OURS
from ha.tests.local_api_server import api_server

SECRET = {
    "metadata": {"labels": {"app.kubernetes.io/part-of": "kube-flask"}},
    "data": {"password": base64.b64encode(b"x").decode()},
}


def respond(method, path, body):
    return (404, {"message": "not found"}) if path.endswith(("db-blog", "postgres-0")) else (200, SECRET)


@pytest.fixture
def seen(tmp_path):
    with api_server(respond, tmp_path) as requests:
        yield requests


@pytest.fixture
def api(tmp_path):
    client = _Objects(tmp_path)
    yield client
    client._close()


def test_requests_share_one_connection_and_ignore_a_proxy(api, seen, monkeypatch):
    monkeypatch.setenv("HTTPS_PROXY", "http://proxy.invalid")
    assert api.secret("db-shop") == ({"password": b"x"}, True)
    assert api.priority_level_uid() == "uid"
    assert [request.path for request in seen] == ["/api/v1/namespaces/shop/secrets/db-shop", "/version"]
    assert seen[0].client == seen[1].client


def test_each_patch_has_its_kind(api, seen):
    api.change_secret("db-shop", {"uri": "u", "PGSSLMODE": None})
    api.annotate("postgres-1", {"a": "b"})
    api.send("PATCH", "/api/v1/namespaces/web/secrets/db-shop?fieldManager=agent", {"kind": "Secret"})
    assert [(request.content_type, request.body) for request in seen] == [
        ("application/merge-patch+json", {"stringData": {"uri": "u"}, "data": {"PGSSLMODE": None}}),
        ("application/strategic-merge-patch+json", {"metadata": {"annotations": {"a": "b"}}}),
        ("application/apply-patch+yaml", {"kind": "Secret"}),
    ]


def test_a_request_is_repeated_once_if_an_open_connection_was_dropped(api, tmp_path):
    answers = iter([(200, SECRET), None, (200, SECRET), None, None])
    with api_server(lambda *_: next(answers), tmp_path) as seen:
        assert api.secret("db-shop") == api.secret("db-shop")
        with pytest.raises(ApiError, match="does not answer"):
            api.secret("db-shop")
    assert len(seen) == 5


def test_a_request_that_times_out_is_not_repeated(tmp_path):
    api, ended = KubernetesApi(tmp_path, timeout_s=0.5), threading.Event()
    with api_server(
        lambda method, *_: (200, SECRET) if method == "GET" else ended.wait() and None, tmp_path
    ) as seen:
        api.secret("db-shop")
        with pytest.raises(ApiError, match="timed out"):
            api.create_marker("marker", {})
        ended.set()
    assert [request.method for request in seen] == ["GET", "POST"]


def test_a_refusal_is_distinguished_from_no_answer(api, seen, monkeypatch):
    with pytest.raises(ApiError, match="said 404: not found") as refused:
        api.secret("db-blog")
    assert (refused.value.answered, api.silent_s) == (True, 0)
    api._close()
    with socket.socket() as deaf:
        # Bind without listening, so that the port is reserved and refuses connections.
        deaf.bind(("127.0.0.1", 0))
        monkeypatch.setenv("KUBERNETES_SERVICE_PORT", str(deaf.getsockname()[1]))
        with pytest.raises(ApiError, match="does not answer") as silent:
            api.secret("db-shop")
    assert not silent.value.answered
    assert api.silent_s > 0


def test_the_token_goes_only_to_a_server_that_the_present_ca_has_signed(api, seen, tmp_path):
    (tmp_path / "ca.crt").write_text(ANOTHER.certificate_pem)
    with pytest.raises(ApiError, match="certificate verify failed"):
        api.secret("db-shop")
    assert seen == []
    (tmp_path / "ca.crt").write_text(OURS.certificate_pem)
    assert api.secret("db-shop")


def test_a_certificate_for_another_address_is_refused(api, seen, monkeypatch):
    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "localhost")
    with pytest.raises(ApiError, match=r"(?i)mismatch|doesn't match"):
        api.secret("db-shop")
    assert seen == []


@pytest.mark.skipif(not Path("/proc/net/if_inet6").exists(), reason="this machine has no IPv6")
def test_an_api_server_with_an_ipv6_address(api, tmp_path):
    with api_server(respond, tmp_path, "::1"):
        assert api.secret("db-shop") == ({"password": b"x"}, True)


def test_a_pod_that_does_not_exist_has_no_address(api, seen):
    assert PodAddresses(api.get).of_pod("postgres-0", 60) == ""
    assert [request.path for request in seen] == ["/api/v1/namespaces/shop/pods/postgres-0"]
