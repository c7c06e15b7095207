"""The PodDisruptionBudget, which limits how many pods a node drain evicts at once."""

from __future__ import annotations

from cdk8s_plus_33 import k8s
from constructs import Construct

from kube_flask.synth.constructs.metadata import object_metadata, selector
from kube_flask.synth.constructs.values import int_or_string
from kube_flask.synth.settings import Settings

__all__ = ["add_pod_disruption_budget"]


def add_pod_disruption_budget(chart: Construct, settings: Settings, component: str, unhealthy: str) -> None:
    """Add a PodDisruptionBudget that allows evicting one pod of the component at a time.

    `unhealthy` is the unhealthyPodEvictionPolicy: whether a pod that is not ready may always be evicted (AlwaysAllow)
    or only within the budget (IfHealthyBudget).
    """
    spec = k8s.PodDisruptionBudgetSpec(
        max_unavailable=int_or_string(1),
        selector=selector(component, settings.part_of),
        unhealthy_pod_eviction_policy=unhealthy,
    )
    k8s.KubePodDisruptionBudget(chart, "budget", metadata=object_metadata(settings, component), spec=spec)
