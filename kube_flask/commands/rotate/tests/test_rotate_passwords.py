"""`rotate` against a fake kubectl that stores Secrets and replies to requests for the pods."""

from __future__ import annotations

import base64
import io
import json
import subprocess
from itertools import pairwise
from pathlib import Path
from typing import Any

import pytest
from rich.console import Console

from ha.base import twin_logins
from ha.commands.rotation import REQUESTS
from ha.databases.pgbouncer_auth_query import LOOKUP_ROLES
from kube_flask.base.shell import StepFailed
from kube_flask.commands.rotate import rotate_passwords, rotate_platform_passwords
from kube_flask.installation import pod_requests as pods
from kube_flask.installation.installation import PART_OF, Installation
from kube_flask.installation.pod_requests import encoded
from kube_flask.synth.constructs import pod as kube
from kube_flask.synth.constructs import rotation_keys

VOLUME = {
    "name": "secrets",
    "projected": {"sources": [{"secret": {"name": "mine", "items": [{"key": "rotation"}]}}]},
}
ROLES = {
    name: {"secret": secret, "keys": {"user": name, "password": "{plain}", "dbname": "shop"}, **more}
    for name, secret, more in [
        ("shop", "db-shop", {}),
        ("shop_2", "db-shop-2", {"twin_of": "shop"}),
        ("blog", "db-blog", {}),
        ("todo", "", {}),
    ]
}
CURRENT = "db-shop-current"


class Cluster:
    """A fake cluster. `done` lists the writes and pod requests in order; `waits` maps a request to the pods' reply."""

    def __init__(self, logs: Path) -> None:
        self.logs, self.output = logs, io.StringIO()
        own = {key: f"former-{key}" for key in (*rotate_platform_passwords.KEYS, "todo-password")}
        values = {"mine": own, "db-shop": {"password": "former-1"}, "db-shop-2": {"password": "former-2"}}
        self.objects: dict[str, Any] = {
            name: {
                "metadata": {"labels": {PART_OF: "kube-flask"}, "resourceVersion": "1"},
                "data": encoded(one),
            }
            for name, one in values.items()
        }
        self.objects["postgres"] = {"spec": {"template": {"spec": {"volumes": [VOLUME]}}}}
        self.objects["ha"] = {"data": {"databases.json": json.dumps({"roles": ROLES})}}
        self.done: list[str] = []
        self.waits: dict[str, str] = {}
        self.versions = [own]
        """Every version of the installation's Secret."""

    def values(self, name: str) -> dict[str, str]:
        return {key: base64.b64decode(value).decode() for key, value in self.objects[name]["data"].items()}

    def rotate(self, role: str | None = None, *, finish: bool = False) -> int:
        self.done = []
        installation, console = Installation(("kubectl",), "db", "shop"), Console(file=self.output)
        return rotate_passwords.rotate(installation, role, console, self.logs, finish=finish)

    def run(self, command: list[str], *, input: str, **_: Any) -> subprocess.CompletedProcess[str]:
        self.output.write(" ".join(command))
        return subprocess.CompletedProcess(
            command, 0, self._answer(command[2:], json.loads(input or "null")), ""
        )

    def _answer(self, words: list[str], payload: Any) -> str:
        assert "--container=injected" not in words
        match words:
            case ["get", "pods", *_]:
                meta = {"name": "a-pod", "labels": {"app.kubernetes.io/name": "postgres-reader"}}
                pod = {"metadata": meta, "status": {"phase": "Running"}}
                pod["spec"] = {
                    "containers": [{"name": "injected"}, {"name": "postgres"}],
                }
                return json.dumps({"items": [pod]})
            case ["get", _, name, *_]:
                return json.dumps(self.objects[name]) if name in self.objects else ""
            case ["exec", *program] if "psql" in program:
                return self.waits.get("psql", "")
            case ["exec", *_, file] if payload is None:
                return self.values("mine").get(file.removeprefix(f"{kube.SECRETS_DIR}/"), "")
            case ["exec", *_]:
                assert payload["do"] in REQUESTS
                self.done.append(payload["do"])
                return self.waits.get(payload["do"], "") or self.waits.get(payload.get("stage"), "")
            case ["patch", "secret", name, *_]:
                data = self.objects[name]["data"] | payload["data"]
                self.objects[name]["data"] = {key: value for key, value in data.items() if value is not None}
                self.versions += [self.values(name)] * (name == "mine")
                self.done.append(name)
            case ["apply", *_]:
                self.objects[CURRENT] = payload
                self.done.append(CURRENT)
            case ["annotate", "secret", name, _]:
                self.objects[name]["metadata"]["annotations"] = {}
        return ""


