"""The kind cluster: reused while healthy, made again when broken."""

import json
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import yaml

from cluster import docker, tools, versions
from cluster.content import Stamp
from cluster.kind import cgroup, dns_cache, health, restart
from cluster.kind.health import Verdict
from cluster.offline import gobuild, nodeimage
from cluster.offline.sources import Source
from cluster.settings import PRESETS, Settings, for_preset
from cluster.shell import Shell, StepFailed

READY_TIMEOUT_S = 180

# kubeadm places both replicas while the control plane is the only node.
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
    """Return a kind: the one on PATH if it is new enough, else our own.

    Raises:
        StepFailed: it had to be built and could not be.

    """
    return tools.kind_on_path(shell) or gobuild.ensure(shell, settings, gobuild.KIND)


def memory(settings: Settings) -> Stamp:
    """Return the record of a creation that ended: the nodes' addresses, as JSON."""
    return Stamp(settings.state / "cluster.json")


def known_addresses(settings: Settings) -> dict[str, str]:
    """Return the addresses the nodes had after creation, empty when none ended."""
    path = memory(settings).path
    return dict(json.loads(path.read_text())) if path.exists() else {}


def in_the_way(standing: Iterable[str], settings: Settings) -> Settings | None:
    """Return our other cluster among the kind clusters that stand: it holds the same port and all of the machine."""
    plain = Settings(root=settings.root, cache=settings.cache)
    ours = {other.name: other for other in (for_preset(plain, preset) for preset in PRESETS)}
    return next((ours[name] for name in standing if name in ours and name != settings.name), None)


def ensure_image(shell: Shell, settings: Settings, source: Source) -> str:
    """Make the node image local if a cluster has to be created from it.

    Raises:
        StepFailed: it could not be pulled or built, or another cluster of ours stands.

    """
    known = known_addresses(settings)
    facts = health.look(shell, settings, known)
    if health.judge(frozenset(settings.nodes), facts)[0] is Verdict.HEALTHY:
        return "not needed, a healthy cluster stands"
    label = "io.x-k8s.kind.cluster"
    listed = ["docker", "ps", "--filter", f"label={label}", "--format", f'{{{{.Label "{label}"}}}}']
    if other := in_the_way(shell.need(listed).split(), settings):
        raise StepFailed(
            f"cluster {other.name} stands and holds port {other.host_port}; there is room for one of them",
            f"{other.words('down')} (its data goes), then this again",
        )
    restart.ensure(shell, settings, known)
    verdict, reason = health.settle(shell, settings, known, restart.PATIENCE_S)
    if verdict is Verdict.HEALTHY:
        return "not needed, the cluster runs again"
    shell.note(f"a cluster has to be created: {reason}")
    return nodeimage.ensure(shell, settings, source)


def ensure(shell: Shell, settings: Settings, source: Source) -> str:
    """Make the cluster healthy, creating it where there is none or a broken one.

    Raises:
        StepFailed: it could not be created.

    """
    outcome = _ensure(shell, settings, source)
    dns_cache.ensure(shell, settings, READY_TIMEOUT_S)
    for file in cgroup.raise_weights():
        shell.note(
            f"raised {file}: the nodes come before other processes where the processors do not suffice"
        )
    return outcome


def _ensure(shell: Shell, settings: Settings, source: Source) -> str:
    kind = binary(shell, settings)
    verdict, reason = health.settle(shell, settings, known_addresses(settings))
    if verdict is Verdict.HEALTHY:
        made_of = shell.ask(["docker", "inspect", "--format", "{{.Config.Image}}", settings.nodes[0]])
        renewed = nodeimage.name(shell, settings, source)
        return f"reused, {reason}" + (
            ""
            if made_of == renewed
            else f"; its node image is an older one, {settings.words('down')} renews it"
        )
    memory(settings).clear()
    if verdict is Verdict.BROKEN:
        shell.say(f"removing the old cluster, because {reason}")
        delete(shell, settings, kind)
    nodeimage.ensure(shell, settings, source)
    _create(shell, settings, source, kind)
    return f"created, because {reason}" if verdict is Verdict.BROKEN else "created"


