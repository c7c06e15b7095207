"""With NetworkPolicies enforced, only the permitted clients can connect, and failover still works."""

import json
import sys
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from e2e.conftest import Measured, Recorded
from e2e.support.http_writers import assert_all_served, with_http_writers
from e2e.support.kubectl import Kubectl
from e2e.support.platform import primary, wait_new_primary
from e2e.support.policy_enforcer import enforced
from e2e.support.release import manifests_with
from e2e.support.waiting import eventually
from kube_flask.base.settings import Settings
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.chaos.targets.kind import KindTarget
from kube_flask.kind.apply import APPLY

pytestmark = [
    pytest.mark.full,
    pytest.mark.security,
    pytest.mark.only_on("kind"),
    pytest.mark.skipif(
        sys.platform != "linux", reason="builds a program on this machine and runs it on the nodes"
    ),
]

SETTLED_S = 45
MARK = {"kube-flask/test": "network-policies"}
MARKED = "--selector=kube-flask/test=network-policies"
CLIENT = {"kube-flask/client": "true"}
JOB = {"app.kubernetes.io/name": "restore-test", "app.kubernetes.io/part-of": "kube-flask"}
PROBE_PODS: dict[str, tuple[str, dict[str, str]]] = {
    "unlabelled": ("", {}),
    "labelled": ("", CLIENT),
    "job": ("", JOB),
    "client": ("network-clients", {}),
    "prometheus": ("network-monitoring", {}),
    "copy": ("network-copies", JOB),
    "foreigner": ("network-elsewhere", CLIENT | JOB),
}
"""The probe pods, each with its namespace (empty for the platform's) and its labels."""

DATABASE = {"postgres:5432", "pgpool:5432", "pgpool:5433", "pgpool:6432"}
AGENTS = {"postgres:8008", "pgpool:8008"}
SERVED = DATABASE | AGENTS | {"backup:8432", "todo:8000", "todo:9100"}
PORTS = SERVED | {"job:8000"}
STRICT: dict[str, set[str]] = {
    "unlabelled": set(),
    "labelled": DATABASE,
    "job": {"postgres:8008", "backup:8432"},
    "client": DATABASE,
    "prometheus": AGENTS | {"todo:9100"},
    "copy": {"backup:8432"},
    "foreigner": set(),
    "postgres": DATABASE | AGENTS | {"backup:8432", "todo:8000"},
    "pgpool": DATABASE | AGENTS,
    "todo": DATABASE - {"postgres:5432"} | AGENTS,
}
"""The ports that each pod may reach with `network.policies: all`."""
PROBE = """
import json, socket, sys
from concurrent.futures import ThreadPoolExecutor

def knock(address):
    try:
        socket.create_connection(tuple(address), timeout=2.5).close()
    except TimeoutError:
        return "dropped"
    except OSError as error:
        return str(error)
    return "open"

doors = json.loads(sys.argv[1])
with ThreadPoolExecutor(len(doors)) as pool:
    print(json.dumps(dict(zip(doors, pool.map(knock, doors.values())))))
"""
Apply = Callable[..., None]
Pod = dict[str, Any]


@pytest.fixture
def apply(settings: Settings, kubectl: Kubectl) -> Iterator[Apply]:
    """Yield a function that applies only the NetworkPolicies for given settings. Restore the defaults afterwards."""

    def applied(*sets: str) -> None:
        [file] = manifests_with(settings, *sets).glob("*-network.k8s.yaml")
        kubectl(*APPLY[settings.preset], f"--filename={file}")

    try:
        yield applied
    finally:
        applied()


@pytest.fixture
def _probe_pods(settings: Settings, kubectl: Kubectl, tmp_path: Path) -> Iterator[None]:
    [ours] = kubectl.get("statefulset/postgres")["spec"]["template"]["spec"]["containers"]
    file = tmp_path / "visitors.json"
    file.write_text(json.dumps(probe_pods(settings.namespace, ours)))
    try:
        kubectl_everywhere(kubectl, "apply", f"--filename={file}")
        eventually(partial(phases, kubectl), lambda seen: seen == {"Running"}, within=DEADLINES.served)
        yield
    finally:
        kubectl_everywhere(kubectl, "delete", f"--filename={file}", "--ignore-not-found", "--wait=false")


def phases(kubectl: Kubectl) -> set[str]:
    return {pod["status"]["phase"] for pod in kubectl.get("pods", "--all-namespaces", MARKED)}


def kubectl_everywhere(kubectl: Kubectl, *args: str) -> None:
    """Run kubectl without the default namespace, which would make it reject objects in other namespaces."""
    kubectl(*args, "--namespace=")


