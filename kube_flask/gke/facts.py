"""The current state of the Google Cloud project and the cluster, parsed from gcloud's and kubectl's JSON output.

"Our label" is the label that `kube-flask up` puts on every resource that it creates.
"""

import json
import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from kube_flask.gke.settings import DISK_LABEL, LABEL, ZONE, GkeSettings

DRIVER = "pd.csi.storage.gke.io"
"""The CSI driver of persistent disks; its volume handles are projects/P/zones/Z/disks/NAME."""
CLAIM = "kubernetes.io/created-for/pvc/"
"""The CSI driver names a disk's claim in the disk's JSON description, under keys with this prefix."""
BOOT = "goog-gke-node"
"""GKE's label on boot disks. The node pool label cannot identify them, because data volumes have it too."""


@dataclass(frozen=True)
class Cluster:
    """A GKE cluster from `clusters list`.

    `ours` is true if the cluster has the label that `up` sets. `about` describes its nodes and version.
    """

    status: str
    ours: bool
    message: str = ""
    about: str = ""


@dataclass(frozen=True)
class Disk:
    """A persistent disk behind a volume."""

    name: str
    zone: str
    size_gb: int = 0
    volume: str = ""
    """The PersistentVolume's name, while the cluster exists."""
    retained: bool = False
    """Whether the reclaim policy is Retain."""
    claim: str = ""
    """NAMESPACE/NAME of the claim that the disk was created for, if its description records it."""


@dataclass(frozen=True)
class Facts:
    """The cloud state from which `up` and `down` plan their commands.

    Until a field has been queried, it has the value that an empty project would give.
    """

    wanted: Mapping[str, str] = field(default_factory=dict)
    """The images that this checkout needs: target → reference with a content-hash tag."""
    project_state: str = ""
    services: frozenset[str] = frozenset()
    zones: tuple[str, ...] = ()
    """The region's zones whose status is UP."""
    quota: Mapping[str, float] = field(default_factory=dict)
    """The remaining amount of each regional quota. The field `cpus` holds the remaining project-wide quotas."""
    cpus: Mapping[str, float] = field(default_factory=dict)
    repository: bool | None = None
    """Whether the Artifact Registry repository named after the cluster has our label; None if it does not exist."""
    node_account: bool | None = None
    """Whether the nodes' service account has our label; None if it does not exist."""
    roles: frozenset[str] = frozenset()
    """The project-level IAM roles of the nodes' service account. `readers` holds its roles on the repository."""
    readers: frozenset[str] = frozenset()
    cluster: Cluster | None = None
    operation: str = ""
    """The name of an unfinished operation on the cluster."""
    images: frozenset[str] = frozenset()
    """The tagged image references in the repository."""
    volumes: tuple[Disk, ...] = ()
    """The disks behind the PersistentVolumes of our namespace, according to Kubernetes."""
    disks: tuple[Disk, ...] = ()
    """The disks with the database label, according to Compute Engine."""
    strays: tuple[Disk, ...] = ()
    """Disks with only the cluster's label: database disks from an older release, or another application's disks."""

    @property
    def all_disks(self) -> tuple[Disk, ...]:
        """The union of `volumes` and `disks`."""
        return tuple({disk.name: disk for disk in (*self.volumes, *self.disks)}.values())


def read(name: str, found: Any, s: GkeSettings) -> Any:
    """Parse the JSON result of the query `name` into the value of the Facts field with that name."""
    match name:
        case "project_state":
            return found.get("lifecycleState", "")
        case "services":
            return frozenset(item["config"]["name"] for item in found)
        case "zones":
            names = (ZONE.fullmatch(zone["name"]) for zone in found if zone.get("status") == "UP")
            return tuple(sorted(name[0] for name in names if name and name[1] == s.region))
        case "quota" | "cpus":
            return {q["metric"]: q["limit"] - q["usage"] for q in found.get("quotas", ())}
        case "repository":
            return next((_marked(item, s) for item in found if item["name"].endswith(f"/{s.name}")), None)
        case "node_account":
            # Service accounts have no labels, so ours is marked in its description.
            named = (item for item in found if item["email"] == s.node_account)
            return next((s.mark in item.get("description", "") for item in named), None)
        case "roles" | "readers":
            member = f"serviceAccount:{s.node_account}"
            return frozenset(one["role"] for one in found.get("bindings", ()) if member in one["members"])
        case "cluster":
            here = (item for item in found if (item["name"], item["location"]) == (s.name, s.region))
            return next((_cluster(item, s) for item in here), None)
        case "operation":
            # A node pool is part of its cluster: .../clusters/NAME/nodePools/POOL.
            target = re.compile(rf"/clusters/{s.name}(/|$)")
            begun = (item for item in found if item.get("status") != "DONE")
            return next((item["name"] for item in begun if target.search(item.get("targetLink", ""))), "")
        case "images":
            # Depending on the format, gcloud prints an image's tags as a comma-separated string or as a list.
            tags = ((item["package"], re.findall(r"[\w.-]+", str(item.get("tags") or ""))) for item in found)
            return frozenset(f"{package}:{tag}" for package, given in tags for tag in given)
        case "volumes":
            return tuple(disk for item in found["items"] if (disk := _volume(item, s)))
        case "disks":
            return _disks(found, s, DISK_LABEL)
        case "strays":
            ours = _disks(found, s, DISK_LABEL)
            return tuple(disk for disk in _disks(found, s, LABEL) if disk not in ours)
    raise ValueError(f"unknown query {name}")


def _cluster(item: Mapping[str, Any], s: GkeSettings) -> Cluster:
    nodes, machine = item.get("currentNodeCount", 0), item.get("nodeConfig", {}).get("machineType", "")
    zones, version = ", ".join(item.get("locations", ())), item.get("currentMasterVersion", "")
    ours, why = _marked(item, s, labels="resourceLabels"), item.get("statusMessage", "")
    return Cluster(item["status"], ours, why, f"{nodes} nodes {machine} in {zones}, {version}")


def _volume(item: Mapping[str, Any], s: GkeSettings) -> Disk | None:
    spec = item["spec"]
    csi, claim = spec.get("csi", {}), spec.get("claimRef", {})
    handle = csi.get("volumeHandle", "").split("/")
    if claim.get("namespace") != s.namespace or csi.get("driver") != DRIVER or handle[2:3] != ["zones"]:
        return None
    size = int(spec["capacity"]["storage"].removesuffix("Gi"))
    retained = spec.get("persistentVolumeReclaimPolicy") == "Retain"
    return Disk(handle[5], handle[3], size, item["metadata"]["name"], retained)


def _disks(found: Any, s: GkeSettings, label: str) -> tuple[Disk, ...]:
    return tuple(
        Disk(item["name"], zone, int(item.get("sizeGb", 0)), claim=_claim(item.get("description", "")))
        for item in found
        if (zone := item["zone"].rpartition("/")[2]).rpartition("-")[0] == s.region
        and _marked(item, s, label)
        and BOOT not in item["labels"]
    )


def _claim(description: str) -> str:
    try:
        fields = json.loads(description)
        return f"{fields[f'{CLAIM}namespace']}/{fields[f'{CLAIM}name']}"
    except ValueError, KeyError, TypeError:
        return ""


def _marked(item: Mapping[str, Any], s: GkeSettings, label: str = LABEL, labels: str = "labels") -> bool:
    return bool(item.get(labels, {}).get(label) == s.name)
