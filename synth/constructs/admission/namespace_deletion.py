"""Admission rules that deny deleting the Namespace, so that `kubectl delete -f` keeps the volumes, also when repeated.

The Namespace must be in the manifests for an apply to work on an empty cluster, and deleting it would delete everything
in it. Kubernetes lets nothing deny the deletion of an admission policy, but a policy can deny that of a webhook
configuration. So there are two guards:

1. The first `kubectl delete -f` is denied by the policy, for the Namespace and for the webhook configuration. It
   deletes the policy, and an apply restores that.
2. Every further run is denied by the webhook configuration. Its finalizer keeps it, and the API server also evaluates a
   configuration that is marked for deletion. kubectl does not wait for the finalizer, because a deletion has failed.

To uninstall, the user removes the finalizer. The policy demands that, because kubectl would otherwise wait forever.
"""

from __future__ import annotations

from cdk8s_plus_33 import k8s
from constructs import Construct

from kube_flask.synth.constructs.admission.policy import add_policy, cluster_metadata, rule
from kube_flask.synth.settings import Settings
from kube_flask.synth.settings.prune_protection import NO_PRUNING, is_copy

__all__ = ["add_namespace_deletion_policy", "prune_protection_annotations"]

NAME = "keeps-data"
ANNOTATION, DELETE = "kube-flask/volumes", "delete"
"""The annotation, and its value, that allow deleting the Namespace."""
IS_ANNOTATED = f"oldObject.metadata.?annotations[?'{ANNOTATION}'].orValue('') == '{DELETE}'"
FINALIZER = "kube-flask/keeps-data"


def prune_protection_annotations(settings: Settings) -> dict[str, str]:
    """Return the annotations that protect the Namespace from pruning, unless a restored copy has it to itself."""
    return {} if is_copy(settings) and not settings.name else NO_PRUNING


def add_namespace_deletion_policy(chart: Construct, settings: Settings) -> None:
    """Add both guards, unless the deployment is a restored copy."""
    if is_copy(settings):
        return
    # kubectl deletes in file order, so the webhook configuration must come while the policy still exists.
    webhook = _add_webhook(chart, settings)
    of_webhook = rule(
        "admissionregistration.k8s.io", ["validatingwebhookconfigurations"], "DELETE", names=[webhook]
    )
    add_policy(
        chart,
        settings,
        NAME,
        rules=[rule("", ["namespaces"], "DELETE"), of_webhook],
        expression=f"request.kind.kind == 'Namespace' ? {IS_ANNOTATED} : "
        f"!('{FINALIZER}' in oldObject.metadata.?finalizers.orValue([]))",
        message=f"request.kind.kind == 'Namespace' ? '{_refusal(settings)}' : "
        "'it stays, to protect the namespace from a repeated kubectl delete -f. Leave it to keep the data. "
        "To remove it, after which that command CAN DELETE THE DATA without the annotation, first run: "
        f'kubectl patch validatingwebhookconfiguration {webhook} --patch "metadata: {{finalizers: null}}"\'',
    )


def _add_webhook(chart: Construct, settings: Settings) -> str:
    """Add a webhook configuration that needs no server, and return its name.

    Its match condition is false for an annotated Namespace. For any other it fails to evaluate, on which the API
    server denies the request and quotes the condition, with the message in it.
    """
    own = cluster_metadata(settings, NAME)
    # Argo CD and Flux must leave it with the Namespace, or they would wait for the finalizer.
    annotations = {**(own.annotations or {}), **NO_PRUNING}
    meta = k8s.ObjectMeta(name=own.name, labels=own.labels, annotations=annotations, finalizers=[FINALIZER])
    condition = f"{IS_ANNOTATED} ? false : bool(request.name + ': {_refusal(settings)}')"
    webhook = k8s.ValidatingWebhook(
        name=f"{NAME}.kube-flask.invalid",
        admission_review_versions=["v1"],
        side_effects="None",
        failure_policy="Fail",
        client_config=k8s.WebhookClientConfig(
            service=k8s.ServiceReference(name="kube-flask-never-called", namespace="kube-system", port=443)
        ),
        rules=[
            k8s.RuleWithOperations(
                api_groups=[""],
                api_versions=["v1"],
                resources=["namespaces"],
                operations=["DELETE"],
                scope="*",
            )
        ],
        # AKS and GKE rewrite a namespaceSelector, on which the next server-side apply would conflict.
        object_selector=k8s.LabelSelector(match_labels={"kubernetes.io/metadata.name": settings.namespace}),
        match_conditions=[k8s.MatchCondition(name="not-annotated", expression=condition)],
    )
    k8s.KubeValidatingWebhookConfiguration(chart, f"{NAME}-webhook", metadata=meta, webhooks=[webhook])
    return str(meta.name)


def _refusal(settings: Settings) -> str:
    namespace = settings.namespace
    return (
        f"the namespace was not deleted because it holds all data and passwords. "
        "To delete the data of every deployment in it on purpose: "
        f"kubectl annotate namespace {namespace} {ANNOTATION}={DELETE} && kubectl delete namespace {namespace}"
    )
