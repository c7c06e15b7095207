"""The pods that join the source's Service during a move, and pass its sessions to the pooler pods.

They carry the labels that this Service selects, so Kubernetes keeps its endpoints up to date, and neither the Service
nor its chart changes. The pooler pods cannot do that themselves, because their own selectors use the same label keys.
"""

from __future__ import annotations

from cdk8s_plus_33 import k8s
from constructs import Construct

from kube_flask.synth.constructs.deployment import ROLLING_UPDATE, progress_deadline_s
from kube_flask.synth.constructs.metadata import object_metadata, pod_annotations, pod_labels
from kube_flask.synth.constructs.pod import container_resources, pod_spec
from kube_flask.synth.constructs.pooler_services import READ_WRITE_SERVICE
from kube_flask.synth.constructs.scheduling import NODE
from kube_flask.synth.constructs.security_context import CONTAINER_SECURITY_CONTEXT
from kube_flask.synth.constructs.values import int_or_string
from kube_flask.synth.settings import Settings
from kube_flask.synth.settings.ports import PORT, RELAY_PORT

__all__ = ["NAME", "add_move_forwarder", "forwarder_selector", "may_have_forwarders"]

NAME = "move-forwarder"
TARGET_PORT = "postgresql"
"""The name by which Bitnami's Service refers to its pods' port."""
PRUNE_LAST = {"argocd.argoproj.io/sync-options": "PruneLast=true"}
"""Otherwise Argo CD deletes these pods before it points the Service at the pooler pods."""
DRAIN_S = 5
"""How long a terminating pod accepts sessions, because kube-proxy learns of its termination late."""
GRACE_S = 300
"""A terminating pod cannot see the transactions of an encrypted session. So it waits for the rollout of the pooler
pods, which close their sessions between transactions."""


def may_have_forwarders(settings: Settings) -> bool:
    """Return whether forwarder pods can exist. They outlast `move`, whose removal generates the extra Service."""
    return bool(settings.move.service_selector or settings.pgpool.extra_service)


def forwarder_selector(settings: Settings) -> k8s.LabelSelector:
    """Return the selector of the forwarder pods, whose usual labels belong to the source's chart."""
    return k8s.LabelSelector(match_labels={f"kube-flask/{NAME}": settings.part_of})


def add_move_forwarder(chart: Construct, settings: Settings) -> None:
    """Add the Deployment, if `move.service_selector` is set."""
    if not settings.move.service_selector:
        return
    own, pods = forwarder_selector(settings), settings.pgpool.pods
    apart = k8s.TopologySpreadConstraint(
        max_skew=1, topology_key=NODE, when_unsatisfiable="ScheduleAnyway", label_selector=own
    )
    labels = {**pod_labels(pods), **settings.move.service_selector, **(own.match_labels or {})}
    template = k8s.PodTemplateSpec(
        metadata=k8s.ObjectMeta(labels=labels, annotations=pod_annotations(pods)),
        spec=pod_spec(
            settings,
            _container(settings),
            volumes=[],
            spread=[apart],
            grace_s=GRACE_S,
            pods=pods,
            is_stateless=True,
        ),
    )
    spec = k8s.DeploymentSpec(
        replicas=2,
        selector=own,
        strategy=ROLLING_UPDATE,
        progress_deadline_seconds=progress_deadline_s(settings),
        template=template,
    )
    meta = object_metadata(settings, NAME)
    annotations = {**(meta.annotations or {}), **PRUNE_LAST}
    meta = k8s.ObjectMeta(
        name=meta.name, namespace=meta.namespace, labels=meta.labels, annotations=annotations
    )
    k8s.KubeDeployment(chart, NAME, metadata=meta, spec=spec)


def _container(settings: Settings) -> k8s.Container:
    return k8s.Container(
        name=NAME,
        image=settings.image("pgpool"),
        image_pull_policy=settings.images.pulled,
        command=["python3", "-m", "ha.pgpool.move_forwarder"],
        args=[str(PORT), settings.host(READ_WRITE_SERVICE), str(RELAY_PORT)],
        ports=[k8s.ContainerPort(name=TARGET_PORT, container_port=PORT)],
        resources=container_resources(settings.small(cpu="100m", memory="32Mi", memory_limit="256Mi")),
        security_context=CONTAINER_SECURITY_CONTEXT,
        # The port is open only while the pooler pods have a server for its sessions.
        readiness_probe=k8s.Probe(
            tcp_socket=k8s.TcpSocketAction(port=int_or_string(PORT)),
            period_seconds=2,
            failure_threshold=2,
            timeout_seconds=5,
        ),
        lifecycle=k8s.Lifecycle(pre_stop=k8s.LifecycleHandler(sleep=k8s.SleepAction(seconds=DRAIN_S))),
    )
