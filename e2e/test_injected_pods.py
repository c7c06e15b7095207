"""The agents and the commands work when a webhook has added containers, volumes and variables to all pods.

The certificate is from an intermediate CA without its root, as Vault's PKI issues it. The option --inject runs the
tests of sites, moves and major upgrades with the same webhook.
"""

import json
import subprocess
from collections.abc import Iterator
from dataclasses import replace

import pytest
import yaml

from e2e.support import helm
from e2e.support.class_change import grow
from e2e.support.helm import Release
from e2e.support.injector import SHIPPER, injecting
from e2e.support.kubectl import Kubectl
from e2e.support.on_call import OnCall, unpacked
from e2e.support.other_deployment import IN_FIRST_POD, OtherDeployment, uninstall
from e2e.support.pod_policy import create
from e2e.support.upgraded_deployment import UpgradedDeployment
from e2e.support.waiting import eventually
from ha.net import x509
from ha.tests.certificates import ANOTHER, DAY, NOW, intermediate
from kube_flask.base.settings import Settings
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.installation.containers import has_succeeded

pytestmark = [pytest.mark.full, pytest.mark.commands, pytest.mark.only_on("kind")]

NAMESPACE = "injected"
SETS = (
    "databases.shop=",
    "backup.kind=volume",
    "todo.enabled=true",
    "todo.service_type=ClusterIP",
    "tls.mode=require",
    "tls.secret=shop-tls",
)
ISSUER = intermediate("issuer")
HOSTS = [f"{one}.{NAMESPACE}.svc.cluster.local" for one in ("pgpool", "pgpool-rw", "*.postgres", "backup")]
LEAF = x509.leaf(HOSTS, NOW - DAY, 3 * DAY, ISSUER)
LIST_TODOS = """
from http.client import HTTPConnection
connection = HTTPConnection("localhost", 8000)
connection.request("GET", "/api/todos")
print(connection.getresponse().status)
"""


@pytest.fixture(autouse=True)
def _leaves_it_healthy() -> None:
    """Override the health check: these tests use only a namespace of their own."""


@pytest.fixture(scope="module")
def shop(settings: Settings, tmp_path_factory: pytest.TempPathFactory) -> Iterator[OtherDeployment]:
    own = replace(settings, namespace=NAMESPACE)
    made = OtherDeployment(own, Kubectl(own), tmp_path_factory.mktemp(NAMESPACE), NAMESPACE)
    made("create", "namespace", NAMESPACE)
    try:
        keys = {"tls.crt": LEAF.certificate_pem, "tls.key": LEAF.key_pem, "ca.crt": ISSUER.certificate_pem}
        made("create", "secret", "generic", "shop-tls", *(f"--from-literal={k}={v}" for k, v in keys.items()))
        with injecting(made.kubectl, [NAMESPACE], made.folder):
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


def ha(shop: OtherDeployment, *words: str, typed: str = "") -> str:
    return succeeds(UpgradedDeployment(shop, "", "", "").ha(*words, typed=typed))


def test_status_psql_sessions_and_report(shop: OtherDeployment) -> None:
    assert "problem" not in succeeds(shop.status())
    assert run(shop, "psql", "--database=shop", "--", "-Atc", "TABLE orders").strip() == "42"
    assert "postgres-0" in json.dumps(OnCall(shop.settings, shop.folder).sessions())
    run(shop, "report", "--out=report.tar.gz")
    assert "decision" in unpacked(shop.folder / "report.tar.gz")["logs/postgres-0/postgres.log"]


def await_success(shop: OtherDeployment, selector: str) -> None:
    """Wait until the pod's own container has exited with 0. Its sidecar keeps the pod running."""
    eventually(
        lambda: shop.kubectl.get("pods", f"--selector={selector}"),
        lambda pods: any(map(has_succeeded, pods)),
        within=DEADLINES.healthy,
    )


def test_every_client_trusts_the_intermediate_ca(shop: OtherDeployment) -> None:
    url = shop.kubectl.secret("db-shop")["uri"].replace(":5432/", ":6432/")
    assert ":6432/" in url
    assert shop(*IN_FIRST_POD, "psql", url, "-Atc", "TABLE orders").strip() == "42"
    assert (
        shop("exec", "deployment/todo", "--container=todo", "--", "python3", "-c", LIST_TODOS).strip()
        == "200"
    )
    release = Release(helm.program(shop.settings), shop, list(SETS))
    for one in yaml.safe_load_all(release("template", "db", release.chart())):
        if one and one["metadata"]["name"] == "helm-test":
            create(shop.kubectl, one)
    await_success(shop, "app.kubernetes.io/name=helm-test")
    shop("delete", "pod", "helm-test")


def test_an_unrelated_ca_is_reported_and_stops_nothing(shop: OtherDeployment) -> None:
    def trust(ca: x509.Pair, *, is_reported: bool) -> None:
        shop(
            "patch", "secret/shop-tls", "--patch", json.dumps({"stringData": {"ca.crt": ca.certificate_pem}})
        )
        # A changed annotation makes the kubelet deliver the Secret at once.
        shop("annotate", "pods", "--all", "--overwrite", f"ca={ca.certificate.serial_number}")
        eventually(
            lambda: any("a new pod cannot start" in one for one in shop.report()["warnings"]),
            is_reported.__eq__,
            within=DEADLINES.healthy,
        )

    trust(ANOTHER, is_reported=True)
    try:
        assert sql(shop, "UPDATE orders SET a = a RETURNING a") == "42"
        refused = shop.deploy(*SETS)
        assert (refused.returncode, "no CA in ca.crt" in refused.stdout + refused.stderr) == (1, True), (
            refused
        )
    finally:
        trust(ISSUER, is_reported=False)


def test_a_scheduled_restore_test_counts_although_its_job_fails_at_the_deadline(
    shop: OtherDeployment,
) -> None:
    def is_tested() -> bool:
        return any(node.get("backup", {}).get("proven") for node in shop.report()["nodes"])

    ha(shop, "backup", "--wait")
    assert not is_tested()
    shop("create", "job", "scheduled", "--from=cronjob/restore-test")
    await_success(shop, "job-name=scheduled")
    shop("patch", "job/scheduled", '--patch={"spec": {"activeDeadlineSeconds": 1}}')
    shop("wait", "job/scheduled", "--for=condition=Failed", "--timeout=50s")
    assert is_tested()
    assert "problem" not in succeeds(shop.status())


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


def test_the_cluster_is_restored_in_place(shop: OtherDeployment) -> None:
    ha(shop, "backup", "--wait")
    ha(shop, "restore", "--at=latest", "--yes")
    shop.healthy_primary()
    ha(shop, "restore", "--done", "--yes")
    assert sql(shop, "TABLE orders") == "42"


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
