"""The generated chart on a cluster, with Helm 3 and 4: each test leaves the release healthy and with its data."""

import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path

import pytest

from e2e.support import helm
from e2e.support.command_line import GROWN_S, grow
from e2e.support.helm import TIMEOUT_S, Release
from e2e.support.kubectl import NOT_JOB_PODS, Kubectl, Refused
from e2e.support.other_deployment import GUARDS, OtherDeployment, uninstall
from e2e.support.platform import kube_flask_command
from e2e.support.resizer import claims, expanding, resize
from e2e.support.waiting import eventually
from kube_flask.base.settings import Settings
from kube_flask.chaos.deadlines import DEADLINES

pytestmark = [pytest.mark.full, pytest.mark.deploy, pytest.mark.only_on("kind")]

NOTE = "pgpool.service_annotations.note"
WAIT = "--wait", f"--timeout={TIMEOUT_S}s"


@pytest.fixture(autouse=True)
def _leaves_it_healthy() -> None:
    """Override the health check: these tests use only namespaces of their own."""


@pytest.fixture(scope="module", params=helm.VERSIONS, ids="helm{}".format)
def release(
    request: pytest.FixtureRequest, settings: Settings, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Release]:
    namespace = f"helm{request.param}"
    own, front = replace(settings, namespace=namespace), f"{namespace}-front"
    deployment = OtherDeployment(own, Kubectl(own), tmp_path_factory.mktemp("helm"), namespace)
    sets = ["databases.shop=", f"roles.shop.namespaces={front}"]
    made = Release(helm.program(settings, request.param), deployment, sets)
    deployment("create", "namespace", front)
    try:
        made("install", "db", made.chart(), "--create-namespace", *WAIT)
        made.assert_serves()
        yield made
    finally:
        made.run("uninstall", "db")
        # No guard stays, which would keep the application's team from deleting its namespace.
        deployment("delete", "namespace", namespace, front, "--ignore-not-found", "--wait=false")
        deployment("delete", "pods", "--all", "--grace-period=1", "--wait=false")
    eventually(
        lambda: made.names("namespaces"),
        lambda names: not names & {f"namespace/{namespace}", f"namespace/{front}"},
        within=DEADLINES.healthy,
    )
    assert [name for name in made.names(GUARDS) if f"/{namespace}-" in name] == []


def test_an_installed_release_passes_its_test_and_leaves_the_namespace_alone(release: Release) -> None:
    with ThreadPoolExecutor() as threads:
        tested = threads.submit(release, "test", "db", "--logs")
        refused = release.deployment.deploy(*release.sets, options=["--dry-run"])
    assert tested.result().count("PostgreSQL ") == 2
    release.assert_healthy()
    release.assert_copied()
    release.deployment("delete", "namespace", release.deployment.namespace, "--dry-run=server")
    assert refused.returncode == 1
    assert "the Helm release db manages" in " ".join((refused.stdout + refused.stderr).split())


def test_helm_test_and_status_notice_a_deleted_service_and_an_upgrade_restores_it(release: Release) -> None:
    release.deployment("delete", "service/pgpool-rw")
    with ThreadPoolExecutor() as threads:
        # The test pod tries for a minute.
        tested = threads.submit(release.run, "test", "db")
        assert "run helm upgrade" in " ".join(release.deployment.status().stdout.split())
    assert tested.result().returncode != 0
    release("upgrade", "db", release.chart(), *WAIT)
    release("test", "db")
    release.assert_healthy()


def test_the_advice_of_status_undoes_a_scale(release: Release) -> None:
    release.deployment("scale", "deployment/pgpool", "--replicas=0")
    eventually(
        lambda: " ".join(release.deployment.status().stdout.split()),
        lambda seen: "--force-conflicts if Helm 4" in seen,
        within=DEADLINES.healthy,
    )
    # A scale to 0 takes no ownership of the field, and another change does.
    release("upgrade", "db", release.chart())
    assert release.deployment("get", "deployment/pgpool", "--output=jsonpath={.spec.replicas}") == "2"
    release.deployment("scale", "deployment/pgpool", "--replicas=1")
    forced = ["--force-conflicts"] if release("version", "--short").startswith("v4.") else []
    if forced:
        assert "conflict" in release.run("upgrade", "db", release.chart()).stderr
    release("upgrade", "db", release.chart(), *forced, *WAIT)
    release.assert_healthy()


