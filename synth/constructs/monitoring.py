"""The PodMonitor and PrometheusRule for the Prometheus Operator, and the dashboard's ConfigMap for Grafana."""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any

from cdk8s import ApiObject, ApiObjectMetadata, JsonPatch
from cdk8s_plus_33 import k8s
from constructs import Construct

from kube_flask.synth import alerts, dashboard
from kube_flask.synth.constructs.metadata import object_metadata
from kube_flask.synth.dashboard_panels import thresholds
from kube_flask.synth.settings import Settings
from kube_flask.synth.settings.monitoring import NAME_LABEL

__all__ = ["add_monitoring", "pod_monitor"]

NAME, COMPONENT = "kube-flask", "monitoring"
OPERATOR_API = "monitoring.coreos.com/v1"
NO_SUBSTITUTION = {"kustomize.toolkit.fluxcd.io/substitute": "disabled"}
"""Flux's `postBuild` would replace the dashboard's `${...}` variables with empty strings."""


def add_monitoring(chart: Construct, settings: Settings) -> None:
    """Add the objects that the settings under `monitoring` enable. By default there are none."""
    if settings.monitoring.pod_monitor:
        _add_custom_resource(chart, settings, "PodMonitor", pod_monitor(settings))
    if settings.monitoring.alerts:
        _add_custom_resource(chart, settings, "PrometheusRule", alerts.rules(settings))
    if settings.monitoring.dashboard:
        model = dashboard.dashboard(settings.namespace, settings.name, thresholds(settings))
        k8s.KubeConfigMap(
            chart,
            "dashboard",
            metadata=_metadata(settings, f"{NAME}-dashboard", {"grafana_dashboard": "1"}, NO_SUBSTITUTION),
            # Grafana's sidecar writes all ConfigMaps into one folder, so each deployment needs its own file name.
            data={f"{model['uid']}.json": json.dumps(model, indent=1)},
        )


def pod_monitor(settings: Settings) -> dict[str, Any]:
    """Return the `spec` of the PodMonitor."""
    token = {"credentials": {"name": settings.secret, "key": "read-token"}}
    endpoints = [{"port": "agent", "authorization": token, **_tls(settings)}, {"port": "metrics"}]
    named = {"relabelings": [{"action": "replace", "targetLabel": NAME_LABEL, "replacement": settings.name}]}
    return {
        "selector": {"matchLabels": {"app.kubernetes.io/part-of": settings.part_of}},
        "podMetricsEndpoints": [one | named if settings.name else one for one in endpoints],
    }


def _tls(settings: Settings) -> dict[str, Any]:
    ca = {"secret": {"name": settings.tls_secret, "key": "ca.crt"}}
    return {"scheme": "https", "tlsConfig": {"serverName": settings.host("pgpool"), "ca": ca}}


def _metadata(
    settings: Settings, name: str, defaults: Mapping[str, str], annotations: Mapping[str, str]
) -> k8s.ObjectMeta:
    meta = object_metadata(settings, name, COMPONENT)
    labels = {**defaults, **settings.monitoring.labels, **(meta.labels or {})}
    return k8s.ObjectMeta(
        name=meta.name,
        namespace=meta.namespace,
        labels=labels,
        annotations={**annotations, **(meta.annotations or {})},
    )


def _add_custom_resource(chart: Construct, settings: Settings, kind: str, spec: Mapping[str, Any]) -> None:
    meta = _metadata(settings, NAME, {}, {})
    metadata = ApiObjectMetadata(
        name=meta.name, namespace=meta.namespace, labels=meta.labels, annotations=meta.annotations
    )
    resource = ApiObject(chart, kind, api_version=OPERATOR_API, kind=kind, metadata=metadata)
    resource.add_json_patch(JsonPatch.add("/spec", spec))
