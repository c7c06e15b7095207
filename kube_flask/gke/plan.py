"""Pure functions that decide which resources to create or delete, and when to stop with an error.

"Our label" is the label that `kube-flask up` puts on every resource that it creates.
"""

import math
from collections.abc import Iterator, Mapping, Sequence

from kube_flask.base import docker
from kube_flask.base.shell import StepFailed
from kube_flask.gke.facts import Cluster, Disk, Facts
from kube_flask.gke.settings import DEFAULT_ZONES, LABEL, GkeSettings
from kube_flask.images import publish

Pending = Mapping[str, Sequence[object]]
"""Maps a command's key in create_and_delete_cluster.yaml to the items to run it for. No items skip the command."""
APIS = ("artifactregistry", "compute", "container", "iam")
NODE_ROLE = "roles/container.defaultNodeServiceAccount"
READER = "roles/artifactregistry.reader"
REACHABLE = frozenset({"RUNNING", "RECONCILING", "DEGRADED"})
"""The cluster states in which the API server normally responds."""
GLOBAL_CPUS = "CPUS_ALL_REGIONS"
VOLUMES_GB = 120
"""The disks of the preset `gke`: three for the instances, one for the backups, and one during a restore test."""
QUOTA_ADVICE = "request an increase under IAM & Admin > Quotas in the console"


def to_create(s: GkeSettings, f: Facts) -> Pending:
    """Return the resources that `up` still has to create."""
    apis = [name for api in APIS if (name := f"{api}.googleapis.com") not in f.services]
    # Do not wait for an operation, such as an upgrade, on a cluster that is reachable.
    reachable = f.cluster is not None and f.cluster.status in REACHABLE
    # A STOPPING cluster is being deleted. The delete operation may stay listed briefly after the cluster is gone.
    gone = f.cluster is None or f.cluster.status == "STOPPING"
    has_surge = not quota_shortfall(s, f, upgrade=True, private=True)
    private = s.private_nodes or "IN_USE_ADDRESSES" in quota_shortfall(s, f, upgrade=has_surge, private=False)
    cluster = {
        "zones": ",".join(chosen_zones(s, f)),
        "private": "--enable-private-nodes" if private else "",
        "surge": int(has_surge),
        "unavailable": int(not has_surge),
    }
    images = publish.as_set_options(dict(sorted(f.wanted.items())), (), s.registry)
    arm = " --set images.platform=linux/arm64" if s.node_architecture == "arm64" else ""
    return {
        "always": [None],
        "apis": [" ".join(apis)] if apis else [],
        "repository": [] if f.repository else [None],
        "account": [] if f.node_account else [None],
        "role": [] if NODE_ROLE in f.roles else [NODE_ROLE],
        "reader": [] if READER in f.readers else [READER],
        "operation": [f.operation] if f.operation and not reachable else [],
        "cluster": [cluster] if gone else [],
        "images": [{"platform": platform(s)}] if {*f.wanted.values()} - f.images else [],
        "manifests": [images + arm],
        "unlabelled": unlabelled(f),
    }


def to_remove(s: GkeSettings, f: Facts, disks_to_delete: Sequence[Disk] = ()) -> Pending:
    """Return the resources that `down` still has to delete, including the disks in `disks_to_delete`."""
    ours = f.cluster is not None and f.cluster.ours
    going = f.cluster is not None and f.cluster.status == "STOPPING"
    return {
        "always": [None],
        "unlabelled": unlabelled(f),
        "unretained": [disk for disk in f.volumes if not disk.retained],
        "operation": [f.operation] if ours and f.operation else [],
        "cluster": [None] if ours and not going else [],
        "disks_to_delete": disks_to_delete,
        "role": [NODE_ROLE] if f.node_account and NODE_ROLE in f.roles else [],
        "account": [None] if f.node_account else [],
        "repository": [None] if f.repository else [],
    }


def unlabelled(f: Facts) -> list[Disk]:
    """Return the database disks that lack the label by which `down` finds them after the cluster is gone."""
    known = {disk.name for disk in f.disks}
    return [disk for disk in f.volumes if disk.name not in known]


def platform(s: GkeSettings, machine: str = "", target_platform: str | None = None) -> str:
    """Return the command prefix that makes Docker build for the nodes' architecture, if one is needed.

    `machine` and `target_platform` are passed to `docker.architecture`.
    """
    nodes = s.node_architecture
    try:
        native = docker.architecture(machine, target_platform) == nodes
    except StepFailed:
        native = False
    # With a registry, `images` builds for amd64 unless the variable names another platform.
    return "" if native and nodes == "amd64" else f"env {docker.PLATFORM}=linux/{nodes}"


