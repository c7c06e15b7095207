"""Gitea, Synapse and Graphile Worker run unmodified, with a pooler on each node and no options but those for TLS.

The tests share one installation. The applications run on a node that no test kills, and write all the time.
"""

import json
import time
from collections.abc import Iterator
from dataclasses import asdict, dataclass
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from e2e.applications.attempts import REQUEST_S, STORED, Outcome, Writer
from e2e.applications.images import image
from e2e.applications.plain_postgres import restart_under
from e2e.conftest import MULTI_NODE, Measured
from e2e.support.kubectl import Kubectl
from e2e.support.other_deployment import OtherDeployment, uninstall
from e2e.support.planned_work import injected
from e2e.support.waiting import eventually
from kube_flask.base.settings import Settings
from kube_flask.base.shell import Shell
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.chaos.faults.name_servers import place_name_server
from kube_flask.chaos.targets.kind import KindTarget
from kube_flask.images import builder
from kube_flask.kind import load_images

pytestmark = [pytest.mark.full, pytest.mark.clients, MULTI_NODE]

NAMESPACE = "applications"
SETTINGS = (
    "anti_affinity=hard",
    "pgpool.node_local=true",
    "pgpool.replicas=3",
    "databases.gitea=",
    "databases.synapse.locale=C",
    "databases.graphile=",
)
RECOVERY_S = 10
"""How soon the applications work again after a node has died, and how much a plain PostgreSQL may be faster."""
SLOW_TO_STOP = """
trap 'stopping=1' TERM INT
mkfifo /tmp/statements
psql --no-psqlrc --set=ON_ERROR_STOP=1 --file=/tmp/statements "$URL" &
exec 3>/tmp/statements
echo "CREATE TABLE steps AS SELECT host(inet_client_addr()) AS step;" >&3
until [ "$stopping" ]; do sleep 0.2; done
sleep 20
echo "INSERT INTO steps VALUES ('finished');" >&3
exec 3>&-
wait
"""
"""A client that records its pooler's address, and uses the same session 20 s after it was asked to stop.

Without `pgpool.client_grace_s`, a terminating pooler pod has closed all sessions after 15 s.
"""


@dataclass(frozen=True)
class Applications:
    """The installation and its applications, which run on `node`."""

    other: OtherDeployment
    node: str
    writers: list[Writer]

    def instances(self) -> dict[str, str]:
        """Return the node of each instance."""
        pods = json.loads(self.other("get", "pods", "--selector=app.kubernetes.io/name=postgres", "-o=json"))
        return {pod["metadata"]["name"]: pod["spec"]["nodeName"] for pod in pods["items"]}

    def settle(self) -> str:
        """Wait until everything is healthy and no acknowledged write is missing, and return the primary."""
        self.other.healthy_primary()
        self.roll_out("deployment/pgpool")
        primary = self.other.healthy_primary()
        for writer in self.writers:
            writer.wait_steady()
            writer.assert_nothing_lost(partial(self.other.psql, primary, database=writer.application))
        return primary

    def roll_out(self, workload: str) -> None:
        eventually(lambda: self.other("rollout", "status", workload), bool, within=2 * DEADLINES.healthy)

    def since(self, event: float) -> dict[str, Outcome]:
        """Wait until a write that hangs would have failed and the applications work, and return the outcomes."""
        time.sleep(max(0, event + RECOVERY_S + REQUEST_S + 2 - time.time()))
        for writer in self.writers:
            writer.wait_steady()
        return {writer.application: writer.since(event) for writer in self.writers}


def pod(application: str, image_name: str, node: str) -> dict[str, Any]:
    """Return an application's pod. It does not restart, so an application that exits fails the test."""
    from_secret = [
        {"name": name, "valueFrom": {"secretKeyRef": {"name": f"db-{application}", "key": key}}}
        for name, key in (("DB_PASSWORD", "password"), ("DATABASE_CA", "ca.crt"))
    ]
    login = {"DB_HOST": "pgpool-rw", "DB_NAME": application, "DB_USER": application}
    variables = [{"name": name, "value": value} for name, value in login.items()]
    container = {
        "name": application,
        "image": image_name,
        "args": [application],
        "env": [*variables, *from_secret],
        "resources": {"requests": {"cpu": "100m"}},
    }
    spec = {"nodeName": node, "restartPolicy": "Never", "containers": [container]}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": application}, "spec": spec}


@pytest.fixture(scope="module")
def images(settings: Settings) -> dict[str, str]:
    return {application: image(settings, application) for application in STORED}


@pytest.fixture(scope="module")
def plain(settings: Settings, images: dict[str, str]) -> dict[str, Outcome]:
    postgres = f"kube-flask/postgres:{builder.loaded_tags(settings)['postgres']}"
    return {application: restart_under(application, name, postgres) for application, name in images.items()}


