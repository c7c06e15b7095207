"""The rights with which the primary's agent reads `roles.NAME.password_from`, and writes the copies of a role's Secret.

Those are in the namespaces of `roles.NAME.namespaces`, and under the name `roles.NAME.secret_name`.

The manifests contain neither the copy nor its namespace. A pod therefore waits for the complete Secret, a deployment
tool sees no drift, and deleting the manifests cannot delete the application's namespace.
"""

from __future__ import annotations

from cdk8s_plus_33 import k8s
from constructs import Construct

from kube_flask.synth.constructs.metadata import recommended_labels
from kube_flask.synth.constructs.rbac import RBAC, add_bound_role
from kube_flask.synth.constructs.role_secrets import (
    other_namespaces,
    password_source,
    second_name,
    secret_name,
)
from kube_flask.synth.settings import Settings
from kube_flask.synth.settings.databases import Login
from kube_flask.synth.settings.sources import UsageError, to_stderr

__all__ = ["add_secret_copies", "secret_copy_warnings"]

NAME, ACCOUNT = "secret-copies", "postgres"


def add_secret_copies(chart: Construct, settings: Settings) -> None:
    """Add a Role for each copied Secret in each namespace involved. admission/secret_copies.py narrows them."""
    if "todo" in _copied(settings) and settings.todo.enabled:
        raise UsageError(
            "roles.todo.namespaces is set, but the demo application's role has no Secret; remove it"
        )
    for line in secret_copy_warnings(settings):
        to_stderr(line)
    for login in settings.logins:
        for (secret, namespace), rules in _rights(settings, login).items():
            name, labels = _role_name(settings, secret), recommended_labels(settings, NAME)
            meta = k8s.ObjectMeta(name=name, namespace=namespace, labels=labels)
            scope = f"{login.name}.{namespace}{'.second' * (secret == login.role.secret_name)}"
            add_bound_role(Construct(chart, scope), settings, meta, rules, ACCOUNT)


def _rights(settings: Settings, login: Login) -> dict[tuple[str, str], list[k8s.PolicyRule]]:
    """Return the rules of each Role, by the Secret that it is named after and by namespace."""
    own, second = settings.named(secret_name(login.name)), second_name(settings, login)
    others = other_namespaces(settings, login)
    copies = [(own, one) for one in others] + [
        (second, one) for one in (settings.namespace, *others) if second
    ]
    sources = (f"{own}-current" if copies else "", password_source(settings, login).secret)
    read = [_rule("", "secrets", one, "get") for one in sources if one]
    return ({(own, settings.namespace): read} if read else {}) | {
        (secret, namespace): [
            _rule("", "secrets", secret, "get", "create", "patch"),
            _rule(RBAC, "roles", _role_name(settings, secret), "get"),
        ]
        for secret, namespace in copies
    }


def _role_name(settings: Settings, secret: str) -> str:
    # The agent derives the same name. It includes our namespace, as several deployments may serve one application.
    return f"{settings.namespace}.{secret}"


def secret_copy_warnings(settings: Settings) -> list[str]:
    """Return a line for each namespace that the network policies lock out, and for a right that no policy narrows."""
    copied, network = _copied(settings), settings.network
    lines = [
        f"roles.{role}.namespaces names {namespace}, which network.policies: all blocks; add it to network.clients"
        for role, namespaces in copied.items()
        for namespace in namespaces
        if network.policies == "all" and namespace not in network.clients
    ]
    writing = [f"{role}.namespaces" for role in copied]
    writing += [f"{one.name}.secret_name" for one in settings.logins if second_name(settings, one)]
    if writing and not settings.cluster_scoped:
        lines.append(
            f"roles.{writing[0]} is set without cluster_scoped, so no admission policy keeps the instances from "
            "obtaining the service account tokens of a namespace with that Secret; see docs/reference/security.md"
        )
    return lines


def _copied(settings: Settings) -> dict[str, list[str]]:
    return {
        one.name: namespaces for one in settings.logins if (namespaces := other_namespaces(settings, one))
    }


def _rule(group: str, resource: str, name: str, *verbs: str) -> k8s.PolicyRule:
    return k8s.PolicyRule(api_groups=[group], resources=[resource], resource_names=[name], verbs=list(verbs))
