"""The agents and the commands work when a webhook has added containers, volumes and variables to all pods."""

import json
import subprocess
from collections.abc import Iterator
from dataclasses import replace

import pytest

from chaos.deadlines import DEADLINES
from cluster.settings import Settings
from e2e.support.injector import SHIPPER, injecting
from e2e.support.kubectl import Kubectl
from e2e.support.on_call import OnCall, unpacked
from e2e.support.other_deployment import OtherDeployment, uninstall
from e2e.support.pod_policy import create
from e2e.support.waiting import eventually
from e2e.test_storage_class import grow

pytestmark = [pytest.mark.full, pytest.mark.commands, pytest.mark.only_on("kind")]

NAMESPACE = "injected"
SETS = (
    "databases.shop=",
    "backup.kind=volume",
    "todo.enabled=true",
    "todo.service_type=ClusterIP",
)


@pytest.fixture(autouse=True)
def _leaves_it_healthy() -> None:
    """Override the health check: these tests use only a namespace of their own."""


@pytest.fixture(scope="module")
def shop(settings: Settings, tmp_path_factory: pytest.TempPathFactory) -> Iterator[OtherDeployment]:
    own = replace(settings, namespace=NAMESPACE)
    made = OtherDeployment(own, Kubectl(own), tmp_path_factory.mktemp(NAMESPACE), NAMESPACE)
    made("create", "namespace", NAMESPACE)
    try:
        with injecting(made.kubectl, NAMESPACE, made.folder):
            succeeds(made.deploy(*SETS))
            assert {pod["spec"]["containers"][0]["name"] for pod in made.kubectl.get("pods")} == {SHIPPER}
            sql(made, "CREATE TABLE orders AS SELECT 42 AS a")
            yield made
    finally:
        uninstall(made.kubectl, NAMESPACE)


def succeeds(done: subprocess.CompletedProcess[str]) -> str:
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def run(shop: OtherDeployment, *words: str) -> str:
    return OnCall(shop.settings, shop.folder).run(*words).stdout


def sql(shop: OtherDeployment, statement: str) -> str:
    """Run a statement through the poolers, and wait out a new primary."""
    return eventually(lambda: shop.as_client(statement), lambda _: True, within=DEADLINES.served)


def ha(shop: OtherDeployment, *words: str) -> str:
    command = [*shop.kubectl.program, "exec", "postgres-0", "--container=postgres", "--", "ha", *words]
    return succeeds(
        subprocess.run(command, capture_output=True, text=True, timeout=DEADLINES.healthy, check=False)
    )


def test_status_psql_sessions_and_report(shop: OtherDeployment) -> None:
    assert "problem" not in succeeds(shop.status())
    assert run(shop, "psql", "--database=shop", "--", "-Atc", "TABLE orders").strip() == "42"
    assert "postgres-0" in json.dumps(OnCall(shop.settings, shop.folder).sessions())
    run(shop, "report", "--out=report.tar.gz")
    assert "decision" in unpacked(shop.folder / "report.tar.gz")["logs/postgres-0/postgres.log"]


def test_a_switchover_and_a_failover(shop: OtherDeployment) -> None:
    first = shop.healthy_primary()
    ha(shop, "switchover", second := "postgres-1" if first == "postgres-2" else "postgres-2")
    assert shop.healthy_primary() == second
    # Without a grace period, the agent has no time for a switchover.
    shop("delete", "pod", second, "--force", "--grace-period=0")
    assert sql(shop, "UPDATE orders SET a = a RETURNING a") == "42"
    shop.healthy_primary()


def test_a_table_is_restored(shop: OtherDeployment) -> None:
    assert "is complete" in ha(shop, "backup", "--wait")
    assert "back.orders" in run(shop, "restore", "--table=shop.orders", "--at=latest", "--as=back")
    assert sql(shop, "TABLE back.orders") == "42"


def test_the_restore_test_passes_although_it_is_evicted_twice(shop: OtherDeployment) -> None:
    def new_pods() -> set[str]:
        pods = shop.kubectl.get("pods", "--selector=app.kubernetes.io/name=restore-test")
        return {pod["metadata"]["name"] for pod in pods if pod["spec"].get("nodeName")} - evicted

    evicted: set[str] = set()
    evicted |= new_pods()
    ha(shop, "backup", "--wait")
    command = OnCall(shop.settings, shop.folder).words("restore", "--test")
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as running:
        try:
            for _ in range(2):
                [pod] = eventually(new_pods, bool, within=DEADLINES.served)
                eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}}
                create(shop.kubectl, eviction, f"--raw=/api/v1/namespaces/{NAMESPACE}/pods/{pod}/eviction")
                evicted.add(pod)
            output, _ = running.communicate(timeout=DEADLINES.healthy)
        finally:
            running.terminate()
    assert (running.returncode, "The restore test passed" in output) == (0, True), output


def test_the_passwords_are_rotated(shop: OtherDeployment) -> None:
    before = shop.kubectl.secret("kube-flask")["repmgr-password"]
    succeeds(shop.rotate())
    assert shop.kubectl.secret("kube-flask")["repmgr-password"] != before
    assert sql(shop, "TABLE orders") == "42"
    shop.healthy_primary()


def test_the_instances_move_to_another_storage_class(shop: OtherDeployment) -> None:
    used = shop.kubectl.get("pvc", "data-postgres-0")["spec"]["storageClassName"]
    like = shop.kubectl.get("storageclass", used)
    fields = {key: like[key] for key in ("apiVersion", "kind", "provisioner", "volumeBindingMode")}
    create(shop.kubectl, fields | {"metadata": {"name": NAMESPACE}})
    try:
        grow(shop, f"--class={NAMESPACE}")
        claims = shop.kubectl.get("pvc", "--selector=app.kubernetes.io/name=postgres")
        assert [one["spec"]["storageClassName"] for one in claims] == [NAMESPACE] * 3
        assert sql(shop, "TABLE orders") == "42"
    finally:
        shop("delete", "storageclass", NAMESPACE)
