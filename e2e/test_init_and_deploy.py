"""From `pipx install` and an empty folder to an application that writes to its database, with a private registry."""

from __future__ import annotations

import json
import os
import re
import shlex
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from e2e.conftest import Measured
from e2e.support import pipx_user
from e2e.support.documented import LOCAL, OWN, blocks
from e2e.support.kubectl import NOT_JOB_PODS, Kubectl
from e2e.support.manual_session import MY, Newcomer
from e2e.support.registry import PASSWORD, USER, Registry, running
from kube_flask.base.settings import Settings
from kube_flask.synth.settings import RELEASE

pytestmark = [
    pytest.mark.full,
    pytest.mark.deploy,
    pytest.mark.only_on("kind"),
    pytest.mark.skipif(os.geteuid() != 0, reason="only root can run the registry in the nodes' networks"),
]

NAMESPACE, WEB = "deployed", "deployed-web"
EDIT = f"""
preset: single-node
roles: {{app: {{namespaces: [{WEB}]}}}}
"""
"""Added to my.yaml with the registry. Two cores cannot run more than that preset beside the default installation."""
WRITE = "CREATE TABLE IF NOT EXISTS orders AS SELECT 'a lamp' AS item"
NO_DOCKER = "#!/bin/sh\ntouch ~/docker-was-called\nexit 1\n"


@pytest.fixture
def registry(settings: Settings, tmp_path: Path) -> Iterator[Registry]:
    with running(tmp_path / "registry", settings.workload_nodes) as started:
        yield started


@pytest.fixture
def user(settings: Settings, kubectl: Kubectl, registry: Registry, tmp_path: Path) -> Iterator[Newcomer]:
    """Yield the user. Afterwards, uninstall as the manual says, while the registry still runs."""
    made = pipx_user.install(settings, tmp_path)
    yield made
    kubectl("delete", "namespace", WEB, "--ignore-not-found", "--wait=false")
    if kubectl("get", "namespace", NAMESPACE, "--ignore-not-found"):
        made.run(
            [
                f"kubectl annotate namespace {NAMESPACE} kube-flask/volumes=delete",
                f"kubectl patch validatingwebhookconfiguration {NAMESPACE}-keeps-data"
                ' --patch "metadata: {finalizers: null}"',
                "kubectl delete -f dist --ignore-not-found --timeout=3m",
            ]
        )


def output(user: Newcomer, command: str) -> str:
    text = user.run([command])[command]
    print(f"$ {command}\n{text}")
    return text


def refusal(user: Newcomer, command: str) -> str:
    return output(user, f"{command}; test $? = 1")


def versions(user: Newcomer) -> set[str]:
    """Return the identity and generation of every applied object and every pod."""
    columns = "--no-headers -o custom-columns=:.kind,:.metadata.name,:.metadata.uid,:.metadata.generation"
    found = user.run(
        [f"kubectl get -f dist {columns}", f"kubectl -n {NAMESPACE} get pods '{NOT_JOB_PODS}' {columns}"]
    )
    return {" ".join(line.split()) for text in found.values() for line in text.splitlines()}


def start_application(user: Newcomer, image: str) -> None:
    """Run a Deployment that knows only its Secret's name, and becomes ready once it has written a row."""
    container = {
        "name": "shop",
        "image": image,
        "command": ["sh", "-c", f"psql -c {shlex.quote(WRITE)} && touch /tmp/done && exec sleep infinity"],
        "envFrom": [{"secretRef": {"name": "db-app"}}],
        "readinessProbe": {"exec": {"command": ["test", "-e", "/tmp/done"]}, "periodSeconds": 2},
    }
    pod = {
        "containers": [container],
        "terminationGracePeriodSeconds": 1,
        "imagePullSecrets": [{"name": "login"}],
    }
    labels = {"app": "shop"}
    spec = {"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod}}
    deployment = {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "shop"}, "spec": spec}
    (user.folder / "shop.json").write_text(json.dumps(deployment))
    login = f"--docker-server={image.partition('/')[0]} --docker-username={USER} --docker-password={PASSWORD}"
    user.run(
        [
            f"kubectl -n {WEB} create secret docker-registry login {login}",
            f"kubectl -n {WEB} apply -f shop.json",
            f"kubectl -n {WEB} rollout status deployment/shop --timeout=90s",
        ]
    )