def is_reachable(f: Facts) -> bool:
    """Return whether the cluster exists, has our label, and has a reachable API server."""
    return bool(f.cluster and f.cluster.ours and f.cluster.status in REACHABLE)


# -- preflight checks ------------------------------------------------------------------------------


def chosen_zones(s: GkeSettings, f: Facts) -> tuple[str, ...]:
    """Return the nodes' zones. If the zones could not be queried, assume the usual names."""
    return s.zones or (f.zones or tuple(f"{s.region}-{letter}" for letter in "abc"))[:DEFAULT_ZONES]


def quota_shortfall(s: GkeSettings, f: Facts, *, upgrade: bool, private: bool) -> str:
    """Describe the quotas that are too low for the nodes. With `upgrade`, count one surge node per zone."""
    nodes = len(chosen_zones(s, f)) * (s.nodes_per_zone + upgrade)
    family, _, cores = s.machine_type.split("-")
    needed = {
        "CPUS" if family in ("e2", "n1") else f"{family.upper()}_CPUS": nodes * int(cores),
        GLOBAL_CPUS: nodes * int(cores),
        "SSD_TOTAL_GB": nodes * s.disk_gb + VOLUMES_GB,
        "IN_USE_ADDRESSES": 1 if private else nodes + 1,
    }
    # Of the project-wide quotas, take only the CPU quota: the others have the same names as the regional ones.
    left = {**f.quota, GLOBAL_CPUS: f.cpus.get(GLOBAL_CPUS, math.inf)}
    lacking = (name for name, need in needed.items() if left.get(name, need) < need)
    return ", ".join(f"{name}: {needed[name]} needed, {left[name]:g} left" for name in lacking)


def checks(s: GkeSettings, f: Facts) -> Iterator[tuple[str, object, str, str]]:
    """Yield the checks as (step, failed, message, advice). A check without advice is only a warning."""
    why = f"project {s.project} is {f.project_state or 'in an unknown state'}, not ACTIVE"
    yield "project", f.project_state != "ACTIVE", why, "gcloud projects list"

    absent = [zone for zone in s.zones if zone not in f.zones]
    named = (
        f"{', '.join(absent)} in --zones is not available"
        if absent
        else "fewer than three zones are available"
    )
    why = f"{s.region}: {named}; available: {', '.join(f.zones) or 'none'}"
    yield (
        "zones",
        absent or (not s.zones and len(f.zones) < DEFAULT_ZONES),
        why,
        "choose others with --zones or --region",
    )

    nodes = f"{len(chosen_zones(s, f)) * s.nodes_per_zone} nodes of {s.machine_type}"
    # An existing cluster already counts towards the quota usage.
    lacking = f.cluster is None and quota_shortfall(s, f, upgrade=False, private=True)
    why = f"the quota is too low for {nodes} ({lacking})"
    yield "zones", lacking, why, f"{QUOTA_ADVICE}, or choose another --region, or fewer or smaller machines"
    lacking = f.cluster is None and quota_shortfall(s, f, upgrade=True, private=True)
    yield "zones", lacking, f"upgrades will replace nodes without adding one first ({lacking})", ""

    foreign = f"exists but was not created by `up` (it lacks the label {LABEL}), so it is left unchanged"
    yield "registry", f.repository is False, f"the repository {s.name} {foreign}", "choose another --name"
    why = f"the service account {s.node_account} {foreign}"
    yield "account", f.node_account is False, why, "choose another --name"

    cluster = f.cluster or Cluster("", ours=True)
    why = (
        f"{s.description} does not carry the label {s.mark}, so `up` did not create it; it is left unchanged"
    )
    for step in ("ownership", "cluster"):
        yield step, not cluster.ours, why, "choose another --name, --region or --project"
    why = f"{s.description} is in the state ERROR and will not recover: {cluster.message or 'GKE gives no reason'}"
    yield "cluster", cluster.status == "ERROR", why, s.command_line("down")


def check(step: str, s: GkeSettings, f: Facts) -> str:
    """Run a step's preflight checks, and return a warning or "". Raises StepFailed if a check fails."""
    for name, wrong, why, advice in checks(s, f):
        if name == step and wrong:
            if advice:
                raise StepFailed(why, advice)
            return why
    return ""


def guard(step: str, s: GkeSettings, f: Facts) -> str:
    """Raise StepFailed if the cluster lacks our label. Runs before every step that deletes or injects faults."""
    return check("ownership", s, f)
