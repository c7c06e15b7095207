"""Admission rules that deny deleting the Namespace, so that `kubectl delete -f` keeps the volumes, also when repeated.

The Namespace must be in the manifests for an apply to work on an empty cluster, and deleting it would delete everything
in it. Kubernetes lets nothing deny the deletion of an admission policy, but a policy can deny that of a webhook
configuration. So there are two guards:

1. The first `kubectl delete -f` is denied by the policy, for the Namespace and for the webhook configuration. It
   deletes the policy, and an apply restores that.
2. Every further run is denied by the webhook configuration. Its finalizer keeps it, and the API server also evaluates a
   configuration that is marked for deletion. kubectl does not wait for the finalizer, because a deletion has failed.

`kube-flask uninstall` leaves both guards with the data. With --delete-data it removes the finalizer first. The policy
demands that, because kubectl would otherwise wait forever.
"""

from __future__ import annotations

from cdk8s import JsonPatch
from cdk8s_plus_33 import k8s
from constructs import Construct

from kube_flask.synth import namespace_guard
from kube_flask.synth.constructs.admission.policy import add_policy, cluster_metadata, rule
from kube_flask.synth.namespace_guard import FINALIZER, IS_ANNOTATED, NAME, refusal
from kube_flask.synth.settings import Settings
from kube_flask.synth.settings.prune_protection import NO_PRUNING, is_disposable

__all__ = ["add_namespace_deletion_policy", "prune_protection_annotations"]


def prune_protection_annotations(settings: Settings) -> dict[str, str]:
    """Return the annotations that protect the Namespace from pruning, unless a clone has it to itself."""
    return {} if is_disposable(settings) and not settings.name else NO_PRUNING


def add_namespace_deletion_policy(chart: Construct, settings: Settings) -> None:
    """Add both guards, unless the deployment is a clone."""
    if is_disposable(settings):
        return
    # kubectl deletes in file order, so the webhook configuration must come while the policy still exists.
    webhook = _add_webhook(chart, settings)
    of_webhook = rule(
        "admissionregistration.k8s.io", ["validatingwebhookconfigurations"], "DELETE", names=[webhook]
    )
    name = f" --name {settings.name}" if settings.name else ""
    add_policy(
        chart,
        settings,
        NAME,
        rules=[rule("", ["namespaces"], "DELETE"), of_webhook],
        expression=f"request.kind.kind == 'Namespace' ? {IS_ANNOTATED} : "
        f"!('{FINALIZER}' in oldObject.metadata.?finalizers.orValue([]))",
        message=f"request.kind.kind == 'Namespace' ? '{refusal(settings.namespace)}' : "
        "'it stays, to protect the namespace from a repeated kubectl delete -f. Leave it to keep the data. "
        f"To delete the data with it: kube-flask uninstall --namespace {settings.namespace}{name} --delete-data'",
    )


def _add_webhook(chart: Construct, settings: Settings) -> str:
    """Add the webhook configuration, and return its name."""
    own = cluster_metadata(settings, NAME)
    # Argo CD and Flux must leave it with the Namespace, or they would wait for the finalizer.
    annotations = {**(own.annotations or {}), **NO_PRUNING}
    meta = k8s.ObjectMeta(name=own.name, labels=own.labels, annotations=annotations, finalizers=[FINALIZER])
    configuration = k8s.KubeValidatingWebhookConfiguration(chart, f"{NAME}-webhook", metadata=meta)
    configuration.add_json_patch(JsonPatch.add("/webhooks", [namespace_guard.webhook(settings.namespace)]))
    return str(meta.name)