def test_an_upgrade_and_its_rollback_replace_pods_and_jobs(release: Release) -> None:
    first, jobs, pods = release.revision, release.names("jobs"), release.instances()
    hashed = {name for name in jobs if not name.rpartition("-")[2].isdigit()}
    chart = release.chart("postgres.parameters.work_mem=7MB")
    release("upgrade", "db", chart, "--set=imagePullSecrets={mirror}", *WAIT)
    assert not release.instances() & pods
    assert not release.names("jobs") & hashed
    release.assert_serves()
    assert release.deployment.as_client("SHOW work_mem") == "7MB"

    release("rollback", "db", first, *WAIT)
    assert release.names("jobs") >= hashed
    release.assert_healthy()
    assert release.deployment.as_client("SHOW work_mem") != "7MB"


@pytest.mark.parametrize(
    ("setting", "message", "undo"),
    [
        pytest.param("postgres.nodes=1", "cannot shrink to one instance", "upgrade", id="upgrade"),
        pytest.param("secret=other", "whose cluster/secret is", "rollback", id="rollback"),
    ],
)
def test_a_refused_upgrade_keeps_serving_and_is_undone(
    release: Release, setting: str, message: str, undo: str
) -> None:
    good, pods = release.revision, release.instances()
    assert message in release.run("upgrade", "db", release.chart(setting), *WAIT).stderr
    release.assert_serves()
    if undo == "rollback" and release("version", "--short").startswith("v3."):
        # Helm 3 refuses a Job that exists, but that the last revision lacks. The failed rollback's revision has it.
        assert "no Job with the name" in release.run("rollback", "db", good).stderr
    release(undo, "db", good if undo == "rollback" else release.chart(), *WAIT)
    release.assert_healthy()
    assert release.instances() == pods


def test_volumes_grow_and_a_rollback_to_the_old_size_does_no_harm(release: Release) -> None:
    small, kubectl = release.revision, release.deployment.kubectl
    with (
        expanding(kubectl, claims(kubectl)[0].storage_class),
        grow(release.deployment.settings, "11Gi") as running,
    ):

        def ended() -> int | None:
            resize(kubectl)
            return running.poll()

        try:
            assert eventually(ended, lambda code: code is not None, within=GROWN_S) == 0
        finally:
            running.kill()
    release.sets.append("storage.size=11Gi")
    release("upgrade", "db", release.chart(), *WAIT)
    large, pods = release.revision, release.instances()

    assert "set storage.size back to 11Gi" in release.run("rollback", "db", small, *WAIT).stderr
    release.assert_serves()
    release("rollback", "db", large, *WAIT)
    release.assert_healthy()
    assert release.instances() == pods


def test_an_upgrade_keeps_rotated_passwords(release: Release) -> None:
    settings, read = release.deployment.settings, ("get", "secret/kube-flask", "--output=jsonpath={.data}")
    before = release.deployment(*read)
    subprocess.run(kube_flask_command(settings, "rotate"), cwd=settings.root, check=True, timeout=TIMEOUT_S)
    rotated = release.deployment(*read)
    release("upgrade", "db", release.chart(), *WAIT)
    assert release.deployment(*read) == rotated != before
    release("test", "db")


def test_a_reinstall_finds_the_data(release: Release) -> None:
    release("uninstall", "db", *WAIT)
    running = "get", "pods", NOT_JOB_PODS, "--field-selector=status.phase=Running", "--output=name"
    eventually(lambda: release.deployment(*running), "".__eq__, within=DEADLINES.healthy)
    release("install", "db", release.chart(), *WAIT)
    release.assert_healthy()
    release.assert_copied()


@pytest.mark.parametrize("major", helm.VERSIONS, ids="helm{}".format)
def test_helm_adopts_an_installation_of_kubectl(settings: Settings, tmp_path: Path, major: int) -> None:
    own, sets = replace(settings, namespace=f"adopted{major}"), ["databases.shop=", "postgres.nodes=1"]
    sets += ["pgpool.replicas=1", f"{NOTE}=old"]
    plain = OtherDeployment(own, Kubectl(own), tmp_path, own.namespace)
    release = Release(helm.program(settings, major), plain, sets)
    try:
        plain.apply(*sets)
        release.assert_healthy()
        client_side = ["--server-side=false"] if major > 3 else []
        release("install", "db", release.chart(), "--take-ownership", *client_side, *WAIT)
        # With server-side apply, each change of a field that kubectl has set would be a conflict.
        release("upgrade", "db", release.chart(f"{NOTE}=new"), *WAIT)
        assert plain.kubectl.get("service/pgpool-external")["metadata"]["annotations"]["note"] == "new"
        release.assert_healthy()
        release("test", "db")
        with pytest.raises(Refused, match="was not deleted"):
            plain("delete", "namespace", own.namespace, "--dry-run=server")
    finally:
        uninstall(plain.kubectl, own.namespace)
