"""A first start with a wrong image and a wrong storage class is corrected by `deploy`, or by what `status` prints."""

import base64
from collections.abc import Iterator
from pathlib import Path

import pytest

from e2e.support.kubectl import Kubectl
from e2e.support.other_deployment import IN_FIRST_POD, OtherDeployment, uninstall
from e2e.support.waiting import eventually
from kube_flask.base.settings import Settings
from kube_flask.chaos.deadlines import DEADLINES

pytestmark = [pytest.mark.full, pytest.mark.deploy, pytest.mark.only_on("kind")]

NAMESPACE = "kube-flask-first-start"
VOLUME = "get", "pvc", "data-postgres-0", "--output=jsonpath={.spec.volumeName}"
WRONG_IMAGE, WRONG_CLASS = "images.tag.postgres=missing", "storage.class_name=missing"


@pytest.fixture
def other(settings: Settings, kubectl: Kubectl, tmp_path: Path) -> Iterator[OtherDeployment]:
    deployment = OtherDeployment(settings, kubectl, tmp_path, NAMESPACE)
    yield deployment
    uninstall(kubectl, NAMESPACE)


def advice(other: OtherDeployment, about: str) -> str:
    return eventually(lambda: other.status().stdout, lambda text: about in text, within=DEADLINES.healthy)


def test_status_names_the_commands_that_correct_the_class_and_the_image(other: OtherDeployment) -> None:
    # The class comes first: a pod without a volume is not scheduled, and once it has one the class is final.
    other.apply(WRONG_IMAGE, WRONG_CLASS)
    about_class = advice(other, '"missing" not found')
    other.synth(WRONG_IMAGE)
    other.follow(about_class)
    advice(other, "cannot pull kube-flask/postgres:missing")
    volume = eventually(lambda: other(*VOLUME), bool, within=DEADLINES.healthy)

    other.apply()
    # Kubernetes 1.37 replaces all three pods. Earlier versions replace postgres-2 and wait for it.
    seen = eventually(
        other.status,
        lambda done: done.returncode == 0 or "previous settings" in done.stdout,
        within=DEADLINES.healthy,
    )
    if seen.returncode:
        other.follow(seen.stdout)
        eventually(other.status, lambda done: done.returncode == 0, within=DEADLINES.healthy)
    assert other(*VOLUME) == volume


def test_deploy_replaces_the_pods_that_never_started_and_then_the_owner_logs_in(
    other: OtherDeployment,
) -> None:
    assert "nothing was applied" in other.deploy("zones=hard").stdout
    assert "still waiting" in other.deploy(WRONG_IMAGE, options=["--timeout=20"]).stdout
    done = other.deploy("databases.shop=", "tls.names=db.example.test", "pgpool.service_type=NodePort")
    assert done.returncode == 0, done.stdout + done.stderr
    assert "the database is ready" in done.stdout
    assert "from outside the cluster: a node's address, port 3" in done.stdout
    uri = base64.b64decode(other("get", "secret", "db-shop", "--output=jsonpath={.data.uri}")).decode()
    assert other(*IN_FIRST_POD, "psql", uri, "-Atc", "SELECT current_user").strip() == "shop"