def probe_pods(home: str, ours: Mapping[str, Any]) -> dict[str, Any]:
    """Return the probe pods and their namespaces. The pods listen, so a timeout can only be caused by a policy."""
    container = {key: ours[key] for key in ("image", "imagePullPolicy", "securityContext")}
    container |= {"name": "visitor", "command": ["python3", "-m", "http.server", "--directory=/mnt", "8000"]}
    spec = {
        "containers": [container],
        "terminationGracePeriodSeconds": 1,
        "automountServiceAccountToken": False,
    }
    spaces = [{"kind": "Namespace", "metadata": {"name": space}} for space, _ in PROBE_PODS.values() if space]
    pods = [
        {
            "kind": "Pod",
            "metadata": {"name": name, "namespace": space or home, "labels": MARK | own},
            "spec": spec,
        }
        for name, (space, own) in PROBE_PODS.items()
    ]
    return {
        "apiVersion": "v1",
        "kind": "List",
        "items": [{"apiVersion": "v1", **one} for one in spaces + pods],
    }


def ends(kubectl: Kubectl, server: str) -> tuple[dict[str, Pod], dict[str, Pod]]:
    """Return the probes' source and destination pods. For a workload with several pods, the two are different pods."""
    callers = {pod["metadata"]["name"]: pod for pod in kubectl.get("pods", "--all-namespaces", MARKED)}
    called = {"job": callers["job"]}
    for kind in ("postgres", "pgpool", "todo", "backup"):
        pods = kubectl.get("pods", f"--selector=app.kubernetes.io/name={kind}")
        pods.sort(key=lambda pod: pod["metadata"]["name"] == server)
        callers[kind], called[kind] = pods[0], pods[-1]
    return callers, called


def violations(kubectl: Kubectl, server: str, reaches: Mapping[str, set[str]]) -> list[str]:
    """Probe every port from every source pod, and return the results that contradict `reaches`."""
    callers, called = ends(kubectl, server)

    def of(who: str) -> list[str]:
        places = {port: port.split(":") for port in sorted(PORTS)}
        endpoints = {
            port: (called[kind]["status"]["podIP"], int(number))
            for port, (kind, number) in places.items()
            if called[kind] is not callers[who]
        }
        meta = callers[who]["metadata"]
        enter = ("exec", f"--namespace={meta['namespace']}", meta["name"], "--")
        seen = json.loads(kubectl(*enter, "python3", "-c", PROBE, json.dumps(endpoints)))
        wanted = {port: "open" if port in reaches[who] else "dropped" for port in endpoints}
        return [f"{who} to {port}: {seen[port]}" for port in endpoints if seen[port] != wanted[port]]

    with ThreadPoolExecutor(4) as pool:
        return [line for lines in pool.map(of, reaches) for line in lines]


def wait_reachable(kubectl: Kubectl, server: str, reaches: Mapping[str, set[str]]) -> None:
    """Wait until exactly the ports in `reaches` are reachable. Raises AssertionError."""
    eventually(partial(violations, kubectl, server, reaches), lambda seen: not seen, within=SETTLED_S)


def strict(entrance: str) -> list[str]:
    """Return the strictest settings that admit the test clients, which arrive from the node address `entrance`."""
    return [
        "network.policies=all",
        f"network.clients=network-clients,{entrance}/32",
        f"network.browsers={entrance}/32",
        "network.monitoring=network-monitoring",
        "network.copies=network-copies",
    ]


@pytest.mark.usefixtures("_probe_pods")
def test_only_permitted_clients_connect_and_failover_still_works(
    target: KindTarget,
    settings: Settings,
    kubectl: Kubectl,
    apply: Apply,
    recorded: Recorded,
    measured: Measured,
) -> None:
    old = primary(target)
    expect = partial(wait_reachable, kubectl, old.name)
    apply()
    expect(dict.fromkeys(STRICT, PORTS))
    with enforced(settings, kubectl, target.access.control):
        # The default policies block only the port of the probe pod `job`.
        expect(dict.fromkeys(STRICT, SERVED))

        apply(*strict(target.access.entry.address))
        expect(STRICT)

        with recorded(with_http_writers("pod-lost")) as live:
            live.inject("pod-lost", old.name)
            wait_new_primary(target, old)
            live.wait_steady(DEADLINES.promoted)
            assert live.wait_healthy() == []
        assert_all_served(live, measured)
        # Check again, because the old primary's pod was replaced.
        expect(STRICT)

        apply()
        expect(dict.fromkeys(STRICT, SERVED))
    expect({"unlabelled": PORTS})
