"""The pod spec that all components share, container resources, and the paths inside the containers."""

from __future__ import annotations

from collections.abc import Sequence

from cdk8s_plus_33 import k8s

from kube_flask.synth.constructs.security_context import POD_SECURITY_CONTEXT
from kube_flask.synth.constructs.values import quantity
from kube_flask.synth.settings import Pods, Resources, Settings, Toleration

__all__ = [
    "CONFIG_DIR",
    "DNS_CONFIG",
    "HOSTS",
    "POD_NAME",
    "SECRETS_DIR",
    "TLS_DIR",
    "container_resources",
    "pod_spec",
]

CONFIG_DIR = "/etc/kube-flask/config"
SECRETS_DIR = "/etc/kube-flask/secrets"
TLS_DIR = "/etc/kube-flask/tls"
HOSTS = "/etc/hosts"
POD_NAME = k8s.EnvVar(
    name="POD_NAME",
    value_from=k8s.EnvVarSource(field_ref=k8s.ObjectFieldSelector(field_path="metadata.name")),
)
# All host names in the configuration are fully qualified, so skip the search domains. With the shorter timeout, a dead
# DNS server delays a lookup by 1 s instead of 5 s.
DNS_CONFIG = k8s.PodDnsConfig(
    options=[
        k8s.PodDnsConfigOption(name="ndots", value="1"),
        k8s.PodDnsConfigOption(name="timeout", value="1"),
        k8s.PodDnsConfigOption(name="attempts", value="3"),
    ]
)
ARCHITECTURE = "kubernetes.io/arch"
NODE_FAILURE_TAINTS = ("node.kubernetes.io/not-ready", "node.kubernetes.io/unreachable")
REPLACE_AFTER_S = 30
"""How long a stateless pod stays on a node that Kubernetes has marked as failed. The default is 300 s."""


def container_resources(configured: Resources) -> k8s.ResourceRequirements:
    """Return a container's requests and limits. It gets a CPU limit only if one is configured."""
    limits = {"memory": quantity(configured.memory_limit)}
    if configured.cpu_limit:
        limits["cpu"] = quantity(configured.cpu_limit)
    return k8s.ResourceRequirements(
        requests={"cpu": quantity(configured.cpu), "memory": quantity(configured.memory)}, limits=limits
    )


def pod_spec(
    settings: Settings,
    container: k8s.Container,
    *,
    volumes: Sequence[k8s.Volume],
    affinity: k8s.Affinity | None = None,
    spread: Sequence[k8s.TopologySpreadConstraint] | None = None,
    grace_s: int | None = None,
    restart_policy: str | None = None,
    service_account: str | None = None,
    may_have_had_account: bool = False,
    init_container: k8s.Container | None = None,
    pods: Pods,
    is_stateless: bool = False,
    host_aliases: Sequence[k8s.HostAlias] = (),
) -> k8s.PodSpec:
    """Return the spec of an unprivileged pod with one container and an optional init container.

    Only a pod with its own ServiceAccount gets an API token. Service links are disabled, because the Service `postgres`
    would put POSTGRES_PORT=tcp://... into every container's environment. A stateless pod is replaced sooner when its
    node fails.

    may_have_had_account: name the account `default` explicitly. If serviceAccountName is merely removed, the API server
    restores it from its deprecated alias, and no pod can be created once that account is deleted.
    """
    default = "default" if may_have_had_account else None
    tolerations = [*map(_toleration, pods.tolerations), *(_short_tolerations(pods) if is_stateless else ())]
    node_selector = dict(pods.node_selector)
    if settings.images.platform == "linux/arm64":
        # GKE taints its Arm nodes, and the images run on no others.
        tolerations.append(
            k8s.Toleration(key=ARCHITECTURE, operator="Equal", value="arm64", effect="NoSchedule")
        )
        node_selector.setdefault(ARCHITECTURE, "arm64")
    pull = settings.images.pull_secret
    return k8s.PodSpec(
        init_containers=[init_container] if init_container else None,
        containers=[container],
        volumes=list(volumes),
        affinity=affinity,
        topology_spread_constraints=list(spread) if spread else None,
        automount_service_account_token=service_account is not None,
        service_account_name=settings.named(service_account) if service_account else default,
        enable_service_links=False,
        dns_config=DNS_CONFIG,
        host_aliases=list(host_aliases) or None,
        image_pull_secrets=[k8s.LocalObjectReference(name=pull)] if pull else None,
        restart_policy=restart_policy,
        security_context=POD_SECURITY_CONTEXT,
        termination_grace_period_seconds=grace_s,
        node_selector=node_selector or None,
        tolerations=tolerations or None,
        priority_class_name=pods.priority_class or None,
    )


def _short_tolerations(pods: Pods) -> list[k8s.Toleration]:
    """Return a toleration for each taint of a failed node that the user's tolerations do not cover."""
    covered = {one.key for one in pods.tolerations if one.effect in ("", "NoExecute")}
    return [
        k8s.Toleration(key=key, operator="Exists", effect="NoExecute", toleration_seconds=REPLACE_AFTER_S)
        for key in NODE_FAILURE_TAINTS
        if not covered & {key, ""}
    ]


def _toleration(configured: Toleration) -> k8s.Toleration:
    return k8s.Toleration(
        key=configured.key or None,
        operator=configured.operator,
        value=configured.value or None,
        effect=configured.effect or None,
        toleration_seconds=configured.seconds,
    )
