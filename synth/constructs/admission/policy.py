"""Build a ValidatingAdmissionPolicy and bind it to the deployment's namespace."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Literal

from cdk8s_plus_33 import k8s
from constructs import Construct

from kube_flask.synth.constructs.metadata import platform_annotation, recommended_labels, selector
from kube_flask.synth.settings import Settings

__all__ = ["add_policy", "cluster_metadata", "rule", "same_except"]


def rule(
    group: str, resources: Sequence[str], *operations: str, names: Sequence[str] = ()
) -> k8s.NamedRuleWithOperations:
    """Return a resource rule. It spells out the API server's defaults, so that GitOps tools see no drift."""
    return k8s.NamedRuleWithOperations(
        api_groups=[group],
        api_versions=["v1"],
        resources=list(resources),
        operations=list(operations),
        resource_names=list(names) or None,
        scope="*",
    )


def same_except(new: str, old: str, keys: str) -> str:
    """Return CEL that compares two maps without the keys in a CEL list."""
    return (
        f"{new}.all(key, key in {keys} || key in {old} && {new}[key] == {old}[key]) && "
        f"{old}.all(key, key in {keys} || key in {new})"
    )


def cluster_metadata(settings: Settings, name: str) -> k8s.ObjectMeta:
    """Return the metadata of a cluster-scoped object, whose name starts with the namespace.

    A dot precedes the setting `name`. No namespace contains one, so `a-b` differs from `a` with the name `b`.
    """
    return k8s.ObjectMeta(
        name=f"{settings.namespace}{'.' if settings.name else '-'}{settings.named(name)}",
        labels=recommended_labels(settings, "kube-flask"),
        annotations=platform_annotation(settings),
    )


def add_policy(
    chart: Construct,
    settings: Settings,
    name: str,
    *,
    rules: Sequence[k8s.NamedRuleWithOperations],
    expression: str,
    message: str,
    objects: k8s.LabelSelector | None = None,
    only_if: Mapping[str, str] | None = None,
    variables: Mapping[str, str] | None = None,
    failure_policy: str = "Fail",
    params: Literal["Namespace", "Pod"] | None = None,
) -> None:
    """Add a policy that denies a request with `message` unless `expression` is true, and its binding.

    `expression`, `message` and the values of `only_if` and `variables` are CEL. They can read `params`: the Namespace,
    also in a request for a cluster-scoped object, or each voting instance's Pod in turn. Without one, all is allowed.

    Only kinds that the API server always watches are safe as parameters. Its cache of any other built-in kind freezes
    when the last binding is deleted (kubernetes/kubernetes#130887), so a reinstall would be judged by stale objects.
    """
    meta = cluster_metadata(settings, name)
    name = str(meta.name)
    conditions = [k8s.MatchCondition(name=each, expression=text) for each, text in (only_if or {}).items()]
    k8s.KubeValidatingAdmissionPolicy(
        chart,
        name,
        metadata=meta,
        spec=k8s.ValidatingAdmissionPolicySpec(
            failure_policy=failure_policy,
            param_kind=k8s.ParamKind(api_version="v1", kind=params) if params else None,
            match_constraints=k8s.MatchResources(object_selector=objects, resource_rules=list(rules)),
            match_conditions=conditions or None,
            variables=[k8s.Variable(name=each, expression=text) for each, text in (variables or {}).items()]
            or None,
            validations=[k8s.Validation(expression=expression, message_expression=message)],
        ),
    )
    our_namespace = k8s.LabelSelector(match_labels={"kubernetes.io/metadata.name": settings.namespace})
    k8s.KubeValidatingAdmissionPolicyBinding(
        chart,
        f"{name}-binding",
        metadata=meta,
        spec=k8s.ValidatingAdmissionPolicyBindingSpec(
            policy_name=name,
            param_ref=_param_ref(settings, params) if params else None,
            validation_actions=["Deny"],
            match_resources=k8s.MatchResources(namespace_selector=our_namespace),
        ),
    )


def _param_ref(settings: Settings, kind: str) -> k8s.ParamRef:
    if kind == "Namespace":
        return k8s.ParamRef(name=settings.namespace, parameter_not_found_action="Allow")
    instances = selector("postgres", settings.part_of)
    return k8s.ParamRef(namespace=settings.namespace, selector=instances, parameter_not_found_action="Allow")
