"""The objects that need cluster-wide permissions: the Namespace, the admission policies and a PriorityClass."""

from __future__ import annotations

from cdk8s_plus_33 import k8s
from constructs import Construct

from kube_flask.synth.constructs.admission.immutable_settings import add_immutable_settings_policies
from kube_flask.synth.constructs.admission.namespace_deletion import (
    add_namespace_deletion_policy,
    prune_protection_annotations,
)
from kube_flask.synth.constructs.admission.one_platform import add_one_platform_policy
from kube_flask.synth.constructs.admission.primary_last import add_primary_last_policy
from kube_flask.synth.constructs.admission.rollout import add_rollout_policy
from kube_flask.synth.constructs.admission.secret_copies import add_secret_copies_policy
from kube_flask.synth.constructs.admission.unreachable_pods import add_unreachable_pods_policies
from kube_flask.synth.constructs.admission.volume_growth import add_volume_growth_policies
from kube_flask.synth.constructs.metadata import namespace_labels, platform_annotation
from kube_flask.synth.constructs.restore_test import add_priority_class
from kube_flask.synth.settings import Settings

__all__ = ["add_namespace", "add_policies_without_namespace"]


def add_namespace(chart: Construct, settings: Settings) -> None:
    """Add the Namespace and its admission policies, unless `cluster_scoped` is false."""
    if not settings.cluster_scoped:
        return
    identity = {} if settings.name else platform_annotation(settings)
    meta = k8s.ObjectMeta(
        name=settings.namespace,
        labels=namespace_labels(settings),
        annotations=identity | prune_protection_annotations(settings),
    )
    k8s.KubeNamespace(chart, "namespace", metadata=meta)
    add_immutable_settings_policies(chart, settings)
    add_one_platform_policy(chart, settings)
    add_namespace_deletion_policy(chart, settings)
    _add_agent_policies(chart, settings)
    add_priority_class(chart, settings)


def add_policies_without_namespace(chart: Construct, settings: Settings) -> None:
    """Add the admission policies for a namespace that belongs to an application, whose deletion they leave alone."""
    if settings.cluster_scoped:
        add_immutable_settings_policies(chart, settings)
        add_one_platform_policy(chart, settings, has_namespace=False)
        _add_agent_policies(chart, settings)
        add_priority_class(chart, settings)


def _add_agent_policies(chart: Construct, settings: Settings) -> None:
    add_primary_last_policy(chart, settings)
    add_rollout_policy(chart, settings)
    add_secret_copies_policy(chart, settings)
    add_unreachable_pods_policies(chart, settings)
    add_volume_growth_policies(chart, settings)
