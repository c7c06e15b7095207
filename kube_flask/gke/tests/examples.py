"""Settings and facts shared by the GKE tests."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from kube_flask.gke.facts import Cluster, Disk, Facts
from kube_flask.gke.plan import APIS, NODE_ROLE, READER
from kube_flask.gke.settings import GkeSettings

ROOT = Path(__file__).resolve().parents[3]
ZONES = ("us-central1-a", "us-central1-b", "us-central1-c", "us-central1-f")


def made(**given: Any) -> GkeSettings:
    """Return the settings of the test project, with the given overrides."""
    defaults = {"root": Path("/repository"), "cache": Path("/cache"), "project": "my-shop-1234"}
    return GkeSettings(**defaults | given)


SETTINGS = made()
RUNNING = Cluster("RUNNING", ours=True)
DISKS = (Disk("pvc-0", ZONES[0], 20, "pvc-0"), Disk("pvc-1", ZONES[1], 20, "pvc-1", retained=True))
IMAGES = {"todo": f"{SETTINGS.registry}/todo:1", "postgres": f"{SETTINGS.registry}/postgres:2"}
NOTHING = Facts(IMAGES, project_state="ACTIVE")
ALL = Facts(
    IMAGES,
    project_state="ACTIVE",
    services=frozenset(f"{api}.googleapis.com" for api in APIS),
    zones=ZONES,
    quota={"CPUS": 24.0, "SSD_TOTAL_GB": 250.0, "IN_USE_ADDRESSES": 8.0},
    cpus={"CPUS_ALL_REGIONS": 12.0, "IN_USE_ADDRESSES": 0.0},
    repository=True,
    node_account=True,
    roles=frozenset({NODE_ROLE}),
    readers=frozenset({READER}),
    cluster=RUNNING,
    images=frozenset(IMAGES.values()),
    volumes=DISKS,
    disks=DISKS,
)
"""The state after a successful `up`."""
