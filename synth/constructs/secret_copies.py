"""The rights with which the primary's agent copies a role's Secret to the namespaces of `roles.NAME.namespaces`.

The manifests contain neither the copy nor its namespace. A pod therefore waits for the complete Secret, a deployment
tool sees no drift, and deleting the manifests cannot delete the application's namespace.
"""

from __future__ import annotations

from cdk8s_plus_33 import k8s
from constructs import Construct

from synth.constructs.metadata import recommended_labels
from synth.constructs.rbac import RBAC, add_bound_role
from synth.constructs.role_secrets import other_namespaces, secret_name
from synth.settings import Settings
from synth.settings.sources import UsageError, to_stderr

__all__ = ["add_secret_copies", "secret_copy_warnings"]

NAME, ACCOUNT = "secret-copies", "postgres"


def add_secret_copies(chart: Construct, settings: Settings) -> None:
    """Add a Role for each copied Secret in each namespace involved. admission/secret_copies.py narrows them."""
    if not (copied := _copied(settings)):
        return
    if "todo" in copied and settings.todo.enabled:
        raise UsageError(
            "roles.todo.namespaces is set, but the demo application's role has no Secret; remove it"
        )
    for line in secret_copy_warnings(settings):
        to_stderr(line)
    for role, namespaces in copied.items():
        secret = settings.named(secret_name(role))
        # The agent derives the same name. It includes our namespace, as several deployments may serve one application.
        name = f"{settings.namespace}.{secret}"
        read = [_rule("", "secrets", f"{secret}-current", "get")]
        write = [_rule("", "secrets", secret, "get", "create", "patch"), _rule(RBAC, "roles", name, "get")]
        for namespace, rules in {settings.namespace: read, **dict.fromkeys(namespaces, write)}.items():
            meta = k8s.ObjectMeta(name=name, namespace=namespace, labels=recommended_labels(settings, NAME))
            add_bound_role(Construct(chart, f"{role}.{namespace}"), settings, meta, rules, ACCOUNT)


def secret_copy_warnings(settings: Settings) -> list[str]:
    """Return a line for each namespace that the network policies lock out, and for a right that no policy narrows."""
    copied, network = _copied(settings), settings.network
    lines = [
        f"roles.{role}.namespaces names {namespace}, which network.policies: all blocks; add it to network.clients"
        for role, namespaces in copied.items()
        for namespace in namespaces
        if network.policies == "all" and namespace not in network.clients
    ]
    if copied and not settings.cluster_scoped:
        lines.append(
            f"roles.{next(iter(copied))}.namespaces is set without cluster_scoped, so no admission policy keeps the "
            "instances from obtaining service account tokens of those namespaces; see docs/reference/security.md"
        )
    return lines


def _copied(settings: Settings) -> dict[str, list[str]]:
    return {
        one.name: namespaces for one in settings.logins if (namespaces := other_namespaces(settings, one))
    }


def _rule(group: str, resource: str, name: str, *verbs: str) -> k8s.PolicyRule:
    return k8s.PolicyRule(api_groups=[group], resources=[resource], resource_names=[name], verbs=list(verbs))
