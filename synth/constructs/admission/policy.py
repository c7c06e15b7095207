"""What the API server itself refuses in a namespace, with a sentence: a ValidatingAdmissionPolicy and its binding."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from cdk8s import Chart
from cdk8s_plus_33 import k8s

from synth.constructs.pod import described
from synth.settings import Settings

__all__ = ["add_policy", "rule"]


def rule(group: str, resources: Sequence[str], *operations: str) -> k8s.NamedRuleWithOperations:
    """What a policy looks at; every list says all that the API server would fill in."""
    return k8s.NamedRuleWithOperations(
        api_groups=[group],
        api_versions=["v1"],
        resources=list(resources),
        operations=list(operations),
        scope="*",
    )


def add_policy(
    chart: Chart,
    settings: Settings,
    name: str,
    *,
    rules: Sequence[k8s.NamedRuleWithOperations],
    right: str,
    sentence: str,
    objects: k8s.LabelSelector | None = None,
    only_if: Mapping[str, str] | None = None,
    variables: Mapping[str, str] | None = None,
    failure_policy: str = "Fail",
) -> None:
    """Add the policy and bind it to our namespace; both are cluster-wide objects, hence the namespace in their name.

    right, sentence, only_if, variables: expressions in CEL. A request is refused with the sentence unless it is right.
    """
    name = f"{settings.namespace}-{name}"
    meta = k8s.ObjectMeta(name=name, labels=described(settings, "kube-flask"))
    conditions = [k8s.MatchCondition(name=each, expression=text) for each, text in (only_if or {}).items()]
    k8s.KubeValidatingAdmissionPolicy(
        chart,
        name,
        metadata=meta,
        spec=k8s.ValidatingAdmissionPolicySpec(
            failure_policy=failure_policy,
            match_constraints=k8s.MatchResources(object_selector=objects, resource_rules=list(rules)),
            match_conditions=conditions or None,
            variables=[k8s.Variable(name=each, expression=text) for each, text in (variables or {}).items()]
            or None,
            validations=[k8s.Validation(expression=right, message_expression=sentence)],
        ),
    )
    here = k8s.LabelSelector(match_labels={"kubernetes.io/metadata.name": settings.namespace})
    k8s.KubeValidatingAdmissionPolicyBinding(
        chart,
        f"{name}-binding",
        metadata=meta,
        spec=k8s.ValidatingAdmissionPolicyBindingSpec(
            policy_name=name,
            validation_actions=["Deny"],
            match_resources=k8s.MatchResources(namespace_selector=here),
        ),
    )
