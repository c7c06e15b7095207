"""`deploy` lets no rollout start without a bucket's passphrase, or with another one."""

import base64
import json
import subprocess
from dataclasses import replace
from types import SimpleNamespace

import pytest

from kube_flask.commands.deploy.objects import Key, by_key
from kube_flask.commands.deploy.preflight import _prerequisites, _previous_passphrase, problems
from kube_flask.commands.deploy.tests.test_preflight import GOOD, WANTED
from kube_flask.synth.settings.load import load

OLD, NEW = "kube-flask-backup", "mine"
SETTINGS = load(sets=["backup.kind=gcs", "backup.bucket=acme", f"backup.passphrase_secret={NEW}"])
SECRET = Key("Secret", NEW, "kube-flask")


def config(secret, **repository):
    files = {
        "ha.json": {"backup": {"kind": "gcs", "bucket": "acme"} | repository},
        "objects.json": {"secrets": {"passphrase": [secret]}},
    }
    data = {name: json.dumps(content) for name, content in files.items()}
    return [{"kind": "ConfigMap", "metadata": {"name": "ha", "namespace": "kube-flask"}, "data": data}]


@pytest.mark.parametrize(
    ("live", "values", "expected"),
    [
        pytest.param(config(OLD), {OLD: "a", NEW: "b"}, (OLD, True), id="another passphrase"),
        pytest.param(config(OLD), {OLD: "a", NEW: "a\r\n"}, (OLD, False), id="a copy from a file"),
        pytest.param(config(OLD), {OLD: "a"}, (OLD, False), id="not copied yet"),
        pytest.param(config(OLD), {NEW: "b"}, ("", False), id="the old Secret is gone"),
        pytest.param(config(NEW), {OLD: "a", NEW: "b"}, ("", False), id="the same Secret"),
        pytest.param(config(OLD, kind="volume"), {OLD: "a", NEW: "b"}, ("", False), id="from a volume"),
        pytest.param(config(OLD, path="/old"), {OLD: "a", NEW: "b"}, ("", False), id="another folder"),
        pytest.param([], {OLD: "a", NEW: "b"}, ("", False), id="a first installation"),
    ],
)
def test_only_another_value_for_the_same_repository_is_a_change(live, values, expected):
    kubectl = SimpleNamespace(
        run=lambda _, __, name, *___: base64.b64encode(values.get(name, "").encode()).decode()
    )
    assert _previous_passphrase(kubectl, SETTINGS, config(NEW), by_key(live)) == expected


def only_problem(**facts):
    [found] = problems(replace(GOOD, live=by_key(WANTED), **facts), SETTINGS, WANTED, "kubectl")
    assert not found.is_note
    return found


def test_a_changed_passphrase_stops_the_deployment():
    found = only_problem(previous_passphrase=OLD, is_passphrase_changed=True)
    assert f"set backup.passphrase_secret to {OLD}" in found.remedy


def test_a_missing_secret_is_created_from_a_file():
    assert SECRET in _prerequisites(SETTINGS, WANTED)
    assert only_problem(absent=[SECRET]).command.endswith(
        f"generic {NEW} --from-file=password=passphrase.txt"
    )


def test_an_existing_installation_gets_the_command_that_copies_its_passphrase():
    command = only_problem(absent=[SECRET], previous_passphrase=OLD).command
    kubectl = f'kubectl() {{ if [ "$3 $5" = "get {OLD}" ]; then printf c2VjcmV0; else echo "$6"; cat; fi; }}'
    assert subprocess.check_output(["sh", "-c", f"{kubectl}\n{command}"], text=True) == f"{NEW}\nsecret\n"


def test_a_deleted_secret_is_restored_and_not_created_again():
    assert "restore it first" in only_problem(absent=[SECRET], deleted=[SECRET]).remedy
