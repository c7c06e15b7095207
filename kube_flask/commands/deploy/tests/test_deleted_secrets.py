"""`deploy` starts no rollout that would destroy the last copy of a deleted Secret."""

import json
from copy import deepcopy
from dataclasses import replace

import pytest

from kube_flask.commands.deploy.deleted_secrets import held_by_pods
from kube_flask.commands.deploy.objects import Key, by_key
from kube_flask.commands.deploy.preflight import problems
from kube_flask.commands.deploy.tests.test_preflight import GOOD, POSTGRES, WANTED
from kube_flask.synth.settings import Settings
from kube_flask.synth.settings.load import load

MAIN, PASSPHRASE = "kube-flask", "kube-flask-backup"


@pytest.mark.parametrize(
    ("facts", "expected"),
    [
        pytest.param("ready backups mounted generated recorded", [MAIN, PASSPHRASE], id="in use"),
        pytest.param("ready backups mounted", [MAIN, PASSPHRASE], id="a restored cluster or a second site"),
        pytest.param(
            "ready backups mounted generated", [MAIN], id="never generated, or a new one is allowed"
        ),
        pytest.param("ready backups", [MAIN], id="backups are being enabled"),
        pytest.param("ready mounted recorded", [MAIN], id="backups are being disabled"),
        pytest.param("backups mounted generated recorded", [], id="a failed first start"),
    ],
)
def test_which_secrets_must_exist(facts, expected):
    live = by_key(deepcopy(WANTED))
    live[POSTGRES]["status"] = {"readyReplicas": int("ready" in facts)}
    if "mounted" not in facts:
        pod = live[POSTGRES]["spec"]["template"]["spec"]
        pod["volumes"] = [one for one in pod["volumes"] if one["name"] != "backup"]
    logins = json.dumps({PASSPHRASE: {}} if "generated" in facts else {})
    live[Key("ConfigMap", "create-secret", "kube-flask")]["data"]["logins.json"] = logins
    settings = load(sets=["backup.kind=none"] * ("backups" not in facts))
    held = held_by_pods(settings, list(live.values()), live, [PASSPHRASE] * ("recorded" in facts))
    assert [one.name for one in held] == expected


def test_a_deleted_secret_stops_the_deployment():
    facts = replace(GOOD, live=by_key(WANTED), deleted=[Key("Secret", PASSPHRASE, "kube-flask")])
    [found] = problems(facts, Settings(), WANTED, "k")
    assert (f"the Secret {PASSPHRASE} is missing" in found.what, found.is_note) == (True, False)