def delete(shell: Shell, settings: Settings, kind: Path) -> None:
    """Remove the cluster with its volumes, half-made ones too.

    Raises:
        StepFailed: docker did not remove a container.

    """
    memory(settings).clear()
    shell.run([kind, "delete", "cluster", "--name", settings.name, "--kubeconfig", settings.kubeconfig])


def _create(shell: Shell, settings: Settings, source: Source, kind: Path) -> None:
    running = docker.engine(shell)
    host = Host(
        cgroup_v1=running is not None and running.cgroup == "1",
        lacks_sys_resource=running is not None and running.runtime == docker.RUNTIME,
        built_node=source.kind == "build",
    )
    config = settings.state / "kind.yaml"
    config.parent.mkdir(parents=True, exist_ok=True)
    config.write_text(render_config(settings, host))
    image = nodeimage.name(shell, settings, source)
    files: list[str | Path] = ["--config", config, "--kubeconfig", settings.kubeconfig]
    shell.say(f"kind create cluster, {len(settings.nodes)} nodes")
    # --retain keeps the containers of a failure for a look at their logs; the next run removes them.
    shell.run(
        [kind, "create", "cluster", "--name", settings.name, "--image", image, *files, "--retain"],
        advice=f"docker logs {settings.nodes[0]}; or run this again, it starts over",
    )
    shell.run(
        [
            *settings.kubectl,
            "wait",
            "--for=condition=Ready",
            "nodes",
            "--all",
            f"--timeout={READY_TIMEOUT_S}s",
        ]
    )
    dns = ["--namespace=kube-system", "deployment/coredns"]
    if settings.workers:
        shell.say("spreading CoreDNS over the nodes")
        shell.run([*settings.kubectl, "patch", *dns, "--patch", json.dumps(SPREAD_DNS)])
    shell.run([*settings.kubectl, "rollout", "status", *dns, f"--timeout={READY_TIMEOUT_S}s"])
    addresses = {name: address for name, (_, address) in health.containers(shell, settings).items()}
    memory(settings).write(json.dumps(addresses))


@dataclass(frozen=True)
class Host:
    """The conditions of a machine that a node's configuration depends on."""

    cgroup_v1: bool
    lacks_sys_resource: bool
    built_node: bool
    """The node image is our own, and so are the versions of the images in it."""


def kubelet_patch(host: Host) -> dict[str, Any]:
    """Return what the kubelet needs on this host; empty on an ordinary one."""
    patch: dict[str, Any] = {}
    if host.cgroup_v1:
        patch |= {"cgroupDriver": "cgroupfs", "failCgroupV1": False}
    if host.lacks_sys_resource:
        # oom_score_adj cannot be lowered: the kubelet forgives that only in this mode.
        patch["featureGates"] = {"KubeletInUserNamespace": True}
    return patch


def containerd_patch(host: Host) -> str:
    """Return what containerd needs on this host, as TOML; empty on an ordinary one."""
    lines = []
    cri = '[plugins."io.containerd.grpc.v1.cri"'
    if host.lacks_sys_resource:
        lines += [f"{cri}]", "  restrict_oom_score_adj = true"]
    if host.cgroup_v1:
        lines += [f"{cri}.containerd.runtimes.runc.options]", "  SystemdCgroup = false"]
    return "\n".join(lines)


def render_config(settings: Settings, host: Host) -> str:
    """Return the configuration file of the cluster."""
    patches = []
    if kubelet := kubelet_patch(host):
        patches.append({"kind": "KubeletConfiguration"} | kubelet)
    if host.built_node:
        patches.append({"kind": "ClusterConfiguration", "etcd": {"local": {"imageTag": versions.ETCD_TAG}}})
    mapping = {
        "containerPort": settings.node_port,
        "hostPort": settings.host_port,
        "listenAddress": "127.0.0.1",
    }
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
            {"role": "control-plane", "extraPortMappings": [mapping]},
            *({"role": "worker"} for _ in range(settings.workers)),
        ],
    }
    if patches:
        document["kubeadmConfigPatches"] = [yaml.safe_dump(p) for p in patches]
    if containerd := containerd_patch(host):
        document["containerdConfigPatches"] = [containerd]
    return yaml.safe_dump(document, sort_keys=False)
