"""Whole objects that several components have: agents' pod, disruption budget, headless Service, Job."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Mapping, Sequence
from typing import Any

from cdk8s import Chart
from cdk8s_plus_33 import k8s
from constructs import Construct

from synth.constructs import agent_config as config
from synth.constructs import pod as kube
from synth.constructs.pod import labels, metadata, named, number, pod_metadata, selector
from synth.constructs.role_secrets import secrets
from synth.settings import Pods, Resources, Settings

__all__ = ["add_account", "add_budget", "add_headless_service", "add_job", "add_role", "agent_pod"]

INSTANCES = [*(f"postgres-{i}" for i in range(5)), *(f"postgres-reader-{i}" for i in range(4))]
"""Every pod name that an instance can have, so that scaling changes no rights."""
SERVICES = ["postgres", "postgres-reader", "pgpool"]


def agent_pod(
    settings: Settings,
    component: str,
    resources: Resources,
    *,
    secret_keys: Sequence[str],
    later_keys: Sequence[str],
    ports: Mapping[str, int],
    run: str,
    shm_size: str,
    unready_after_s: int,
    pods: Pods,
    name: str = "",
    data: Sequence[k8s.VolumeMount] = (),
    extra: Sequence[k8s.Volume] = (),
    **more: Any,
) -> k8s.PodTemplateSpec:
    """A pod of an agent and the server it runs, PostgreSQL or pgpool; `more` are arguments of `pod_spec`.

    name: what its labels say, where that is not the component.
    """
    copy_hosts, hosts = kube.own_hosts(settings, settings.image(component), resources)
    container = k8s.Container(
        name=component,
        image=settings.image(component),
        image_pull_policy=settings.images.pulled,
        env=[kube.POD_NAME],
        ports=[k8s.ContainerPort(name=name, container_port=port) for name, port in ports.items()],
        resources=kube.container_resources(resources),
        security_context=kube.LOCKED_DOWN,
        volume_mounts=[
            *data,
            kube.mount("config", kube.CONFIG_DIR, read_only=True),
            kube.mount("secrets", kube.SECRETS_DIR, read_only=True),
            kube.mount("run", run),
            kube.mount("tmp", "/tmp"),
            kube.mount("shm", "/dev/shm"),
            # Where everybody looks for it.
            k8s.VolumeMount(name="hosts", mount_path=kube.HOSTS, sub_path="hosts"),
            *kube.tls_mounts(settings),
        ],
        **kube.agent_probes(unready_after_s),
    )
    volumes = [
        hosts,
        kube.config_volume(config.CONFIG_MAP),
        # An application that is switched on later must not keep a server from starting.
        kube.secret_volume(settings, secret_keys, later_keys),
        # pgpool's agent keeps passwords there, for a node that starts before the API server does.
        kube.empty_dir("run", "16Mi", memory=component != "pgpool"),
        kube.tmp(),
        kube.empty_dir("shm", shm_size),
        *kube.tls_volumes(settings),
        *extra,
    ]
    return k8s.PodTemplateSpec(
        metadata=kube.pod_metadata(
            settings, name or component, pods, config.read_at_start(settings, component), component
        ),
        spec=kube.pod_spec(
            settings,
            container,
            before=copy_hosts,
            volumes=volumes,
            pods=pods,
            service_account=component,
            **more,
        ),
    )


def add_account(
    chart: Chart,
    settings: Settings,
    component: str,
    secrets_verbs: Sequence[str],
    identity: Mapping[str, str] | None = None,
) -> None:
    """Add the agents' rights to read one ConfigMap, the roles' Secrets, and the addresses of the platform's pods.

    identity: annotations by which a cloud knows them.
    """
    meta = metadata(settings, component)
    if identity:
        meta = k8s.ObjectMeta(
            name=meta.name,
            namespace=meta.namespace,
            labels=meta.labels,
            annotations={**identity, **(meta.annotations or {})},
        )
    names = list(secrets(settings))
    rules = [
        k8s.PolicyRule(
            api_groups=[""], resources=["configmaps"], resource_names=[config.CONFIG_MAP], verbs=["get"]
        ),
        # Name servers may cache a replaced pod's old address for 30 s (ha/net/pod_addresses.py).
        k8s.PolicyRule(api_groups=[""], resources=["pods"], resource_names=INSTANCES, verbs=["get"]),
        k8s.PolicyRule(api_groups=[""], resources=["endpoints"], resource_names=SERVICES, verbs=["get"]),
    ]
    if names:
        # Without a name it would be the right to read all of them.
        rules.append(
            k8s.PolicyRule(
                api_groups=[""], resources=["secrets"], resource_names=names, verbs=list(secrets_verbs)
            )
        )
    k8s.KubeServiceAccount(chart, "account", metadata=meta)
    add_role(chart, settings, component, rules)


def add_role(
    chart: Construct, settings: Settings, name: str, rules: Sequence[k8s.PolicyRule], account: str = ""
) -> None:
    """Add rights for a service account, the one of the same name unless given."""
    meta = metadata(settings, name)
    k8s.KubeRole(chart, "role", metadata=meta, rules=list(rules))
    k8s.KubeRoleBinding(
        chart,
        "binding",
        metadata=meta,
        role_ref=k8s.RoleRef(api_group="rbac.authorization.k8s.io", kind="Role", name=name),
        subjects=[k8s.Subject(kind="ServiceAccount", name=account or name, namespace=settings.namespace)],
    )


def add_budget(chart: Chart, settings: Settings, component: str, unhealthy: str) -> None:
    """Add a PodDisruptionBudget: at most one pod of the component is evicted at a time.

    `unhealthy` says whether a pod that is not ready may always go (AlwaysAllow) or only within the
    budget (IfHealthyBudget).
    """
    spec = k8s.PodDisruptionBudgetSpec(
        max_unavailable=number(1), selector=selector(component), unhealthy_pod_eviction_policy=unhealthy
    )
    k8s.KubePodDisruptionBudget(chart, "budget", metadata=metadata(settings, component), spec=spec)


def add_headless_service(chart: Chart, settings: Settings, component: str, ports: Mapping[str, int]) -> None:
    """Add a Service that is only names; a pod that is not ready keeps its own."""
    spec = k8s.ServiceSpec(
        cluster_ip="None",
        publish_not_ready_addresses=True,
        selector=labels(component),
        ports=[k8s.ServicePort(name=n, port=p, target_port=named(n)) for n, p in ports.items()],
    )
    k8s.KubeService(chart, f"service-{component}", metadata=metadata(settings, component), spec=spec)


def add_job(
    chart: Construct,
    settings: Settings,
    name: str,
    pod: k8s.PodSpec,
    pods: Pods,
    *,
    restarts: int,
    config: Mapping[str, str] | None = None,
) -> None:
    """Add a Job named after its own template.

    A template cannot be changed in place: a changed one gets a new name, an equal one is found finished
    and nothing happens. So finished Jobs are not cleaned up after a time: the next apply would run them again.
    """
    template = k8s.PodTemplateSpec(metadata=pod_metadata(settings, name, pods, config), spec=pod)
    spec = k8s.JobSpec(backoff_limit=restarts, template=template)
    digest = hashlib.sha256(json.dumps(k8s.KubeJob.manifest(spec=spec), sort_keys=True).encode()).hexdigest()
    k8s.KubeJob(chart, "job", metadata=metadata(settings, f"{name}-{digest[:10]}", name), spec=spec)
