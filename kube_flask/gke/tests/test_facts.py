"""Parsing gcloud's and kubectl's output, for the cases that the recordings do not cover."""

import json
from typing import Any

import pytest

from kube_flask.gke import facts
from kube_flask.gke.facts import Cluster, Disk, Facts, read
from kube_flask.gke.run import COMMANDS
from kube_flask.gke.settings import DISK_LABEL, LABEL
from kube_flask.gke.tests.examples import SETTINGS

OURS, DATABASE = {LABEL: "kube-flask"}, {DISK_LABEL: "kube-flask"}
# The labels that GKE puts on an attached disk. Data volumes get the node pool's label too.
ATTACHED = {**OURS, "goog-gke-volume": "", "goog-k8s-node-pool-name": "default-pool"}
CLUSTER: dict[str, Any] = {"name": "kube-flask", "location": "us-central1", "status": "RUNNING"}
MEMBER = f"serviceAccount:{SETTINGS.node_account}"
REPOSITORY = "projects/p/locations/r/repositories/kube-flask"


def disk(name: str, labels: dict[str, str], zone: str = "us-central1-a", **more: str) -> dict[str, Any]:
    return {"name": name, "zone": f"https://x/zones/{zone}", "sizeGb": "20", "labels": labels} | more


def volume(**spec: Any) -> dict[str, Any]:
    csi = {"driver": facts.DRIVER, "volumeHandle": "projects/p/zones/us-central1-a/disks/d-0"}
    defaults = {"capacity": {"storage": "20Gi"}, "csi": csi, "claimRef": {"namespace": "kube-flask"}}
    return {"items": [{"metadata": {"name": "pv-0"}, "spec": defaults | spec}]}


def operation(target: str, status: str = "RUNNING") -> list[dict[str, str]]:
    return [{"name": "o", "status": status, "targetLink": f"x/clusters/{target}"}]


@pytest.mark.parametrize(
    ("name", "answer", "expected"),
    [
        ("project_state", {"lifecycleState": "DELETE_REQUESTED"}, "DELETE_REQUESTED"),
        # AI zones are skipped, because they fail together with their parent zone.
        (
            "zones",
            [
                {"name": f"us-central1{name}", "status": status}
                for name, status in (("-b", "UP"), ("-a", "DOWN"), ("0-a", "UP"), ("-ai1a", "UP"))
            ],
            ("us-central1-b",),
        ),
        ("quota", {"quotas": [{"metric": "CPUS", "limit": 24.0, "usage": 20.0}]}, {"CPUS": 4.0}),
        ("repository", [{"name": "projects/p/locations/r/repositories/other"}], None),
        ("repository", [{"name": REPOSITORY}], False),
        ("repository", [{"name": REPOSITORY, "labels": OURS}], True),
        ("node_account", [{"email": "other@x"}], None),
        ("node_account", [{"email": SETTINGS.node_account}], False),
        (
            "roles",
            {"bindings": [{"role": "r1", "members": [MEMBER]}, {"role": "r2", "members": ["x"]}]},
            {"r1"},
        ),
        ("cluster", [CLUSTER | {"location": "us-east1"}, CLUSTER | {"name": "kube-flask-2"}], None),
        ("cluster", [CLUSTER], Cluster("RUNNING", ours=False, about="0 nodes  in , ")),
        ("operation", operation("kube-flask", "DONE"), ""),
        ("operation", operation("kube-flask-2"), ""),
        ("operation", operation("kube-flask", "PENDING"), "o"),
        ("operation", operation("kube-flask/nodePools/p"), "o"),
        ("images", [{"package": "r/todo", "tags": ["1.2-a_b", "2"]}], {"r/todo:1.2-a_b", "r/todo:2"}),
        ("images", [{"package": "r/todo", "tags": "1, 2"}, {"package": "r/x"}], {"r/todo:1", "r/todo:2"}),
        ("volumes", volume(), (Disk("d-0", "us-central1-a", 20, "pv-0"),)),
        ("volumes", volume(claimRef={"namespace": "other"}), ()),
        ("volumes", volume(csi={}), ()),
        (
            "volumes",
            volume(persistentVolumeReclaimPolicy="Retain"),
            (Disk("d-0", "us-central1-a", 20, "pv-0", retained=True),),
        ),
        (
            "disks",
            [
                disk("d", DATABASE | ATTACHED),
                disk("elsewhere", DATABASE, "us-east1-b"),
                disk("of-another-cluster", {DISK_LABEL: "x"} | ATTACHED),
                disk("of-another-application", ATTACHED),
                disk("of-a-node", DATABASE | ATTACHED | {"goog-gke-node": ""}),
            ],
            (Disk("d", "us-central1-a", 20),),
        ),
        (
            "strays",
            [
                disk("d", DATABASE | ATTACHED),
                disk("of-a-node", ATTACHED | {"goog-gke-node": ""}),
                disk("unknown", ATTACHED, description="by hand"),
                disk(
                    "shop",
                    ATTACHED,
                    description=json.dumps(
                        {f"{facts.CLAIM}namespace": "shop", f"{facts.CLAIM}name": "data-0"}
                    ),
                ),
            ],
            (Disk("unknown", "us-central1-a", 20), Disk("shop", "us-central1-a", 20, claim="shop/data-0")),
        ),
    ],
)
def test_query_output_is_parsed(name: str, answer: Any, expected: Any) -> None:
    assert read(name, answer, SETTINGS) == expected


def test_every_query_has_a_field() -> None:
    assert {"wanted", *COMMANDS["queries"]} == set(Facts.__dataclass_fields__)
