"""What is still to be made or removed, by the names in commands.yaml, and when not to go on. Pure."""

import math
from collections.abc import Iterator, Mapping, Sequence

from cluster import docker
from cluster.gke.facts import Cluster, Disk, Facts
from cluster.gke.settings import LABEL, LEAST_ZONES, GkeSettings
from cluster.images import publish
from cluster.shell import StepFailed

Things = Mapping[str, Sequence[object]]
"""By name; none of a name is nothing to do."""
APIS = ("artifactregistry", "compute", "container", "iam")
NODE_ROLE = "roles/container.defaultNodeServiceAccount"
READER = "roles/artifactregistry.reader"
REACHABLE = frozenset({"RUNNING", "RECONCILING", "DEGRADED"})
"""States of a cluster whose API answers as a rule."""
EVERYWHERE = "CPUS_ALL_REGIONS"
VOLUMES_GB = 60
"""The release's three disks (synth/settings/presets.py)."""
MORE = "ask for more under IAM & Admin > Quotas in the console"


def to_make(s: GkeSettings, f: Facts) -> Things:
    """Return what `up` still has to make."""
    apis = [name for api in APIS if (name := f"{api}.googleapis.com") not in f.services]
    # An upgrade of a cluster that answers is nothing to wait for.
    answers = f.cluster is not None and f.cluster.status in REACHABLE
    # The last operation of a cluster, its deletion, may outlive it in the list by a moment.
    gone = f.cluster is None or f.cluster.status == "STOPPING"
    private = s.private_nodes or "IN_USE_ADDRESSES" in short(s, f, upgrade=True, private=False)
    cluster = {
        "zones": ",".join(chosen_zones(s, f)),
        "private": "--enable-private-nodes" if private else "",
    }
    return {
        "always": [None],
        "apis": [" ".join(apis)] if apis else [],
        "repository": [] if f.repository else [None],
        "account": [] if f.node_account else [None],
        "role": [] if NODE_ROLE in f.roles else [NODE_ROLE],
        "reader": [] if READER in f.readers else [READER],
        "operation": [f.operation] if f.operation and not answers else [],
        "cluster": [cluster] if gone else [],
        "images": [{"platform": platform(s)}] if {*f.wanted.values()} - f.images else [],
        "manifests": [publish.to_set(dict(sorted(f.wanted.items())), (), s.registry)],
        "unlabelled": unlabelled(f),
    }


def to_remove(s: GkeSettings, f: Facts, doomed: Sequence[Disk] = ()) -> Things:
    """Return what `down` still has to remove; the disks in `doomed` go, too."""
    ours = f.cluster is not None and f.cluster.ours
    going = f.cluster is not None and f.cluster.status == "STOPPING"
    return {
        "always": [None],
        "unlabelled": unlabelled(f),
        "unretained": [disk for disk in f.volumes if not disk.retained],
        "operation": [f.operation] if ours and f.operation else [],
        "cluster": [None] if ours and not going else [],
        "doomed": doomed,
        "role": [NODE_ROLE] if f.node_account and NODE_ROLE in f.roles else [],
        "account": [None] if f.node_account else [],
        "repository": [None] if f.repository else [],
    }


def unlabelled(f: Facts) -> list[Disk]:
    """Return the database's disks without its label, by which `down` finds them when the cluster is gone."""
    known = {disk.name for disk in f.disks}
    return [disk for disk in f.volumes if disk.name not in known]


def platform(s: GkeSettings, machine: str = "", told: str | None = None) -> str:
    """Return what lets docker build for the nodes (T2A is Arm); empty where it does already.

    machine, told: as docker.architecture takes them.
    """
    nodes = "arm64" if s.machine_type.startswith("t2a-") else "amd64"
    try:
        native = docker.architecture(machine, told) == nodes
    except StepFailed:
        native = False
    return "" if native else f"env {docker.PLATFORM}=linux/{nodes}"


def standing(f: Facts) -> bool:
    """Tell whether there is a cluster of ours whose API can be asked."""
    return bool(f.cluster and f.cluster.ours and f.cluster.status in REACHABLE)


