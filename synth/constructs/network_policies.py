"""Network policies for the connections that the platform's pods take; those that they make are not limited.

A policy closes all other ports of its pods, and each of its rules opens what a policy of the user's has closed. So only
one without a rule, for pods that take no connection, can hurt nobody. That is not so for the pod `backup`: it serves
platforms in namespaces that are not known here, and a rule for their labels would admit whoever writes those on a pod.
"""

from __future__ import annotations

from collections.abc import Sequence

from cdk8s import Chart
from cdk8s_plus_33 import k8s

from synth.constructs import (
    backup_config,
    certificates,
    exporter,
    pgpool,
    pod,
    postgres,
    restore_test,
    secret_job,
    todo,
)
from synth.settings import Settings
from synth.settings.monitoring import EXPORTER
from synth.settings.network import Network, is_range
from synth.settings.ports import AGENT_PORT, POOLED_PORT, PORT, READ_PORT

__all__ = ["add_network_policies"]

NAME, PART_OF = "app.kubernetes.io/name", "app.kubernetes.io/part-of"
CLIENT = {"kube-flask/client": "true"}
NO_POD = {"kube-flask/policy": "not-in-use"}
"""An apply leaves what is no longer named: a policy that is switched off must stay, and let go of its pods."""
SERVERS = (postgres.NAME, postgres.READERS)
JOBS = (secret_job.NAME, todo.MIGRATION, restore_test.NAME, certificates.NAME)

Peers = list[k8s.NetworkPolicyPeer]
Rule = tuple[Sequence[int], Peers]
"""Ports, and who reaches them."""


def add_network_policies(chart: Chart, settings: Settings) -> None:
    """Add a policy for each kind of pod, whether the settings have such pods or not: some may still run."""
    network = settings.network
    if network.policies == "none":
        return
    _add(chart, settings, "jobs", _pods(*JOBS), ())
    for name, rules in _connections(network).items():
        if network.policies == "all":
            _add(chart, settings, name, _pods(*SERVERS) if name in SERVERS else _pods(name), rules)
        else:
            _add(chart, settings, name, k8s.LabelSelector(match_labels=NO_POD), ())


def _connections(network: Network) -> dict[str, list[Rule]]:
    """The rules by the pods that take the connections."""
    labelled = k8s.NetworkPolicyPeer(pod_selector=k8s.LabelSelector(match_labels=CLIENT))
    clients, monitoring = [labelled, *_named(network.clients)], _named(network.monitoring)
    agents, archivers = (*SERVERS, pgpool.NAME), (*SERVERS, restore_test.NAME)
    copies = [
        k8s.NetworkPolicyPeer(namespace_selector=_namespace(name), pod_selector=_pods(*archivers))
        for name in network.copies
    ]
    return {
        postgres.NAME: [
            ([PORT], [_ours(*agents, EXPORTER), *clients]),
            ([AGENT_PORT], [_ours(*agents, todo.NAME, restore_test.NAME), *monitoring]),
        ],
        pgpool.NAME: [
            # The servers are clients, too, with a foreign table or a subscription in another of their databases.
            ([PORT, READ_PORT, POOLED_PORT], [_ours(*agents, todo.NAME, todo.MIGRATION), *clients]),
            ([AGENT_PORT], [_ours(*agents, todo.NAME), *monitoring]),
        ],
        backup_config.NAME: [([backup_config.PORT], [_ours(*archivers), *copies])],
        todo.NAME: [([todo.HTTP_PORT], _named(network.browsers)), ([todo.METRICS_PORT], monitoring)],
        EXPORTER: [([exporter.METRICS_PORT], monitoring)],
    }


def _add(chart: Chart, settings: Settings, name: str, pods: k8s.LabelSelector, rules: Sequence[Rule]) -> None:
    ingress = [
        k8s.NetworkPolicyIngressRule(
            from_=peers,
            ports=[k8s.NetworkPolicyPort(port=pod.number(port), protocol="TCP") for port in ports],
        )
        for ports, peers in rules
        # A rule that names nobody admits everybody.
        if peers
    ]
    spec = k8s.NetworkPolicySpec(pod_selector=pods, policy_types=["Ingress"], ingress=ingress or None)
    # Users call their own policies `postgres` or `pgpool`, and an apply would overwrite those.
    meta = pod.metadata(settings, f"kube-flask-{name}", name)
    k8s.KubeNetworkPolicy(chart, name, metadata=meta, spec=spec)


def _pods(*names: str) -> k8s.LabelSelector:
    among = k8s.LabelSelectorRequirement(key=NAME, operator="In", values=list(names))
    return k8s.LabelSelector(match_labels={PART_OF: "kube-flask"}, match_expressions=[among])


def _ours(*names: str) -> k8s.NetworkPolicyPeer:
    return k8s.NetworkPolicyPeer(pod_selector=_pods(*names))


def _namespace(name: str) -> k8s.LabelSelector:
    return k8s.LabelSelector(match_labels={"kubernetes.io/metadata.name": name})


def _named(sources: Sequence[str]) -> Peers:
    return [
        k8s.NetworkPolicyPeer(ip_block=k8s.IpBlock(cidr=source))
        if is_range(source)
        else k8s.NetworkPolicyPeer(namespace_selector=_namespace(source))
        for source in sources
    ]
