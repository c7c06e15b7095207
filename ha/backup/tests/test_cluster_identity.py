"""An agent tells clusters with the same CA apart by a header of the API server, here a stand-in on loopback."""

import base64
import json
import shutil
import ssl
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest

from ha.backup.identity import installation_state
from ha.backup.identity.installation_state import FILE, InstallationState
from ha.tests.certificates import install


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        status, uid = self.server.answers.pop(0) if self.server.answers[1:] else self.server.answers[0]
        self.server.requests += 1
        self.send_response(status)
        if uid:
            self.send_header("X-Kubernetes-Pf-Prioritylevel-Uid", uid)
        self.end_headers()

    def log_message(self, *_): ...


@pytest.fixture
def api(settings, tmp_path, monkeypatch):
    certificate, key = install(settings.run, "localhost")
    shutil.copy(certificate, tmp_path / "ca.crt")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificate, key)
    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "localhost")
        monkeypatch.setenv("KUBERNETES_SERVICE_PORT", str(server.server_port))
        yield server
        server.shutdown()


@pytest.fixture
def runs_jobs(settings, api, tmp_path, monkeypatch):
    """Return a function that starts an agent with a ServiceAccount's UID and the API server's answers."""
    monkeypatch.setattr(installation_state, "ACCOUNT", tmp_path)
    monkeypatch.setattr(installation_state, "ASK_S", 30)
    monkeypatch.setattr(installation_state.time, "sleep", lambda _: None)

    def start(account, *answers):
        claims = json.dumps({"kubernetes.io": {"serviceaccount": {"uid": account}}})
        (tmp_path / "token").write_text(
            f"header.{base64.urlsafe_b64encode(claims.encode()).decode()}.signature"
        )
        api.answers, api.requests = list(answers), 0
        state = InstallationState(settings)
        state.load(has_data=(settings.volume / FILE).exists())
        return state.may_run_jobs

    return start


EAST, WEST, DOWN, UNNAMED = (200, "east"), (200, "west"), (503, ""), (200, "")


@pytest.mark.parametrize(
    ("before", "answers", "expected"),
    [
        pytest.param(EAST, [EAST], True, id="a reinstall"),
        pytest.param(EAST, [DOWN, DOWN, EAST], True, id="a reinstall that awaits the API server"),
        pytest.param(UNNAMED, [UNNAMED], True, id="a reinstall without API Priority and Fairness"),
        pytest.param(EAST, [WEST], False, id="a clone"),
        pytest.param(EAST, [UNNAMED], False, id="a clone without API Priority and Fairness"),
    ],
)
def test_a_new_service_account_runs_jobs_only_in_the_same_cluster(runs_jobs, before, answers, expected):
    assert runs_jobs("first", before)
    assert runs_jobs("second", *answers) is expected


def test_volumes_that_cannot_identify_their_cluster_run_no_job(runs_jobs, monkeypatch):
    monkeypatch.setattr(installation_state, "AWAIT_S", 0)
    assert runs_jobs("first", EAST)
    assert not runs_jobs("second", DOWN)


def test_a_restart_neither_awaits_the_api_server_nor_forgets_the_cluster(runs_jobs, api):
    assert runs_jobs("first", EAST)
    assert (runs_jobs("first", DOWN), api.requests) == (True, 1)
    assert not runs_jobs("second", WEST)
