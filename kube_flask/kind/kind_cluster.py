"""Creates the kind cluster. A healthy one is reused, and a broken one is recreated."""

import json
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import yaml

from kube_flask.base import docker, tools, versions
from kube_flask.base.content import Stamp
from kube_flask.base.settings import PRESETS, Settings, for_preset
from kube_flask.base.shell import Shell, StepFailed
from kube_flask.kind import cgroup, dns_cache, health, inotify, restart
from kube_flask.kind.health import Verdict
from kube_flask.offline import gobuild, nodeimage, parallel, releases
from kube_flask.offline.sources import Source

READY_TIMEOUT_S = 180
TEST_PORTS = range(30432, 30492)
"""The NodePorts of the chaos suite and the end-to-end tests. They are published at 127.0.0.1 for hosts that cannot
reach the nodes' addresses, as with Docker Desktop.
"""

# This patch spreads the CoreDNS replicas over the nodes. kubeadm schedules both while the control plane is the only
# node.
SPREAD_DNS = {
    "spec": {
        "template": {
            "spec": {
                "topologySpreadConstraints": [
                    {
                        "maxSkew": 1,
                        "topologyKey": "kubernetes.io/hostname",
                        "whenUnsatisfiable": "DoNotSchedule",
                        "labelSelector": {"matchLabels": {"k8s-app": "kube-dns"}},
                        "matchLabelKeys": ["pod-template-hash"],
                    }
                ]
            }
        }
    }
}


def binary(shell: Shell, settings: Settings) -> Path:
    """Return the path of kind: the one on PATH if it is new enough, else one built from source.

    Raises:
        StepFailed: the build failed.

    """
    return tools.kind_on_path(shell) or gobuild.ensure(shell, settings, gobuild.KIND)


def addresses_file(settings: Settings) -> Stamp:
    """Return the file that marks a finished creation. It holds the nodes' addresses as JSON."""
    return Stamp(settings.state / "cluster.json")


def known_addresses(settings: Settings) -> dict[str, str]:
    """Return the nodes' addresses at creation, or an empty dict if no creation finished."""
    path = addresses_file(settings).path
    return dict(json.loads(path.read_text())) if path.exists() else {}


def conflicting_cluster(running: Iterable[str], settings: Settings) -> Settings | None:
    """Return the settings of another preset's running cluster, which would compete for the host port and the CPU."""
    plain = Settings(root=settings.root, cache=settings.cache)
    ours = {other.name: other for other in (for_preset(plain, preset) for preset in PRESETS)}
    return next((ours[name] for name in running if name in ours and name != settings.name), None)


def ensure_image(
    shell: Shell, settings: Settings, source: Source, meanwhile: Mapping[str, parallel.Job] | None = None
) -> str:
    """Pull or build the node image, unless an existing cluster is healthy or can be restarted.

    The jobs in `meanwhile` run only if the image is built, and at the same time.

    Raises:
        StepFailed: the pull or the build failed, or another preset's cluster is running.

    """
    known = known_addresses(settings)
    facts = health.observe(shell, settings, known)
    if health.judge(frozenset(settings.nodes), facts)[0] is Verdict.HEALTHY:
        return "not needed, the existing cluster is healthy"
    label = "io.x-k8s.kind.cluster"
    listed = ["docker", "ps", "--filter", f"label={label}", "--format", f'{{{{.Label "{label}"}}}}']
    if other := conflicting_cluster(shell.require_output(listed).split(), settings):
        raise StepFailed(
            f"cluster {other.name} is running and uses port {other.host_port}; only one can run at a time",
            f"{other.words('down')} (deletes its data), then run this again",
        )
    # Check before a restart too, because a reboot resets the limits.
    inotify.ensure(shell)
    restart.ensure(shell, settings, known)
    verdict, reason = health.settle(shell, settings, known, restart.SETTLE_TIMEOUT_S)
    if verdict is Verdict.HEALTHY:
        return "not needed, the existing cluster is running again"
    shell.note(f"a cluster has to be created: {reason}")
    return nodeimage.ensure(shell, settings, source, meanwhile)


def ensure(shell: Shell, settings: Settings, source: Source) -> str:
    """Create the cluster unless a healthy one exists. A broken one is deleted first.

    Raises:
        StepFailed: the cluster could not be created.

    """
    outcome = _ensure(shell, settings, source)
    dns_cache.ensure(shell, settings, READY_TIMEOUT_S)
    for file in cgroup.raise_weights():
        shell.note(f"raised {file}: the nodes get priority over other processes when CPU is scarce")
    return outcome


def _ensure(shell: Shell, settings: Settings, source: Source) -> str:
    kind = binary(shell, settings)
    verdict, reason = health.settle(shell, settings, known_addresses(settings))
    if verdict is Verdict.HEALTHY:
        current_image = shell.try_output(
            ["docker", "inspect", "--format", "{{.Config.Image}}", settings.nodes[0]]
        )
        difference = image_difference(current_image or "", nodeimage.references(shell, settings, source))
        advice = f"; {difference}, run {settings.words('down')} first to replace it" if difference else ""
        return f"reused, {reason}{advice}"
    addresses_file(settings).clear()
    if verdict is Verdict.BROKEN:
        shell.say(f"removing the old cluster, because {reason}")
        delete(shell, settings, kind)
    # The node image step has built nothing if the cluster was still healthy then.
    if not docker.image_id(shell, nodeimage.name(shell, settings, source)):
        nodeimage.ensure(shell, settings, source)
    _create(shell, settings, nodeimage.name(shell, settings, source), kind)
    return f"created, because {reason}" if verdict is Verdict.BROKEN else "created"


