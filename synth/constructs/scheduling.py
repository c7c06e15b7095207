"""Pod affinity and anti-affinity, and topology spread over nodes and zones."""

from __future__ import annotations

from cdk8s_plus_33 import k8s

from kube_flask.synth.constructs.metadata import selector
from kube_flask.synth.settings import Settings

__all__ = ["NODE", "anti_affinity", "beside", "node_spread", "zone_spread"]

NODE = "kubernetes.io/hostname"


def anti_affinity(settings: Settings, component: str, *, per_rollout: bool = False) -> k8s.Affinity:
    """Keep a component's pods on different nodes, as strictly as `anti_affinity` is configured.

    With `per_rollout`, a Deployment's new pods may share nodes with its old ones, so a surge needs no spare node.
    """
    term = k8s.PodAffinityTerm(
        label_selector=selector(component, settings.part_of),
        topology_key=NODE,
        match_label_keys=["pod-template-hash"] if per_rollout else None,
    )
    if settings.anti_affinity == "hard":
        rule = k8s.PodAntiAffinity(required_during_scheduling_ignored_during_execution=[term])
    else:
        weighted = k8s.WeightedPodAffinityTerm(weight=100, pod_affinity_term=term)
        rule = k8s.PodAntiAffinity(preferred_during_scheduling_ignored_during_execution=[weighted])
    return k8s.Affinity(pod_anti_affinity=rule)


def beside(settings: Settings, component: str) -> k8s.Affinity:
    """Prefer the nodes that run a pod of the component."""
    term = k8s.PodAffinityTerm(label_selector=selector(component, settings.part_of), topology_key=NODE)
    weighted = k8s.WeightedPodAffinityTerm(weight=100, pod_affinity_term=term)
    return k8s.Affinity(
        pod_affinity=k8s.PodAffinity(preferred_during_scheduling_ignored_during_execution=[weighted])
    )


def node_spread(settings: Settings, component: str, pods: int) -> k8s.TopologySpreadConstraint:
    """Allow one pod of a Deployment's revision on each node.

    Unlike anti-affinity, this ignores terminating pods, so a replacement can start beside the pod that it replaces.
    """
    return k8s.TopologySpreadConstraint(
        max_skew=1,
        min_domains=pods,
        topology_key=NODE,
        when_unsatisfiable="DoNotSchedule",
        label_selector=selector(component, settings.part_of),
        match_label_keys=["pod-template-hash"],
    )


def zone_spread(
    component: str, *, hard_for: int = 0, min_zones: int = 1, part_of: str = "kube-flask"
) -> list[k8s.TopologySpreadConstraint]:
    """Spread a component's pods evenly over zones where possible.

    If `hard_for` is the number of pods, no zone gets more than half of them, rounded up, and excess pods stay Pending.
    With two zones, a smaller skew would keep a healthy pod from being rescheduled while the other zone has lost its
    pod. A zone whose nodes are all down or cordoned is not counted.

    The scheduler counts only zones that have nodes, so an autoscaler may keep all pods in one. With `min_zones` above
    1, no zone gets more than its share of that many zones, whichever zones have nodes.
    """

    def constraint(
        max_skew: int, unsatisfiable: str, taints: str | None, min_domains: int | None = None
    ) -> k8s.TopologySpreadConstraint:
        return k8s.TopologySpreadConstraint(
            max_skew=max_skew,
            topology_key="topology.kubernetes.io/zone",
            when_unsatisfiable=unsatisfiable,
            label_selector=selector(component, part_of),
            node_taints_policy=taints,
            min_domains=min_domains,
        )

    # With fewer zones than minDomains, the scheduler takes the emptiest zone to have no pods. One domain for each pod
    # thus turns maxSkew into a fixed limit for each zone, and a pod always fits back into the zone of its volume.
    min_domains = hard_for if min_zones > 1 else None
    share = -(-hard_for // max(min_zones, 2))
    hard = [constraint(share, "DoNotSchedule", "Honor", min_domains)] if hard_for else []
    return [*hard, constraint(1, "ScheduleAnyway", None)]
