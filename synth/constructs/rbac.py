"""ServiceAccounts, Roles and RoleBindings."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from cdk8s_plus_33 import k8s
from constructs import Construct

from kube_flask.synth.constructs import agent_config
from kube_flask.synth.constructs.expected_objects import expected_objects_rules
from kube_flask.synth.constructs.metadata import object_metadata
from kube_flask.synth.constructs.role_secrets import rotated_secrets, secrets
from kube_flask.synth.constructs.volume_growth import claim_rule
from kube_flask.synth.settings import Settings

__all__ = ["INSTANCES", "RBAC", "add_agent_service_account", "add_bound_role", "add_role"]

RBAC = "rbac.authorization.k8s.io"
INSTANCES = [*(f"postgres-{i}" for i in range(5)), *(f"postgres-reader-{i}" for i in range(4))]
"""Every pod name that an instance can have, so that scaling needs no RBAC change."""
SERVICES = ["postgres", "postgres-reader", "pgpool", "pgpool-peers", "pgpool-rw"]


def add_agent_service_account(
    chart: Construct,
    settings: Settings,
    component: str,
    secrets_verbs: Sequence[str],
    identity: Mapping[str, str] | None = None,
) -> None:
    """Add the agents' ServiceAccount, which may read their ConfigMap, the roles' Secrets and the pods' addresses.

    `identity` holds the ServiceAccount's annotations for cloud workload identity.
    """
    meta = object_metadata(settings, component)
    if identity:
        meta = k8s.ObjectMeta(
            name=meta.name,
            namespace=meta.namespace,
            labels=meta.labels,
            annotations={**identity, **(meta.annotations or {})},
        )
    names = list(secrets(settings))
    if component == "postgres":
        # The primary keeps the CA certificate up to date in the Secrets that `kube-flask rotate --role` writes.
        names += rotated_secrets(settings)
    # The instances also test whether the demo application's pods are reachable.
    read = [*SERVICES, "todo"] if component == "postgres" else SERVICES
    instances, services = ([settings.named(one) for one in each] for each in (INSTANCES, read))
    rules = [
        k8s.PolicyRule(
            api_groups=[""],
            resources=["configmaps"],
            resource_names=[settings.named(agent_config.CONFIG_MAP)],
            verbs=["get"],
        ),
        # The agents read pod addresses from the API, because DNS may cache a replaced pod's old address for 30 s.
        k8s.PolicyRule(api_groups=[""], resources=["pods"], resource_names=instances, verbs=["get"]),
        k8s.PolicyRule(api_groups=[""], resources=["endpoints"], resource_names=services, verbs=["get"]),
    ]
    if component == "postgres":
        rules += expected_objects_rules(settings)
    if component == "postgres" and settings.storage.max_size:
        rules.append(claim_rule([f"data-{one}" for one in instances]))
    if component == "postgres" and settings.move.secret:
        of_source = [settings.move.secret]
        rules.append(
            k8s.PolicyRule(api_groups=[""], resources=["secrets"], resource_names=of_source, verbs=["get"])
        )
    if names:
        # A rule with an empty resourceNames list would grant access to all Secrets.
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
    """Add a Role and bind it to the ServiceAccount `account`, by default the one with the Role's name."""
    add_bound_role(chart, settings, object_metadata(settings, name), rules, account or name)


def add_bound_role(
    chart: Construct, settings: Settings, meta: k8s.ObjectMeta, rules: Sequence[k8s.PolicyRule], account: str
) -> None:
    """Add a Role and its RoleBinding, in the namespace of `meta`, for one of the deployment's ServiceAccounts."""
    k8s.KubeRole(chart, "role", metadata=meta, rules=list(rules))
    k8s.KubeRoleBinding(
        chart,
        "binding",
        metadata=meta,
        role_ref=k8s.RoleRef(api_group=RBAC, kind="Role", name=str(meta.name)),
        subjects=[
            k8s.Subject(kind="ServiceAccount", name=settings.named(account), namespace=settings.namespace)
        ],
    )
