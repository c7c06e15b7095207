"""Settings of one GKE cluster, validated on construction."""

import re
from dataclasses import dataclass
from pathlib import Path

from kube_flask.base import paths
from kube_flask.base.settings import Settings

LABEL = "made-by-kube-flask"
"""The label on everything that `up` creates; its value is the cluster's name. `down` deletes nothing without it."""
DISK_LABEL = "kube-flask-database"
"""The label on the database disks. LABEL is not enough, because GKE copies it to every disk that a node attaches."""
MIN_NODES = 3
"""One node per PostgreSQL instance, because two instances never share a node."""
MIN_ZONES, DEFAULT_ZONES = 2, 3
"""With three zones, each has one instance, so any one can fail."""
PROJECT = re.compile(r"[a-z][-a-z0-9]{4,28}[a-z0-9]")
REGION = re.compile(r"[a-z]+-[a-z]+[0-9]+")
ZONE = re.compile(r"([a-z]+-[a-z]+[0-9]+)-[a-z]")
"""Matches a zone name, but not AI zones such as `us-central1-ai1a`, which fail together with their parent zone."""
NAME = re.compile(r"[a-z]([-a-z0-9]{0,22}[a-z0-9])?")
MACHINE = re.compile(r"[a-z][a-z0-9]*-[a-z]+-([2-9]|[1-9][0-9]+)")
"""A predefined machine type with at least the two cores that the preset `gke` needs per node."""
NO_DISKS = re.compile(r"[a-z]4[a-z]*-")
"""Machine families that support only Hyperdisk, not persistent disks."""


@dataclass(frozen=True, kw_only=True)
class GkeSettings(Settings):
    """Settings for GKE. Each cluster has its own `cache` directory."""

    project: str
    region: str = "us-central1"
    zones: tuple[str, ...] = ()
    """The nodes' zones. If empty, the region's first three available zones are used."""
    machine_type: str = "e2-standard-2"
    """With this type, six nodes use 12 CPUs, a new project's whole quota."""
    nodes_per_zone: int = 2
    """A drained instance must stay in the zone of its disk, and chaos experiments need a node without an instance."""
    channel: str = "regular"
    private_nodes: bool = False
    """Create nodes without public IP addresses. They need none, because the images come from Artifact Registry."""
    own_kubectl: Path | None = None
    """A kubectl that matches the cluster's version. If None, the project's pinned kubectl is used."""
    disk_gb: int = 20
    """Boot disk size. Balanced disks count towards the SSD quota, which is 250 GB per region in a new project."""
    ready_timeout_s: int = 900
    """Long enough to create and attach the disks, and to roll out pgpool at 35 s per pod."""

    def __post_init__(self) -> None:
        """Raise ValueError for the first invalid option, with a hint at a valid value."""
        zones = len(self.zones) or DEFAULT_ZONES
        least = -(-MIN_NODES // zones)
        elsewhere = [z for z in self.zones if not (found := ZONE.fullmatch(z)) or found[1] != self.region]
        rules = {
            f"--project is {self.project!r}; use the project ID: 6 to 30 characters from a-z, 0-9 and '-',"
            " such as my-shop-1234": PROJECT.fullmatch(self.project),
            f"--region is {self.region!r}, which is a zone; use its region, {self.region[:-2]}": (
                not ZONE.fullmatch(self.region)
            ),
            f"--region is {self.region!r}; use a region such as us-central1": REGION.fullmatch(self.region),
            f"--name is {self.name!r}; use at most 24 characters from a-z, 0-9 and '-', starting with a letter": (
                NAME.fullmatch(self.name)
            ),
            f"--zones has {', '.join(map(repr, elsewhere))}; use zones of {self.region} such as {self.region}-a": (
                not elsewhere
            ),
            f"--zones has {len(set(self.zones))}; give at least {MIN_ZONES}, so that one zone can fail": (
                not self.zones or len(set(self.zones)) >= MIN_ZONES
            ),
            "--zones has one zone twice; give each once": len(set(self.zones)) == len(self.zones),
            f"--machine-type is {self.machine_type!r}; use a predefined type with at least 2 cores, such as"
            " e2-standard-2": MACHINE.fullmatch(self.machine_type),
            f"--machine-type is {self.machine_type!r}, which does not support persistent disks; use a type such as"
            " e2-standard-2": not NO_DISKS.match(self.machine_type),
            f"--nodes-per-zone is {self.nodes_per_zone}; with {zones} zones use {least} to 100, for at least"
            f" {MIN_NODES} nodes in total": least <= self.nodes_per_zone <= 100,
            f"--kubectl is {str(self.own_kubectl)!r}; give the path of a kubectl binary": (
                self.own_kubectl is None or self.own_kubectl.is_file()
            ),
        }
        for message, holds in rules.items():
            if not holds:
                raise ValueError(message)

    @property
    def node_architecture(self) -> str:
        """The nodes' processor architecture. T2A is the only Arm family with persistent disks."""
        return "arm64" if self.machine_type.startswith("t2a-") else "amd64"

    @property
    def context(self) -> str:
        """The kubectl context that `gcloud container clusters get-credentials` creates."""
        return f"gke_{self.project}_{self.region}_{self.name}"

    @property
    def kubectl(self) -> tuple[str, ...]:
        """The command prefix for kubectl, with this cluster's kubeconfig and context."""
        binary = self.own_kubectl or paths.kubectl()
        return (str(binary), f"--kubeconfig={self.kubeconfig}", f"--context={self.context}")

    @property
    def registry_host(self) -> str:
        """The Artifact Registry host that Docker pushes to."""
        return f"{self.region}-docker.pkg.dev"

    @property
    def registry(self) -> str:
        """The prefix of the image names. The repository is named after the cluster."""
        return f"{self.registry_host}/{self.project}/{self.name}"

    @property
    def node_account(self) -> str:
        """The nodes' service account, which may write logs and metrics and pull the images."""
        return f"{self.name}-nodes@{self.project}.iam.gserviceaccount.com"

    @property
    def mark(self) -> str:
        """The cluster's label in gcloud's KEY=VALUE form."""
        return f"{LABEL}={self.name}"

    @property
    def disk_mark(self) -> str:
        """The database disks' label in gcloud's KEY=VALUE form."""
        return f"{DISK_LABEL}={self.name}"

    @property
    def description(self) -> str:
        """A description of the cluster for messages."""
        return f"cluster {self.name} in {self.region} of project {self.project}"

    def command_line(self, command: str) -> str:
        """Return the `kube-flask` command line that runs `command` on this cluster."""
        name = "" if self.name == Settings.name else f" --name {self.name}"
        return f"kube-flask {command} --on gke --project {self.project} --region {self.region}{name}"
