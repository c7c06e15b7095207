"""The pod template shared by the PostgreSQL and pooler pods. Their main process is kube-flask's agent."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any

from cdk8s_plus_33 import k8s

from kube_flask.synth.constructs import agent_config
from kube_flask.synth.constructs.metadata import pod_metadata
from kube_flask.synth.constructs.pod import (
    CONFIG_DIR,
    HOSTS,
    POD_NAME,
    SECRETS_DIR,
    container_resources,
    pod_spec,
)
from kube_flask.synth.constructs.probes import agent_probes
from kube_flask.synth.constructs.security_context import CONTAINER_SECURITY_CONTEXT
from kube_flask.synth.constructs.tls_volume import tls_mounts, tls_volumes
from kube_flask.synth.constructs.volumes import (
    TMP_SIZE,
    config_volume,
    empty_dir,
    mount,
    secret_volume,
    tmp_volume,
)
from kube_flask.synth.settings import Pods, Resources, Settings

__all__ = ["agent_pod", "writable_hosts_file"]

HOSTS_DIR = "/hosts"
DISPOSABLE_VOLUMES = {"cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes": "hosts"}
"""Cluster Autoscaler keeps the node of a pod that has an emptyDir on disk, unless this annotation lists the volume.
Only the pooler pods have it, because evicting the primary closes every session.
"""


def agent_pod(
    settings: Settings,
    component: str,
    resources: Resources,
    *,
    secret_keys: Sequence[str],
    optional_keys: Sequence[str],
    ports: Mapping[str, int],
    run: str,
    shm_size: str,
    unready_after_s: int,
    pods: Pods,
    name: str = "",
    tmp_size: str = TMP_SIZE,
    data: Sequence[k8s.VolumeMount] = (),
    extra: Sequence[k8s.Volume] = (),
    lifecycle: k8s.Lifecycle | None = None,
    **more: Any,
) -> k8s.PodTemplateSpec:
    """Return the template of a pod in which an agent runs PostgreSQL or the pooler.

    `name` is the name in the pod's labels, if it differs from `component`. `more` is passed on to `pod_spec`.
    """
    copy_hosts, hosts = writable_hosts_file(settings, settings.image(component), resources)
    container = k8s.Container(
        name=component,
        image=settings.image(component),
        image_pull_policy=settings.images.pulled,
        env=[POD_NAME],
        lifecycle=lifecycle,
        ports=[k8s.ContainerPort(name=name, container_port=port) for name, port in ports.items()],
        resources=container_resources(resources),
        security_context=CONTAINER_SECURITY_CONTEXT,
        volume_mounts=[
            *data,
            mount("config", CONFIG_DIR, read_only=True),
            mount("secrets", SECRETS_DIR, read_only=True),
            mount("run", run),
            mount("tmp", "/tmp"),
            mount("shm", "/dev/shm"),
            # Mount the writable copy over /etc/hosts, where every resolver reads it.
            k8s.VolumeMount(name="hosts", mount_path=HOSTS, sub_path="hosts"),
            *tls_mounts(settings),
        ],
        **agent_probes(unready_after_s),
    )
    volumes = [
        hosts,
        config_volume(settings.named(agent_config.CONFIG_MAP)),
        # Keys that are added later, such as the demo application's password, must not keep the pod from starting.
        secret_volume(settings, secret_keys, optional_keys),
        # In memory, because it has passwords and the TLS key.
        empty_dir("run", "16Mi"),
        tmp_volume(tmp_size),
        empty_dir("shm", shm_size),
        *tls_volumes(settings),
        *extra,
    ]
    if component == "pgpool":
        pods = replace(pods, annotations=DISPOSABLE_VOLUMES | pods.annotations)
    return k8s.PodTemplateSpec(
        metadata=pod_metadata(
            settings,
            name or component,
            pods,
            agent_config.read_at_start(settings, component, resources),
            component,
        ),
        spec=pod_spec(
            settings,
            container,
            init_container=copy_hosts,
            volumes=volumes,
            pods=pods,
            service_account=component,
            **more,
        ),
    )


def writable_hosts_file(
    settings: Settings, image: str, resources: Resources
) -> tuple[k8s.Container, k8s.Volume]:
    """Return an init container and a volume that give the agent a writable copy of /etc/hosts.

    The kubelet's own file belongs to root, and the kubelet does not manage /etc/hosts if a container mounts something
    there (kubelet_pods.go, makeMounts). The agent keeps the instances' addresses in it (ha/net/hosts_file.py).
    """
    copy = k8s.Container(
        name="hosts",
        image=image,
        image_pull_policy=settings.images.pulled,
        command=["cp", HOSTS, f"{HOSTS_DIR}/hosts"],
        resources=container_resources(resources),
        security_context=CONTAINER_SECURITY_CONTEXT,
        volume_mounts=[mount("hosts", HOSTS_DIR)],
    )
    return copy, empty_dir("hosts", "1Mi", memory=False)
