"""When a node stops answering, its pods leave their Services, and an operator can replace the node for good."""

import re
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, nullcontext
from pathlib import Path
from typing import Any

import pytest
from lightkube import ApiError, Client, KubeConfig
from lightkube.config.models import User
from lightkube.resources.core_v1 import Pod

from e2e.conftest import MULTI_NODE, Measured
from e2e.support.documented import ROOT, CommandRunner
from e2e.support.kubectl import Kubectl
from e2e.support.platform import primary, psql, status, switch_over, wait_healthy
from e2e.support.waiting import eventually
from kube_flask.base.settings import Settings
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.chaos.faults.control import Control
from kube_flask.chaos.faults.name_servers import place_name_server
from kube_flask.chaos.faults.network import NodeRules, PacketsDropped, Rule
from kube_flask.chaos.targets.application_pod import load_image
from kube_flask.chaos.targets.kind import KindTarget

pytestmark = pytest.mark.failover

SERVICES = ("pgpool", "pgpool-rw", "pgpool-ro", "pgpool-external", "todo")
REMOVED_S, KUBELET_RESYNC_S = 5, 10
REPLACED_S = 120
"""Kubernetes marks a node as failed after up to 50 s, the pod tolerates that for 30 s, and its successor must start."""
PAGE = ROOT / "docs" / "how-to" / "node-failure.md"
CONTROL_PLANE_TAINT = "node-role.kubernetes.io/control-plane:NoSchedule"
UNREADY = {"status": {"conditions": [{"type": "Ready", "status": "False"}]}}
CANCEL = """
import sys, threading, time, psycopg2, psycopg2.errors
password = open("/etc/kube-flask/secrets/todo-password").read().strip()
for host, port in [("pgpool-rw", 5432), ("pgpool-rw", 6432), ("pgpool-ro", 5432)] * 4:
    session = psycopg2.connect(host=host, port=port, user="todo", password=password, connect_timeout=2)
    threading.Timer(0.3, session.cancel).start()
    try:
        session.cursor().execute("SELECT pg_sleep(2)")
        sys.exit(f"the query at {host}:{port} was not cancelled")
    except psycopg2.errors.QueryCanceled:
        session.close()
"""


def serving(kubectl: Kubectl) -> dict[str, set[str]]:
    """Return the nodes to which each Service sends connections."""
    found: dict[str, set[str]] = {name: set() for name in SERVICES}
    for piece in kubectl.get("endpointslices"):
        if (name := piece["metadata"]["labels"]["kubernetes.io/service-name"]) in found:
            found[name] |= {one["nodeName"] for one in piece["endpoints"] or () if one["conditions"]["ready"]}
    return found


def with_node(kubectl: Kubectl, node: str) -> list[str]:
    return [name for name, nodes in serving(kubectl).items() if node in nodes]


@pytest.fixture
def node(target: KindTarget, kubectl: Kubectl) -> str:
    """A node with a pooler pod and a todo pod, and without CoreDNS."""
    nodes = serving(kubectl)
    found = min(nodes["pgpool"] & nodes["todo"])
    place_name_server(target.control, found, is_wanted=False)
    return found


def pod_network(control: Control, node: str) -> list[NodeRules]:
    pods = control.node(node).pod_cidr
    return [NodeRules(node, (Rule(True, f"-d {pods}"), Rule(False, f"-s {pods}")))]


@pytest.fixture(scope="module")
def as_agent(settings: Settings, kubectl: Kubectl) -> Iterator[Client]:
    """An API client with the instances' rights. `kubectl patch` would also need the right to read the pod."""
    config = KubeConfig.from_file(settings.kubeconfig).get(settings.context)
    user = User(token=kubectl("create", "token", "postgres").strip())
    client = Client(
        KubeConfig.from_one(cluster=config.cluster, user=user), settings.namespace, trust_env=False
    )
    yield client
    client.close()


@pytest.mark.no_faults
@MULTI_NODE
@pytest.mark.parametrize(
    ("component", "patch", "is_allowed"),
    [
        ("pgpool", UNREADY | {"metadata": {"annotations": {"kube-flask/unreachable": "10.0.0.1"}}}, True),
        ("postgres", {"metadata": {"annotations": {"kube-flask/away": "postgres-9"}}}, True),
        ("postgres", {"metadata": {"annotations": {"kube-flask/replace-last": "any"}}}, True),
        ("postgres", UNREADY, False),
        ("backup", UNREADY, False),
        (
            "pgpool",
            {"status": {"podIP": "10.0.0.1", "podIPs": [{"ip": "10.0.0.1"}, {"$patch": "replace"}]}},
            False,
        ),
        (
            "pgpool",
            {"status": {"conditions": [{"type": "Ready", "status": "True", "reason": "Agent"}]}},
            False,
        ),
        ("pgpool", {"status": {"conditions": [{"type": "Initialized", "$patch": "delete"}]}}, False),
        ("pgpool", {"metadata": {"labels": {"app.kubernetes.io/name": "other"}}}, False),
        ("pgpool", {"metadata": {"annotations": {"checksum/config": None}}}, False),
        ("pgpool", {"metadata": {"finalizers": ["example.com/stuck"]}}, False),
    ],
)
def test_the_agents_may_only_make_pooler_and_todo_pods_unready(
    target: KindTarget, as_agent: Client, component: str, patch: object, is_allowed: bool
) -> None:
    pod = target.control.kube.pods(component)[0].name
    with nullcontext() if is_allowed else pytest.raises(ApiError, match="the agents may only"):
        as_agent.patch(Pod.Status, pod, patch, dry_run=True)


