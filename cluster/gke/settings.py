"""What one GKE cluster is told: a Settings object that exists is a valid one."""

import re
from dataclasses import dataclass
from pathlib import Path

from cluster.settings import Settings

LABEL = "made-by-kube-flask"
"""The label of everything that `up` makes; its value is the cluster's name. Nothing without it is ever removed."""
DISK_LABEL = "kube-flask-database"
"""The label of the database's disks, for GKE copies the cluster's own to every disk that its nodes attach."""
LEAST_NODES = 3
"""One per PostgreSQL member: two of them never share a node."""
LEAST_ZONES = 2
PROJECT = re.compile(r"[a-z][-a-z0-9]{4,28}[a-z0-9]")
REGION = re.compile(r"[a-z]+-[a-z]+[0-9]+")
ZONE = re.compile(r"([a-z]+-[a-z]+[0-9]+)-[a-z]")
"""Not `us-central1-ai1a`: such a zone is for machine learning, and goes down with the one that it belongs to."""
NAME = re.compile(r"[a-z]([-a-z0-9]{0,22}[a-z0-9])?")
MACHINE = re.compile(r"[a-z][a-z0-9]*-[a-z]+-([2-9]|[1-9][0-9]+)")
"""A predefined type with the two cores that a node of the preset `gke` needs (synth/settings/presets.py)."""
NO_DISKS = re.compile(r"[a-z]4[a-z]*-")
"""Families that take Hyperdisk only, and no persistent disk."""


@dataclass(frozen=True, kw_only=True)
class GkeSettings(Settings):
    """The knobs of a bring-up on GKE; `cache` is a folder of this one cluster."""

    project: str
    region: str = "us-central1"
    zones: tuple[str, ...] = ()
    """Where the nodes are; empty = the first two zones of the region that are up."""
    machine_type: str = "e2-standard-2"
    """Four of these and the two that an upgrade adds are 12 CPUs: all that a new project may have."""
    nodes_per_zone: int = 2
    channel: str = "regular"
    private_nodes: bool = False
    """Nodes without public addresses; images come from Artifact Registry, so they need none."""
    own_kubectl: Path | None = None
    """A kubectl of the cluster's age; None = the one of the lock file."""
    disk_gb: int = 30
    """Boot disk of a node. Balanced disks count as SSD, of which a new project may have 250 GB in a region."""
    ready_timeout_s: int = 900
    """Disks are made and attached, and pgpool's rollout alone takes 35 s a pod."""
    balancer_timeout_s: int = 600

    def __post_init__(self) -> None:
        """Raise ValueError with one sentence: the first option that is wrong, and what would be right."""
        zones = len(self.zones) or LEAST_ZONES
        least = -(-LEAST_NODES // zones)
        elsewhere = [z for z in self.zones if not (found := ZONE.fullmatch(z)) or found[1] != self.region]
        rules = {
            f"--project is {self.project!r}; write the project's id: 6 to 30 of a-z, 0-9 and '-',"
            " such as my-shop-1234": PROJECT.fullmatch(self.project),
            f"--region is {self.region!r}, which is a zone; write its region, {self.region[:-2]}": (
                not ZONE.fullmatch(self.region)
            ),
            f"--region is {self.region!r}; write a region such as us-central1": REGION.fullmatch(self.region),
            f"--name is {self.name!r}; write at most 24 of a-z, 0-9 and '-', beginning with a letter": (
                NAME.fullmatch(self.name)
            ),
            f"--zones has {', '.join(map(repr, elsewhere))}; write zones of {self.region} such as {self.region}-a": (
                not elsewhere
            ),
            f"--zones has {len(set(self.zones))}; give at least {LEAST_ZONES}, so that one can be lost": (
                not self.zones or len(set(self.zones)) >= LEAST_ZONES
            ),
            "--zones has one zone twice; give each once": len(set(self.zones)) == len(self.zones),
            f"--machine-type is {self.machine_type!r}; write a predefined one of at least 2 cores, such as"
            " e2-standard-2": MACHINE.fullmatch(self.machine_type),
            f"--machine-type is {self.machine_type!r}, which takes no persistent disk; write one such as"
            " e2-standard-2": not NO_DISKS.match(self.machine_type),
            f"--nodes-per-zone is {self.nodes_per_zone}; with {zones} zones write {least} to 100, at least"
            f" {LEAST_NODES} nodes in all": least <= self.nodes_per_zone <= 100,
            f"--kubectl is {str(self.own_kubectl)!r}; give the path of a kubectl": (
                self.own_kubectl is None or self.own_kubectl.is_file()
            ),
        }
        for sentence, holds in rules.items():
            if not holds:
                raise ValueError(sentence)

    @property
    def context(self) -> str:
        """The kubectl context that `gcloud container clusters get-credentials` makes."""
        return f"gke_{self.project}_{self.region}_{self.name}"

    @property
    def kubectl(self) -> tuple[str, ...]:
        """The kubectl, aimed at this cluster and at no other."""
        binary = self.own_kubectl or self.root / ".venv" / "bin" / "kubectl"
        return (str(binary), f"--kubeconfig={self.kubeconfig}", f"--context={self.context}")

    @property
    def registry_host(self) -> str:
        """The host that docker pushes to."""
        return f"{self.region}-docker.pkg.dev"

    @property
    def registry(self) -> str:
        """Prefix of our images; the repository has the cluster's name."""
        return f"{self.registry_host}/{self.project}/{self.name}"

    @property
    def node_account(self) -> str:
        """The service account of the nodes, which may log, be measured and pull our images."""
        return f"{self.name}-nodes@{self.project}.iam.gserviceaccount.com"

    @property
    def mark(self) -> str:
        """The label with its value, as gcloud takes it."""
        return f"{LABEL}={self.name}"

    @property
    def disk_mark(self) -> str:
        """The same of the database's disks."""
        return f"{DISK_LABEL}={self.name}"

    @property
    def place(self) -> str:
        """The cluster as a person names it."""
        return f"cluster {self.name} in {self.region} of project {self.project}"

    def again(self, command: str) -> str:
        """Return our own command about this cluster."""
        name = "" if self.name == Settings.name else f" --name {self.name}"
        return f"kube-flask {command} --on gke --project {self.project} --region {self.region}{name}"