def image_difference(current: str, wanted: Sequence[str]) -> str:
    """Return how a cluster's node image differs from those that a new cluster may use; empty if it is one of them."""
    if current in wanted:
        return ""
    running, *available = (versions.version_tuple(image)[:2] for image in (current, *wanted))
    if not running or running in available:
        return "its node image is outdated"
    old, new = (".".join(map(str, version)) for version in (running, available[0]))
    return f"it runs Kubernetes {old} and not {new}"


def delete(shell: Shell, settings: Settings, kind: Path) -> None:
    """Delete the cluster and its volumes, even if it was only partly created.

    Raises:
        StepFailed: Docker could not remove a container.

    """
    addresses_file(settings).clear()
    shell.run([kind, "delete", "cluster", "--name", settings.name, "--kubeconfig", settings.kubeconfig])


def _create(shell: Shell, settings: Settings, image: str, kind: Path) -> None:
    running = docker.engine(shell)
    host = Host(
        cgroup_v1=running is not None and running.cgroup == "1",
        lacks_sys_resource=running is not None and running.runtime == docker.RUNTIME,
        release=releases.of_image(image),
    )
    config = settings.state / "kind.yaml"
    config.parent.mkdir(parents=True, exist_ok=True)
    config.write_text(render_config(settings, host))
    files: list[str | Path] = ["--config", config, "--kubeconfig", settings.kubeconfig]
    shell.say(f"kind create cluster, {len(settings.nodes)} nodes of {image.partition('@')[0]}")
    # --retain keeps the containers after a failure, so that their logs can be read. The next run removes them.
    shell.run(
        [kind, "create", "cluster", "--name", settings.name, "--image", image, *files, "--retain"],
        advice=f"docker logs {settings.nodes[0]}; or run this again to start over",
    )
    kubectl, timeout = shell.kubectl(settings.kubectl), f"--timeout={READY_TIMEOUT_S}s"
    shell.run(kubectl.command("wait", "--for=condition=Ready", "nodes", "--all", timeout))
    proxy = ["--namespace=kube-system", "daemonset/kube-proxy"]
    dns = ["--namespace=kube-system", "deployment/coredns"]
    if settings.workers:
        shell.say("spreading CoreDNS over the nodes")
        shell.run(kubectl.command("patch", *dns, "--patch", json.dumps(SPREAD_DNS)))
        # Without a CPU request, kube-proxy's rules lag by over 10 s on busy cores. A single node has none to spare.
        shell.run(kubectl.command("set", "resources", *proxy, "--requests=cpu=50m"))
    for workload in (proxy, dns):
        shell.run(kubectl.command("rollout", "status", *workload, timeout))
    addresses = {name: address for name, (_, address) in health.containers(shell, settings).items()}
    addresses_file(settings).write(json.dumps(addresses))


@dataclass(frozen=True)
class Host:
    """The properties of the host that the nodes' configuration depends on."""

    cgroup_v1: bool
    lacks_sys_resource: bool
    release: releases.Release | None
    """The release of a locally built node image. kubeadm must be given the tags of etcd and CoreDNS inside it."""


def kubelet_patch(host: Host) -> dict[str, Any]:
    """Return the kubelet configuration that this host requires; empty on most hosts."""
    patch: dict[str, Any] = {}
    if host.cgroup_v1:
        patch |= {"cgroupDriver": "cgroupfs", "failCgroupV1": False}
    if host.lacks_sys_resource:
        # Without CAP_SYS_RESOURCE, the kubelet cannot lower oom_score_adj. It tolerates that failure only with this
        # feature gate.
        patch["featureGates"] = {"KubeletInUserNamespace": True}
    return patch


def containerd_patch(host: Host) -> str:
    """Return the containerd configuration that this host requires, as TOML; empty on most hosts."""
    lines = []
    cri = '[plugins."io.containerd.grpc.v1.cri"'
    if host.lacks_sys_resource:
        lines += [f"{cri}]", "  restrict_oom_score_adj = true"]
    if host.cgroup_v1:
        lines += [f"{cri}.containerd.runtimes.runc.options]", "  SystemdCgroup = false"]
    return "\n".join(lines)


def render_config(settings: Settings, host: Host) -> str:
    """Return the cluster's kind configuration file."""
    patches = []
    if kubelet := kubelet_patch(host):
        patches.append({"kind": "KubeletConfiguration"} | kubelet)
    if host.release:
        etcd, dns = {"local": {"imageTag": host.release.etcd_tag}}, {"imageTag": versions.COREDNS_TAG}
        patches.append({"kind": "ClusterConfiguration", "etcd": etcd, "dns": dns})
    published = {settings.node_port: settings.host_port} | {port: port for port in TEST_PORTS}
    mappings = [
        {"containerPort": inside, "hostPort": outside, "listenAddress": "127.0.0.1"}
        for inside, outside in published.items()
    ]
    document: dict[str, Any] = {
        "kind": "Cluster",
        "apiVersion": "kind.x-k8s.io/v1alpha4",
        "name": settings.name,
        "networking": {
            "kubeProxyMode": "nftables",
            "podSubnet": settings.pod_subnet,
            "serviceSubnet": settings.service_subnet,
        },
        "nodes": [
            {"role": "control-plane", "extraPortMappings": mappings},
            *({"role": "worker"} for _ in range(settings.workers)),
        ],
    }
    if patches:
        document["kubeadmConfigPatches"] = [yaml.safe_dump(p) for p in patches]
    if containerd := containerd_patch(host):
        document["containerdConfigPatches"] = [containerd]
    return yaml.safe_dump(document, sort_keys=False)
