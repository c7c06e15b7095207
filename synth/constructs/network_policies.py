"""NetworkPolicies for incoming connections to kube-flask's pods. Egress is not restricted.

By default only the Job pods get a policy, which admits no connections. A policy for any other pod could cause harm: it
closes all unlisted ports, and its rules reopen what the user's own policies have closed.

The `backup` pod is no exception. It serves deployments in namespaces that are unknown here, so a rule could match its
clients only by their labels, and any pod with those labels would be admitted.
"""

from __future__ import annotations

from collections.abc import Sequence

from cdk8s_plus_33 import k8s
from constructs import Construct

from kube_flask.synth.constructs import (
    backup_config,
    certificates,
    exporter,
    move_forwarder,
    pgpool,
    postgres,
    restore_test,
    secret_job,
    todo,
)
from kube_flask.synth.constructs.metadata import object_metadata
from kube_flask.synth.constructs.values import int_or_string
from kube_flask.synth.settings import Settings
from kube_flask.synth.settings.monitoring import EXPORTER
from kube_flask.synth.settings.network import is_range
from kube_flask.synth.settings.ports import AGENT_PORT, POOLED_PORT, PORT, READ_PORT, RELAY_PORT

__all__ = ["add_network_policies"]

NAME, PART_OF = "app.kubernetes.io/name", "app.kubernetes.io/part-of"
CLIENT = {"kube-flask/client": "true"}
NO_POD = {"kube-flask/policy": "not-in-use"}
"""A selector that matches no pod. `kubectl apply` does not delete omitted objects, so a disabled policy is still
generated, with this selector.
"""
INSTANCES = (postgres.NAME, postgres.READERS)
JOBS = (secret_job.NAME, todo.MIGRATION, restore_test.NAME, certificates.NAME)

Peers = list[k8s.NetworkPolicyPeer]
Rule = tuple[Sequence[int], Peers]
"""Ports, and the peers that may connect to them."""


def add_network_policies(chart: Construct, settings: Settings) -> None:
    """Add a policy for every component, even a disabled one, because its pods may still be running."""
    network = settings.network
    if network.policies == "none":
        return
    _add(chart, settings, "jobs", _pods(settings, *JOBS), ())
    for name, rules in _ingress_rules(settings).items():
        if network.policies == "all":
            _add(chart, settings, name, _component(settings, name), rules)
        else:
            _add(chart, settings, name, k8s.LabelSelector(match_labels=NO_POD), ())


def _component(settings: Settings, name: str) -> k8s.LabelSelector:
    if name == move_forwarder.NAME:
        return move_forwarder.forwarder_selector(settings)
    return _pods(settings, *INSTANCES) if name in INSTANCES else _pods(settings, name)


def _ingress_rules(settings: Settings) -> dict[str, list[Rule]]:
    """Return the ingress rules by the component that accepts the connections."""
    network = settings.network
    labelled = k8s.NetworkPolicyPeer(pod_selector=k8s.LabelSelector(match_labels=CLIENT))
    clients, monitoring = (
        [labelled, *_configured_peers(network.clients)],
        _configured_peers(network.monitoring),
    )
    agents, archivers = (*INSTANCES, pgpool.NAME), (*INSTANCES, restore_test.NAME)
    # A copy may have another `name`, and so another part-of label.
    of_any_name = k8s.LabelSelector(
        match_labels={"app.kubernetes.io/managed-by": "kube-flask"},
        match_expressions=_pods(settings, *archivers).match_expressions,
    )
    copies = [
        k8s.NetworkPolicyPeer(namespace_selector=_namespace(name), pod_selector=pods)
        for name in network.copies
        for pods in (_pods(settings, *archivers), of_any_name)
    ]
    forwarders = k8s.NetworkPolicyPeer(pod_selector=move_forwarder.forwarder_selector(settings))
    # The forwarders pass every session on, so without a policy any pod could reach the poolers through them.
    of_move: dict[str, list[Rule]] = {move_forwarder.NAME: [([PORT], clients)]}
    has_forwarders = move_forwarder.may_have_forwarders(settings)
    return (of_move if has_forwarders else {}) | {
        postgres.NAME: [
            ([PORT], [_platform_pods(settings, *agents, EXPORTER), *clients]),
            ([AGENT_PORT], [_platform_pods(settings, *agents, todo.NAME, restore_test.NAME), *monitoring]),
        ],
        pgpool.NAME: [
            # The instances are clients too, when a foreign table or a subscription points at another database.
            # After `move` is removed, the Services lead to the relay's port until the last pod is replaced.
            (
                [PORT, READ_PORT, POOLED_PORT, RELAY_PORT],
                [
                    _platform_pods(settings, *agents, todo.NAME, todo.MIGRATION),
                    *clients,
                    *_configured_peers(settings.pgpool.visible_ranges),
                ],
            ),
            ([RELAY_PORT], [forwarders] if has_forwarders else []),
            ([AGENT_PORT], [_platform_pods(settings, *agents, todo.NAME), *monitoring]),
        ],
        backup_config.NAME: [([backup_config.PORT], [_platform_pods(settings, *archivers), *copies])],
        todo.NAME: [
            # The instances test whether the pod is reachable.
            (
                [todo.HTTP_PORT],
                [_platform_pods(settings, postgres.NAME), *_configured_peers(network.browsers)],
            ),
            ([todo.METRICS_PORT], monitoring),
        ],
        EXPORTER: [([exporter.METRICS_PORT], monitoring)],
    }


def _add(
    chart: Construct, settings: Settings, name: str, pods: k8s.LabelSelector, rules: Sequence[Rule]
) -> None:
    ingress = [
        k8s.NetworkPolicyIngressRule(
            from_=peers,
            ports=[k8s.NetworkPolicyPort(port=int_or_string(port), protocol="TCP") for port in ports],
        )
        for ports, peers in rules
        # Omit a rule without peers, because it would admit all sources.
        if peers
    ]
    spec = k8s.NetworkPolicySpec(pod_selector=pods, policy_types=["Ingress"], ingress=ingress or None)
    # The prefix keeps an apply from overwriting a user's own policy named `postgres` or `pgpool`.
    meta = object_metadata(settings, f"kube-flask-{name}", name)
    k8s.KubeNetworkPolicy(chart, name, metadata=meta, spec=spec)


def _pods(settings: Settings, *names: str) -> k8s.LabelSelector:
    name_in = k8s.LabelSelectorRequirement(key=NAME, operator="In", values=list(names))
    return k8s.LabelSelector(match_labels={PART_OF: settings.part_of}, match_expressions=[name_in])


def _platform_pods(settings: Settings, *names: str) -> k8s.NetworkPolicyPeer:
    return k8s.NetworkPolicyPeer(pod_selector=_pods(settings, *names))


def _namespace(name: str) -> k8s.LabelSelector:
    return k8s.LabelSelector(match_labels={"kubernetes.io/metadata.name": name})


def _configured_peers(sources: Sequence[str]) -> Peers:
    return [
        k8s.NetworkPolicyPeer(ip_block=k8s.IpBlock(cidr=source))
        if is_range(source)
        else k8s.NetworkPolicyPeer(namespace_selector=_namespace(source))
        for source in sources
    ]
