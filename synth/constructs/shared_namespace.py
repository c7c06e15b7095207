"""Give a chart one Namespace object for all of its constructs, ahead of the objects in that namespace."""

from __future__ import annotations

from cdk8s import ApiObject, ApiObjectMetadata, Chart
from constructs import Construct

from kube_flask.synth.constructs.api_objects import api_objects_below
from kube_flask.synth.constructs.parts import fit_to_chart
from kube_flask.synth.settings.prune_protection import (
    NO_PRUNING,
    SYNC_OPTIONS,
    harmful,
    is_protected,
    protected,
)
from kube_flask.synth.settings.sources import to_stderr

__all__ = ["share_namespace"]


def share_namespace(owner: Construct, namespace: ApiObject) -> ApiObject:
    """Replace a construct's Namespace object with the chart's, which is created if necessary, and return that.

    The object moves out of the construct because other objects must depend on it. Inside the construct, it would
    inherit the construct's dependencies, and a dependency on a Secret in the same namespace would be a cycle.
    """
    chart, name, metadata = Chart.of(owner), namespace.name, namespace.to_json()["metadata"]
    assert namespace.node.scope is not None
    namespace.node.scope.node.try_remove_child(namespace.node.id)
    shared = _find(chart, name) or _create(chart, name)
    present = shared.to_json()["metadata"]
    for field, add in (
        ("labels", shared.metadata.add_label),
        ("annotations", shared.metadata.add_annotation),
    ):
        for key, value in metadata.get(field, {}).items():
            # The chart's labels yield to kube-flask's, by which the admission policies select the Namespace.
            if present.get(field, {}).get(key) in (None, chart.labels.get(key)):
                add(key, value)
    if is_protected(annotations := metadata.get("annotations", {})):
        _protect(shared, present.get("annotations", {}), annotations[SYNC_OPTIONS])
    owner.node.add_dependency(shared)
    return shared


def _protect(namespace: ApiObject, present: dict[str, str], options: str) -> None:
    """Add the protection from pruning to a Namespace that may have the same annotations with other values."""
    merged = protected({SYNC_OPTIONS: f"{present.get(SYNC_OPTIONS, '')},{options}"})
    for key in NO_PRUNING:
        namespace.metadata.add_annotation(key, merged[key])
    for key in harmful(present):
        outcome = "it is overruled" if key in NO_PRUNING else "remove it"
        to_stderr(f"{namespace.node.path}: {key} would let a GitOps tool delete all data; {outcome}")


def _find(chart: Chart, name: str) -> ApiObject | None:
    """Return the chart's Namespace with this name. Other charts do not count: they may be for other clusters."""
    namespaces = (one for one in api_objects_below(chart) if one.kind == "Namespace")
    return next((one for one in namespaces if one.name == name and one.chart is chart), None)


def _create(chart: Chart, name: str) -> ApiObject:
    created = ApiObject(
        chart,
        f"kube-flask-namespace-{name}",
        api_version="v1",
        kind="Namespace",
        metadata=ApiObjectMetadata(name=name),
    )
    fit_to_chart([created], chart)
    if chart.namespace:
        # The user's objects are in this namespace too, including those that were created earlier.
        chart.add_dependency(created)
    return created