# -- when not to go on -----------------------------------------------------------------------------


def chosen_zones(s: GkeSettings, f: Facts) -> tuple[str, ...]:
    """Return where the nodes will be; when no zone could be asked for, how they are named as a rule."""
    return s.zones or (f.zones or tuple(f"{s.region}-{letter}" for letter in "abc"))[:LEAST_ZONES]


def short(s: GkeSettings, f: Facts, *, upgrade: bool, private: bool) -> str:
    """Return which quotas do not hold the nodes, also with those that an upgrade adds: one in each zone."""
    nodes = len(chosen_zones(s, f)) * (s.nodes_per_zone + upgrade)
    family, _, cores = s.machine_type.split("-")
    needed = {
        "CPUS" if family in ("e2", "n1") else f"{family.upper()}_CPUS": nodes * int(cores),
        EVERYWHERE: nodes * int(cores),
        "SSD_TOTAL_GB": nodes * s.disk_gb + VOLUMES_GB,
        "IN_USE_ADDRESSES": 1 if private else nodes + 1,
    }
    # The project's other quotas are called as the region's are.
    left = {**f.quota, EVERYWHERE: f.cpus.get(EVERYWHERE, math.inf)}
    lacking = (name for name, need in needed.items() if left.get(name, need) < need)
    return ", ".join(f"{name}: {needed[name]} needed, {left[name]:g} left" for name in lacking)


def refusals(s: GkeSettings, f: Facts) -> Iterator[tuple[str, object, str, str]]:
    """Return when not to go on: the step, whether it is so, why, and what to do; what lacks that is a warning."""
    yield "login", not f.account, "gcloud has no account: nobody is logged in", "gcloud auth login"
    why = f"project {s.project} is {f.project_state or 'without a state'}, not ACTIVE"
    yield "project", f.project_state != "ACTIVE", why, "gcloud projects list"

    absent = [zone for zone in s.zones if zone not in f.zones]
    named = f"{', '.join(absent)} of --zones is not up" if absent else "fewer than two zones are up"
    why = f"{s.region}: {named}; up are: {', '.join(f.zones) or 'none'}"
    yield "zones", absent or len(f.zones) < LEAST_ZONES, why, "choose others with --zones or --region"

    nodes = f"{len(chosen_zones(s, f)) * s.nodes_per_zone} nodes of {s.machine_type}"
    # A cluster that stands is counted already.
    lacking = f.cluster is None and short(s, f, upgrade=False, private=True)
    why = f"the quota does not hold {nodes} ({lacking})"
    yield "zones", lacking, why, f"{MORE}, or choose another --region, or fewer or smaller machines"
    lacking = f.cluster is None and short(s, f, upgrade=True, private=True)
    yield "zones", lacking, f"the quota holds no upgrade of {nodes} ({lacking}): {MORE}", ""

    foreign = f"is there and was not made by `up` (no {LABEL}): it is left alone"
    yield "registry", f.repository is False, f"the repository {s.name} {foreign}", "choose another --name"
    why = f"the service account {s.node_account} {foreign}"
    yield "account", f.node_account is False, why, "choose another --name"

    cluster = f.cluster or Cluster("", ours=True)
    why = f"{s.place} does not carry the label {s.mark}: `up` has not made it, and nothing is done to it"
    for step in ("whose", "cluster"):
        yield step, not cluster.ours, why, "choose another --name, --region or --project"
    why = f"{s.place} is half made and stays so: {cluster.message or 'GKE gives no reason'}"
    yield "cluster", cluster.status == "ERROR", why, s.again("down")


def check(step: str, s: GkeSettings, f: Facts) -> str:
    """Stop where going on would be wrong, else return a warning or nothing. Raises StepFailed."""
    for name, wrong, why, advice in refusals(s, f):
        if name == step and wrong:
            if advice:
                raise StepFailed(why, advice)
            return why
    return ""


def guard(step: str, s: GkeSettings, f: Facts) -> str:
    """Refuse a cluster without our label, whatever the step: before it is broken or removed. Raises StepFailed."""
    return check("whose", s, f)