@pytest.mark.full
@MULTI_NODE
def test_pods_stay_out_of_their_services_while_only_the_pod_network_is_broken(
    target: KindTarget, kubectl: Kubectl, node: str, measured: Measured
) -> None:
    fault = PacketsDropped(target.control, "pod-network-cut", node, pod_network)
    try:
        began = fault.inject()
        eventually(lambda: with_node(kubectl, node), lambda seen: not seen, within=REMOVED_S)
        measured("removed_s", round(time.monotonic() - began, 1))
        # The node's kubelet is alive, and tries to make the pods ready again.
        while time.monotonic() - began < 3 * KUBELET_RESYNC_S:
            assert with_node(kubectl, node) == []
            time.sleep(0.2)
        assert target.control.node(node).ready
    finally:
        fault.heal()
    began = time.monotonic()
    eventually(
        lambda: with_node(kubectl, node), lambda seen: len(seen) == len(SERVICES), within=DEADLINES.healthy
    )
    measured("returned_s", round(time.monotonic() - began, 1))


def documented(heading: str) -> list[str]:
    """Return the commands of the first block after a heading of the manual's page."""
    block = re.search(rf"# {heading}\n.*?```sh\n(.*?)```", PAGE.read_text(), re.DOTALL)
    assert block, heading
    return block[1].splitlines()


def recreate_with_empty_volume(kubectl: Kubectl, claim: str, pod: str) -> None:
    kubectl("delete", "pvc", claim, "--wait=false")
    kubectl("delete", "pod", pod)


@contextmanager
def spare_node(settings: Settings, target: KindTarget, kubectl: Kubectl) -> Iterator[str]:
    """Let the control plane node stand in for a new machine during the block."""
    spare = load_image(settings, target.control.kube.images("statefulset", "postgres")[0])
    kubectl("taint", "node", spare, f"{CONTROL_PLANE_TAINT}-")
    try:
        yield spare
    finally:
        kubectl("taint", "node", spare, CONTROL_PLANE_TAINT)


@pytest.mark.full
@MULTI_NODE
def test_the_platform_serves_without_a_node_and_the_manual_replaces_it(
    settings: Settings, target: KindTarget, kubectl: Kubectl, measured: Measured, tmp_path: Path
) -> None:
    """The node that never returns has a standby, the backup repository and, if the scheduler chose so, a pooler pod."""
    control, kube = target.control, target.control.kube
    lost = control.node_of("backup-0")
    [instance] = [pod.name for pod in kube.pods("postgres") if pod.node == lost]
    if primary(target).name == instance:
        switch_over(target, kubectl)
    wait_healthy(target)
    place_name_server(control, lost, is_wanted=False)
    writer, fault = primary(target).name, target.fault("node-killed", lost)
    measured("services_on_lost_node", with_node(kubectl, lost))
    names = {"NODE": lost, "postgres-1": instance}
    operator = CommandRunner({"KUBECONFIG": str(settings.kubeconfig)}, names, tmp_path)
    with ExitStack() as stack:
        stack.callback(move_back, target, kubectl, instance)
        stack.callback(fault.heal)
        began = fault.inject()
        eventually(lambda: with_node(kubectl, lost), lambda seen: not seen, within=REMOVED_S)
        time.sleep(2)  # kube-proxy applies a change within a second.
        psql(kubectl, writer, "CREATE TABLE after_node_loss AS SELECT 7 AS n", "SELECT pg_switch_wal()")
        stack.callback(psql, kubectl, writer, "DROP TABLE after_node_loss")
        kubectl("exec", writer, "--container=postgres", "--", "python3", "-c", CANCEL)
        eventually(
            lambda: serving(kubectl), lambda seen: min(map(len, seen.values())) == 2, within=REPLACED_S
        )
        measured("replaced_s", round(time.monotonic() - began))
        kubectl("exec", writer, "--container=postgres", "--", "python3", "-c", CANCEL)

        stack.callback(kubectl, "taint", "node", lost, "node.kubernetes.io/out-of-service-")
        operator.run(documented("Replace a node that never returns"))
        emptied_at = time.time()
        spare = stack.enter_context(spare_node(settings, target, kubectl))
        operator.run([*documented("If the volume was on that node"), *documented("The backup repository")])
        wait_healthy(target)
        assert control.node_of(instance) == spare
        assert psql(kubectl, instance, "SELECT n FROM after_node_loss") == ["7"]
        wait_for_full_backup(kubectl, writer, emptied_at)


def wait_for_full_backup(kubectl: Kubectl, writer: str, since: float) -> None:
    def backups() -> Any:
        return next((one["backup"] for one in status(kubectl, writer)["nodes"] if one.get("backup")), {})

    eventually(
        backups,
        lambda seen: (seen.get("last_full") or 0) > since and not seen["error"],
        within=DEADLINES.healthy,
    )


def move_back(target: KindTarget, kubectl: Kubectl, instance: str) -> None:
    """Move the pods off the control plane node, which does not have all images."""
    for claim, pod in ((f"data-{instance}", instance), ("store-backup-0", "backup-0")):
        if target.control.kube.pod(pod).node.endswith("-control-plane"):
            recreate_with_empty_volume(kubectl, claim, pod)
