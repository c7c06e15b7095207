"""The base class of PostgresCluster and TodoApp: a construct that consists of named parts."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager

from cdk8s import ApiObject, Chart, JsonPatch
from constructs import Construct

from kube_flask.synth.constructs.api_objects import api_objects_below
from kube_flask.synth.constructs.expected_objects import record_objects
from kube_flask.synth.constructs.patches import apply_patches
from kube_flask.synth.settings import Settings, SettingsError
from kube_flask.synth.settings.sources import UsageError

__all__ = ["AddPart", "PartsConstruct", "as_usage_error", "fit_to_chart"]

AddPart = Callable[[Construct, Settings], None]
CLUSTER_SCOPED = (
    "Namespace",
    "PriorityClass",
    "ValidatingAdmissionPolicy",
    "ValidatingAdmissionPolicyBinding",
    "ValidatingWebhookConfiguration",
)


class PartsConstruct(Construct):
    """A construct whose objects are grouped into parts. In dist/, each part is one file."""

    def __init__(self, scope: Construct, id: str, settings: Settings, parts: Mapping[str, AddPart]) -> None:
        super().__init__(scope, id)
        self._settings = settings
        self._parts: dict[str, list[ApiObject]] = {}
        for name, add in parts.items():
            part = Construct(self, name)
            add(part, settings)
            self._parts[name] = api_objects_below(part)
        fit_to_chart(self.api_objects, Chart.of(self))
        record_objects(settings, self.api_objects, is_cluster=True)
        with as_usage_error():
            self._matched_patches = apply_patches(self, settings)

    @property
    def settings(self) -> Settings:
        """The validated settings, with all defaults. They are read-only."""
        return self._settings

    @property
    def namespace(self) -> str:
        """The namespace of the objects."""
        return self._settings.namespace

    @property
    def parts(self) -> Mapping[str, list[ApiObject]]:
        """The Kubernetes objects by part, such as `postgres` or `pgpool`."""
        return self._parts

    @property
    def api_objects(self) -> list[ApiObject]:
        """All Kubernetes objects, in an order in which they can be applied."""
        return [one for objects in self._parts.values() for one in objects]


@contextmanager
def as_usage_error() -> Iterator[None]:
    """Turn a SettingsError into a UsageError, the only exception that the constructs raise for invalid settings."""
    try:
        yield
    except SettingsError as error:
        raise UsageError(f"{error.setting} {error}") from None


def fit_to_chart(objects: list[ApiObject], chart: Chart) -> None:
    """Remove the namespace that cluster-scoped objects inherit from their chart."""
    namespace = chart.namespace
    for one in objects:
        if namespace and one.kind in CLUSTER_SCOPED:
            one.add_json_patch(JsonPatch.remove("/metadata/namespace"))