def start(other: OtherDeployment, images: dict[str, str]) -> Applications:
    """Install the database, and start the applications, which run their own migrations."""
    settings = other.settings
    node = settings.workload_nodes[0]
    other.apply(*SETTINGS)
    load_images.load(Shell(settings.logs / "applications.log"), settings, list(images.values()), [node])
    primary = other.healthy_primary()
    for name, image_name in images.items():
        log_in = (
            "exec",
            primary,
            "--container=postgres",
            "--",
            "psql",
            f"--dbname={name}",
            "-qAtc",
            "SELECT 1",
        )
        eventually(lambda log_in=log_in: other(*log_in), bool, within=DEADLINES.served)
        (other.folder / f"{name}.json").write_text(json.dumps(pod(name, image_name, node)))
    eventually(lambda: other("rollout", "status", "deployment/pgpool"), bool, within=DEADLINES.healthy)
    other("apply", f"--filename={other.folder}")
    writers = [Writer(name, lambda name=name: other("logs", name)) for name in images]
    for writer in writers:
        writer.wait_steady(DEADLINES.healthy)
    return Applications(other, node, writers)


@pytest.fixture(scope="module")
def applications(
    settings: Settings,
    kubectl: Kubectl,
    target: KindTarget,
    images: dict[str, str],
    tmp_path_factory: pytest.TempPathFactory,
) -> Iterator[Applications]:
    try:
        yield start(OtherDeployment(settings, kubectl, tmp_path_factory.mktemp("apps"), NAMESPACE), images)
    finally:
        uninstall(kubectl, NAMESPACE)


def report(measured: Measured, name: str, outcomes: dict[str, Outcome]) -> None:
    measured(name, {application: asdict(outcome) for application, outcome in outcomes.items()})


def test_a_lost_primary_costs_little_more_than_a_restart(
    plain: dict[str, Outcome], applications: Applications, measured: Measured
) -> None:
    old, began = applications.settle(), time.time()
    applications.other("delete", "pod", old, "--force", "--grace-period=0")
    outcomes = applications.since(began)
    report(measured, "plain", plain)
    report(measured, "lost_primary", outcomes)
    assert applications.settle() != old
    for name, outcome in outcomes.items():
        assert max(outcome.downtime_s, outcome.last_error_s) <= plain[name].downtime_s + RECOVERY_S, name


@pytest.mark.parametrize("role", ["primary", "standby"])
def test_the_applications_work_again_soon_after_a_node_has_died(
    applications: Applications, target: KindTarget, role: str, measured: Measured, pytestconfig: pytest.Config
) -> None:
    primary, slow = applications.settle(), []
    for run in range(1, pytestconfig.getoption("runs") + 1):
        nodes = applications.instances()
        if role == "primary" and nodes[primary] == applications.node:
            applications.other("exec", primary, "--container=postgres", "--", "ha", "switchover")
            primary = applications.settle()
        node = (
            nodes[primary]
            if role == "primary"
            else min({*nodes.values()} - {nodes[primary], applications.node})
        )
        place_name_server(target.control, node, is_wanted=False)
        began = time.time()
        with injected(target, "node-killed", node):
            outcomes = applications.since(began)
        report(measured, f"run_{run:02}", outcomes)
        primary = applications.settle()
        slow += [
            (run, name, one)
            for name, one in outcomes.items()
            if max(one.downtime_s, one.last_error_s) > RECOVERY_S
        ]
    assert slow == []


@pytest.mark.parametrize("workload", ["statefulset/postgres", "deployment/pgpool"])
def test_a_rollout_costs_little_more_than_a_restart(
    plain: dict[str, Outcome], applications: Applications, workload: str, measured: Measured
) -> None:
    applications.settle()
    began = time.time()
    applications.other("rollout", "restart", workload)
    applications.roll_out(workload)
    # An old pooler pod serves its sessions for a while after the rollout has finished.
    ending = "get", "pods", "--output=jsonpath={.items[*].metadata.deletionTimestamp}"
    eventually(lambda: applications.other(*ending).strip(), "".__eq__, within=DEADLINES.drained)
    applications.settle()
    outcomes = applications.since(began)
    report(measured, "rollout", outcomes)
    for name, outcome in outcomes.items():
        assert outcome.downtime_s <= plain[name].downtime_s + RECOVERY_S, name


def test_a_drained_nodes_pooler_outlives_its_client(
    applications: Applications, target: KindTarget, tmp_path: Path
) -> None:
    other, primary, nodes = applications.other, applications.settle(), applications.instances()
    # A drain of the primary's node would close the session with its switchover.
    node = min({*nodes.values()} - {nodes[primary], applications.node})
    client = pod("graphile", f"kube-flask/postgres:{builder.loaded_tags(other.settings)['postgres']}", node)
    client["metadata"]["name"] = "slow-to-stop"
    url = {"name": "URL", "valueFrom": {"secretKeyRef": {"name": "db-graphile", "key": "DATABASE_URL"}}}
    client["spec"]["containers"][0] |= {"command": ["sh", "-c"], "args": [SLOW_TO_STOP], "env": [url]}
    (tmp_path / "client.json").write_text(json.dumps(client))
    other("apply", f"--filename={tmp_path / 'client.json'}")
    pooler = eventually(lambda: other.psql(primary, "TABLE steps", "graphile"), bool, within=DEADLINES.served)
    local = "--selector=app.kubernetes.io/name=pgpool", f"--field-selector=spec.nodeName={node}"
    assert pooler in other("get", "pods", *local, "--output=jsonpath={.items[*].status.podIP}").split()

    with injected(target, "node-drained", node):
        assert set(other.psql(primary, "TABLE steps", "graphile").split()) == {pooler, "finished"}
    applications.settle()