def orders(user: Newcomer, deployed: str) -> str:
    """Read the table with the psql command that `deploy` printed."""
    [psql] = re.findall(r"^psql: +(.*)", deployed, re.MULTILINE)
    return output(user, f"{psql} -- -Atc 'TABLE orders'").splitlines()[-1]


def test_init_one_edit_and_deploy(
    user: Newcomer, registry: Registry, settings: Settings, kubectl: Kubectl, measured: Measured
) -> None:
    # The fixture has run pipx.
    _, init, deploy = (one.replace("NAME", settings.context) for one in blocks(LOCAL.read_text())[OWN])
    path, file = f"{registry.host}/db", user.folder / MY
    output(user, init)
    assert "images.registry is not set" in refusal(user, deploy)
    base = file.read_text().replace("namespace: kube-flask", f"namespace: {NAMESPACE}") + EDIT
    file.write_text(f'{base}images: {{registry: "{path}", pull_secret: login}}\n')

    # The two namespaces, the pull Secret and Docker's login are missing. The errors have the commands to run.
    advice = re.findall(r"^    (kubectl .*)", refusal(user, deploy), re.MULTILINE)
    assert kubectl("get", "namespace", NAMESPACE, WEB, "--ignore-not-found") == ""
    user.run([one.replace("=USER", f"={USER}").replace("=PASSWORD", f"={PASSWORD}") for one in advice])
    assert f"docker login {registry.host}" in refusal(user, deploy)
    user.run([f"echo {PASSWORD} | docker login {registry.host} --username {USER} --password-stdin"])

    began = time.monotonic()
    first = output(user, deploy)
    measured("first_deploy_s", round(time.monotonic() - began))
    assert "deploy: using the settings in my.yaml" in first
    digests = registry.digests(RELEASE)
    assert digests.keys() == {"db/postgres", "db/pgpool"}
    pulled = {one["message"] for one in kubectl.get("events", f"--namespace={NAMESPACE}")}
    for name in digests:
        assert any(f'Successfully pulled image "{registry.host}/{name}:' in one for one in pulled)
    start_application(user, f"{path}/postgres:{RELEASE}")
    assert orders(user, first) == "a lamp"

    before, began = versions(user), time.monotonic()
    second = output(user, deploy)
    measured("second_deploy_s", round(time.monotonic() - began))
    assert f"images: {path} has all" in second
    assert "changes: nothing changes" in second
    assert (versions(user), registry.digests(RELEASE)) == (before, digests)
    assert f"namespace {NAMESPACE} of" in output(user, f"kube-flask status --context {settings.context}")

    # The release's wheel needs neither a registry in my.yaml nor Docker. Its digests make this a rolling upgrade.
    released = {"todo": f"sha256:{'0' * 64}"} | {
        name.removeprefix("db/"): one for name, one in digests.items()
    }
    pipx_user.install_release(user, path, released)
    file.write_text(f"{base}images: {{pull_secret: login}}\n")
    docker = Path(user.environment["HOME"], ".local", "bin", "docker")
    docker.write_text(NO_DOCKER)
    docker.chmod(0o755)
    assert "restart: the pods of StatefulSet/postgres" in output(user, f"{deploy} --dry-run")
    assert versions(user) == before
    began = time.monotonic()
    third = output(user, deploy)
    measured("upgrade_s", round(time.monotonic() - began))
    pods = kubectl.get("pods", f"--namespace={NAMESPACE}", "--selector=app.kubernetes.io/name=postgres")
    images = [pod["spec"]["containers"][0]["image"] for pod in pods]
    assert images == [f"{path}/postgres:{RELEASE}@{released['postgres']}"] * 3
    assert orders(user, third) == "a lamp"
    assert not Path(user.environment["HOME"], "docker-was-called").exists()
