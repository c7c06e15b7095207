"""What a takeover asks of the other site, and when it reports success."""

from types import SimpleNamespace

import pytest

from kube_flask.base.shell import StepFailed
from kube_flask.commands.site import command
from kube_flask.commands.site.site import Site, State
from kube_flask.installation.installation import Installation


@pytest.mark.parametrize(
    ("found", "words"),
    [
        (State(problems=["kubectl timed out"]), "kubectl timed out"),
        (State("active"), "IS ACTIVE AND HEALTHY"),
    ],
)
def test_a_takeover_describes_the_other_site_without_a_second_query(monkeypatch, found, words):
    east, west = (
        Site(name, Installation((), name, "kind"), ("s3", "bucket", "/db"), {}, when_found=found)
        for name in ("east", "west")
    )
    asked, said = [], []

    def state(site, *_, **__):
        asked.append(site.name)
        return State(phase="standby", last_commit="2026-01-01 00:00:00 UTC")

    monkeypatch.setattr(Site, "state", state)
    command._plan_takeover(west, None, said.append, is_confirmed=True, others=[east])
    assert asked == ["west"]
    assert any(line.startswith("east,") and words in line for line in said)


def test_an_active_site_without_a_ready_pooler_is_no_success(monkeypatch):
    ready = {"type": "Ready", "status": "False"}
    pods = {"items": [{"metadata": {}, "status": {"conditions": [ready]}}]}
    kubectl = SimpleNamespace(get=lambda *_, **__: pods)
    monkeypatch.setattr(Installation, "kubectl", lambda *_, **__: kubectl)
    monkeypatch.setattr(Site, "state", lambda *_: State("active"))
    monkeypatch.setattr(command, "WAIT_S", 0.0)
    site, shell = Site("west", Installation((), "west", "kind"), (), {}), SimpleNamespace(say=print)
    with pytest.raises(StepFailed, match="no pooler pod is ready"):
        command._await_active(site, shell)
    ready["status"] = "True"
    assert command._await_active(site, shell).startswith("the site is active and healthy")
