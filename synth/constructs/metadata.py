"""Labels, selectors and annotations of the Kubernetes objects."""

from __future__ import annotations

import hashlib
from collections.abc import Mapping

from cdk8s_plus_33 import k8s

from kube_flask.synth.settings import RELEASE, Pods, Settings
from kube_flask.synth.settings.mesh import OPT_OUT_ANNOTATIONS, opt_out_labels

__all__ = [
    "DEFAULT_CONTAINER",
    "PLATFORM",
    "checksum",
    "namespace_labels",
    "object_metadata",
    "platform_annotation",
    "pod_annotations",
    "pod_labels",
    "pod_metadata",
    "recommended_labels",
    "selector",
    "selector_labels",
]

PLATFORM = "kube-flask/platform"
"""An annotation on every object that identifies its deployment: the names of the database cluster and the Secret."""
DEFAULT_CONTAINER = "kubectl.kubernetes.io/default-container"
"""Without this annotation, `kubectl exec` prints a notice for every pod that has an init container."""


def selector_labels(component: str, part_of: str = "kube-flask") -> dict[str, str]:
    """Return the labels that select a component's pods. They must never change, because selectors are immutable."""
    return {"app.kubernetes.io/name": component, "app.kubernetes.io/part-of": part_of}


def recommended_labels(settings: Settings, component: str) -> dict[str, str]:
    """Return all labels that Kubernetes recommends for an object."""
    return _unversioned_labels(settings, component) | {"app.kubernetes.io/version": RELEASE}


def namespace_labels(settings: Settings) -> dict[str, str]:
    """Return the Namespace's labels. They ignore the setting `name`, as every deployment in it applies them."""
    shared = selector_labels("kube-flask") | {"app.kubernetes.io/instance": settings.namespace}
    return recommended_labels(settings, "kube-flask") | shared


def _unversioned_labels(settings: Settings, component: str) -> dict[str, str]:
    """Return the recommended labels except the version, which would restart every pod at each release."""
    return selector_labels(component, settings.part_of) | {
        "app.kubernetes.io/component": component,
        "app.kubernetes.io/instance": settings.name or settings.namespace,
        "app.kubernetes.io/managed-by": "kube-flask",
    }


def selector(component: str, part_of: str = "kube-flask") -> k8s.LabelSelector:
    """Return the selector for a component's pods."""
    return k8s.LabelSelector(match_labels=selector_labels(component, part_of))


def object_metadata(settings: Settings, name: str, component: str | None = None) -> k8s.ObjectMeta:
    """Return an object's prefixed name, namespace, labels and annotation. `component` defaults to the name."""
    return k8s.ObjectMeta(
        name=settings.named(name),
        namespace=settings.namespace,
        labels=recommended_labels(settings, component or name),
        annotations=platform_annotation(settings),
    )


def platform_annotation(settings: Settings) -> dict[str, str]:
    """Return the annotation that tells apart two deployments that were given the same namespace."""
    return {PLATFORM: f"{settings.cluster}/{settings.secret}"}


def pod_metadata(
    settings: Settings,
    component: str,
    pods: Pods,
    config: Mapping[str, str] | None = None,
    container: str = "",
) -> k8s.ObjectMeta:
    """Return a pod's labels and annotations: the user's, kube-flask's, and a checksum of `config`.

    `container` is kubectl's default container, for a pod that has several.
    """
    annotations = {DEFAULT_CONTAINER: container} if container else {}
    annotations |= pod_annotations(pods)
    annotations |= {"checksum/config": checksum(config)} if config else {}
    return k8s.ObjectMeta(
        labels=pod_labels(pods) | _unversioned_labels(settings, component), annotations=annotations
    )


def pod_labels(pods: Pods) -> dict[str, str]:
    """Return the user's labels for a pod, and the opt-outs of service meshes that the user has not overridden."""
    return opt_out_labels(pods.labels, pods.annotations) | pods.labels


def pod_annotations(pods: Pods) -> dict[str, str]:
    """Return the user's annotations for a pod, and the opt-outs of service meshes that the user has not overridden."""
    return OPT_OUT_ANNOTATIONS | pods.annotations


def checksum(data: Mapping[str, str]) -> str:
    """Return a digest of a ConfigMap's data. As a pod template annotation, it triggers a rollout on a change."""
    text = "\0".join(f"{key}\0{value}" for key, value in sorted(data.items()))
    return hashlib.sha256(text.encode()).hexdigest()[:16]
