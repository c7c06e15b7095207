"""Replaces postgresql-ha under a running Gitea with the three commits of `kube-flask import`, by Argo CD and Flux."""

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import asdict
from pathlib import Path

import pytest

from e2e.applications.helm_release import HelmRelease
from e2e.applications.old_chart import NAMESPACE, OldChart
from e2e.applications.parent_chart import ParentChart
from e2e.conftest import Measured
from e2e.support import helm
from e2e.support.argo_cd import argo_cd
from e2e.support.flux import flux
from e2e.support.kubectl import Kubectl
from e2e.support.other_deployment import OtherDeployment, uninstall, wait_deleted
from e2e.support.waiting import eventually
from kube_flask.base.settings import Settings
from kube_flask.chaos.deadlines import DEADLINES

pytestmark = [pytest.mark.full, pytest.mark.move, pytest.mark.only_on("kind")]

ADD, SWITCH, REMOVE = "1. Add kube-flask", "2. Switch", "3. Remove the old chart"
CLEAN_UP = "4. Delete the old database"
OLD = "--selector=app.kubernetes.io/name=postgresql-ha"
ENDING = "--output=jsonpath={.items[*].metadata.deletionTimestamp}"
CONTAINERS = "--output=jsonpath={.items[*].status.containerStatuses[*].containerID}"
GITEA = "--selector=app=gitea", CONTAINERS
OLD_INSTANCES = f"{OLD},app.kubernetes.io/component=postgresql", CONTAINERS
PASSWORD = "secret/git-postgresql-ha-postgresql", "--output=jsonpath={.data.password}"
ADDRESS = "service/git-postgresql-ha-pgpool", "--output=jsonpath={.spec.clusterIP}"


@contextmanager
def repository(settings: Settings, kubectl: Kubectl, folder: Path) -> Iterator[ParentChart]:
    logs = settings.root / "build" / "argo-cd"
    try:
        with argo_cd(settings, kubectl, folder, logs, helm.program(settings)) as application:
            yield ParentChart(OtherDeployment(settings, kubectl, folder, NAMESPACE), application)
    finally:
        uninstall(kubectl, NAMESPACE)
        wait_deleted(kubectl, NAMESPACE)


@pytest.fixture
def chart(settings: Settings, kubectl: Kubectl, tmp_path: Path) -> Iterator[ParentChart]:
    with repository(settings, kubectl, tmp_path) as made:
        made.install()
        yield made


def add(chart: OldChart) -> None:
    chart.import_release()
    chart.follow(ADD)
    assert chart.move()["pause_s"]
    chart.gitea.wait_steady()
    chart.gitea.assert_nothing_lost(chart.old_sql)


def switch(chart: OldChart) -> None:
    chart.follow(SWITCH)
    status = eventually(chart.move, lambda now: now["finished"], within=DEADLINES.served)
    assert status["phase"] == "switched"
    issues = chart.old_sql("SELECT count(*) FROM issue")
    chart.gitea.wait_steady()
    chart.gitea.assert_nothing_lost(chart.new_sql)
    assert chart.old_sql("SELECT count(*) FROM issue") == issues


def remove(chart: OldChart) -> None:
    password = chart.other("get", *PASSWORD)
    chart.follow(REMOVE)
    assert chart.old_sql("SELECT 1") == "1"
    chart.follow(CLEAN_UP)
    eventually(lambda: chart.other("get", "pods", ENDING).strip(), "".__eq__, within=DEADLINES.drained)
    assert chart.other("get", "pods,services,secrets", OLD, "--output=name") == ""
    eventually(lambda: chart.other("get", *PASSWORD), password.__eq__, within=DEADLINES.served)
    chart.gitea.wait_steady()
    chart.gitea.assert_nothing_lost(chart.new_sql)


def timed(chart: OldChart, step: Callable[[OldChart], None], measured: Measured) -> None:
    began = time.time()
    step(chart)
    outcome = chart.gitea.since(began)
    measured(step.__name__, asdict(outcome) | {"took_s": round(time.time() - began)})


def test_three_commits_replace_the_chart_under_gitea(chart: ParentChart, measured: Measured) -> None:
    def application() -> object:
        values = {key: value for key, value in chart.read("values.yaml").items() if key != "postgresql-ha"}
        return values, chart.other("get", "pods", *GITEA), chart.other("get", *ADDRESS)

    before = application()
    for step in (add, switch, remove):
        timed(chart, step, measured)
    assert application() == before
    assert chart.application.git("rev-list", "--count", "HEAD") == "4"


@pytest.fixture
def release(settings: Settings, kubectl: Kubectl, tmp_path: Path) -> Iterator[HelmRelease]:
    try:
        with flux(settings, kubectl, tmp_path) as running:
            made = HelmRelease(OtherDeployment(settings, kubectl, tmp_path, NAMESPACE), running)
            made.install()
            yield made
    finally:
        uninstall(kubectl, NAMESPACE)
        wait_deleted(kubectl, NAMESPACE)


def test_flux_follows_the_three_commits(release: HelmRelease, measured: Measured) -> None:
    def unchanged() -> object:
        return release.other("get", "pods", *GITEA), release.other("get", *ADDRESS)

    def old_instances() -> str:
        return release.other("get", "pods", *OLD_INSTANCES)

    before, instances, first = unchanged(), old_instances(), release.flux.git("rev-parse", "HEAD")
    assert instances
    for step in (add, switch):
        timed(release, step, measured)
    assert old_instances() == instances
    timed(release, remove, measured)
    assert unchanged() == before
    assert release.flux.git("rev-list", "--count", f"{first}..HEAD") == "3"