@pytest.fixture
def cluster(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Cluster:
    found = Cluster(tmp_path)
    monkeypatch.setattr(subprocess, "run", found.run)
    monkeypatch.setattr(pods, "STEP_TIMEOUT_S", 0)
    return found


@pytest.mark.parametrize(("login", "exit_code"), [(LOOKUP_ROLES["monitor.twin"], 1), ("mine.twin", 0)])
def test_a_rotation_succeeds_only_once_the_lookup_twin_cannot_log_in(cluster, login, exit_code):
    cluster.waits["psql"] = f"postgres\n{login}"
    assert cluster.rotate() == exit_code
    assert "same command" not in cluster.output.getvalue()


@pytest.mark.parametrize("role", [None, "shop"])
def test_only_the_active_site_or_a_copy_rotates(cluster, role, monkeypatch):
    cluster.objects["ha"]["data"]["ha.json"] = '{"site": {}}'
    states = [{"phase": one} for one in ("standby", "retiring", "", "active")]
    states += [{"is_inert": True}, {"primary": "postgres-0"}]
    monkeypatch.setattr("kube_flask.installation.status._ha", lambda *_: (json.dumps(states.pop(0)), True))
    for message in ("standby site", "is retiring", "does not report"):
        with pytest.raises(StepFailed, match=message):
            cluster.rotate(role)
        assert cluster.done == []
    assert [cluster.rotate(role) for _ in range(3)] == [0, 0, 0]


def test_a_rotation_fails_if_gitops_has_restored_a_password(cluster, monkeypatch):
    def sync(_):
        cluster.objects["mine"]["data"] |= encoded({"todo-password": "former-todo-password"})

    monkeypatch.setattr(pods.Pods, "refresh_secret_volumes", sync)
    assert cluster.rotate() == 1
    assert "restored the old todo-password in" in " ".join(cluster.output.getvalue().split())


def test_a_resumed_rotation_fails_if_gitops_has_restored_the_secret(cluster):
    in_git, cluster.waits["twins-changed"] = dict(cluster.objects["mine"]["data"]), "not yet"
    assert cluster.rotate() == 1
    cluster.waits.clear()
    cluster.objects["mine"]["data"] |= in_git
    assert cluster.rotate() == 1
    assert "restored the old" in " ".join(cluster.output.getvalue().split())
    del cluster.objects["mine"]["data"]["read-token"]
    with pytest.raises(StepFailed, match="lacks read-token"):
        cluster.rotate()


def login(values: dict[str, str], role: str) -> tuple[str, str]:
    """Return the key and the password that a pod with this version of the Secret logs in with."""
    key = (
        rotation_keys.twin_password(role)
        if values.get("rotation", "").startswith("twins")
        else f"{role}-password"
    )
    return key, values[key]


def test_credentials_of_adjacent_stages_are_compatible(cluster: Cluster) -> None:
    assert cluster.rotate() == 0
    first, *_, last = cluster.versions
    assert [one.get("rotation", "") for one in cluster.versions[1:]] == list(rotate_platform_passwords.STAGES)
    assert first.keys() == last.keys()
    assert not set(first.values()) & set(last.values())
    for neighbours in pairwise(cluster.versions):
        for client, server in (neighbours, neighbours[::-1]):
            for key, password in (login(client, role) for role in ("repmgr", "monitor", "todo")):
                assert server[key] == password
            for token in rotation_keys.TOKENS:
                assert client[token] in (server[token], server.get(rotation_keys.other(token)))
    assert rotation_keys.TWINNED == twin_logins.TWINNED


@pytest.mark.parametrize("stage", rotate_platform_passwords.STAGES[:-1])
def test_a_stage_waits_for_the_previous_one_and_a_second_run_resumes_there(
    cluster: Cluster, stage: str
) -> None:
    cluster.waits[stage] = "not yet"
    assert cluster.rotate() == 1
    assert cluster.values("mine")["rotation"] == stage
    assert "settle" not in cluster.done
    cluster.waits.clear()
    assert cluster.rotate() == 0
    assert [one.get("rotation", "") for one in cluster.versions[1:]] == list(rotate_platform_passwords.STAGES)


@pytest.mark.parametrize("stage", ["weekly", "twins"])
def test_an_unknown_or_incomplete_stage_is_rejected(cluster: Cluster, stage: str) -> None:
    cluster.objects["mine"]["data"] |= encoded({"rotation": stage})
    with pytest.raises(StepFailed, match="remove that key and start again"):
        cluster.rotate()
    assert cluster.done == []


def test_no_secret_appears_on_a_command_line_the_screen_or_in_a_log(cluster: Cluster) -> None:
    shown = ""
    for role, finish in ((None, False), ("shop", False), ("shop", True)):
        assert cluster.rotate(role, finish=finish) == 0
        shown += cluster.output.getvalue() + "".join(log.read_text() for log in cluster.logs.iterdir())
    values = [
        *(value for one in cluster.versions for key, value in one.items() if key != "rotation"),
        *(cluster.values(one)["password"] for one in (CURRENT, "db-shop")),
    ]
    for value in (*values, "former-read-token", "former-1"):
        assert value not in shown
        assert encoded({"": value})[""] not in shown


def test_nothing_is_written_until_every_pod_responds(cluster: Cluster) -> None:
    cluster.waits["answers"] = "not yet"
    assert cluster.rotate("shop") == 1
    assert cluster.done == ["answers"]
    assert "a-pod: not yet" in cluster.output.getvalue()


def test_two_roles_alternate_and_the_one_in_use_is_never_touched(cluster: Cluster) -> None:
    for user, its, other in (("shop_2", "db-shop-2", "db-shop"), ("shop", "db-shop", "db-shop-2")):
        assert cluster.rotate("shop") == 0
        assert other not in cluster.done
        assert cluster.done[-4:] == ["pool_takes", "end_clients", "end_sessions", CURRENT]
        assert cluster.values(CURRENT) == cluster.values(its)
        assert cluster.values(CURRENT)["user"] == user
        assert (cluster.rotate("shop"), cluster.done) == (0, []), "old pods may still use the previous role"
        assert cluster.rotate("shop_2", finish=True) == 0
        assert [one for one in cluster.done if one.startswith("db-")] == [other]


def test_an_application_is_not_switched_to_a_role_that_cannot_log_in_yet(cluster: Cluster) -> None:
    cluster.waits["pool_takes"] = "not yet"
    assert cluster.rotate("shop") == 1
    assert CURRENT not in cluster.objects
    cluster.waits.clear()
    assert cluster.rotate("shop") == 0
    assert cluster.values(CURRENT) == cluster.values("db-shop-2")


@pytest.mark.parametrize(
    ("role", "finish", "metadata", "message"),
    [
        ("shpo", False, {}, "the settings define no role shpo; available: shop, "),
        ("blog", False, {}, "add `roles: {blog_2: {twin_of: blog}}` to the settings"),
        ("todo", False, {}, "todo has no Secret of its own"),
        ("shop", True, {}, "there is nothing to finish"),
        ("shop", False, {"db-shop": {}}, "the Secret db-shop was not created by kube-flask"),
        (None, False, {"mine": {"ownerReferences": [{"kind": "Vault", "name": "v"}]}}, "managed by Vault v"),
    ],
)
def test_an_impossible_rotation_is_rejected_without_changes(
    cluster: Cluster, role: str | None, finish: bool, metadata: dict[str, Any], message: str
) -> None:
    for name, one in metadata.items():
        cluster.objects[name]["metadata"] = one
    with pytest.raises(StepFailed) as refused:
        cluster.rotate(role, finish=finish)
    assert message in str(refused.value)
    assert cluster.done == []
