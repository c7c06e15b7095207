"""Read the Helm releases of an Argo CD Application or a Flux HelmRelease."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from kube_flask.commands.import_.documents import parse_values
from kube_flask.commands.import_.values import at, child, items, mapping, merged, nested, text
from kube_flask.synth.settings.input_limits import MAX_DEPTH, TOO_DEEP
from kube_flask.synth.settings.sources import UsageError

__all__ = ["ARGO_CD", "FLUX", "Declared", "Fetch", "declared_releases", "flux_values"]

ARGO_CD, FLUX = "Application", "HelmRelease"
Fetch = Callable[[str, str, str], Mapping[str, str]]
"""Returns the data of a ConfigMap or Secret in the cluster, given its kind, name and namespace."""


@dataclass(frozen=True)
class Declared:
    """A Helm release of any chart, as a GitOps tool declares it."""

    origin: str
    name: str = ""
    namespace: str = ""
    chart: str = ""
    version: str = ""
    values: Mapping[Any, Any] = field(default_factory=dict)
    files: tuple[str, ...] = ()
    """Files and ConfigMaps with further values, which the inline values override."""
    secrets: tuple[str, ...] = ()
    """Secrets with further values."""
    object: str = ""
    """`KIND/NAME/NAMESPACE` of the object that declares the release."""
    source: str = "spec"
    """The dotted key of `spec` in that object."""
    spec: Mapping[Any, Any] = field(default_factory=dict)
    """The source of an Application, or the spec of a HelmRelease."""
    is_in_git: bool = False
    """Whether the chart is a folder in a Git repository."""

    @property
    def kind(self) -> str:
        """ARGO_CD, FLUX, or nothing for values files."""
        return self.object.partition("/")[0]


def declared_releases(documents: Sequence[Mapping[Any, Any]]) -> Iterator[Declared]:
    """Yield the releases that these Kubernetes objects declare. Raises UsageError."""
    documents = _with_patches(documents)
    for one in documents:
        if one["kind"] == ARGO_CD:
            several = {
                f"spec.sources[{index}]": each for index, each in enumerate(items(at(one, "spec.sources")))
            }
            sources = several or {"spec.source": at(one, "spec.source")}
            yield from (
                _argo_cd(one, key, each) for key, each in sources.items() if _may_be_chart(mapping(each))
            )
        elif one["kind"] == FLUX:
            yield _flux(one, documents)


def _with_patches(documents: Sequence[Mapping[Any, Any]]) -> list[Mapping[Any, Any]]:
    """Merge each object into an earlier one of its name, as Kustomize does. Either may leave the namespace out."""
    by_name: dict[tuple[str, str], list[Mapping[Any, Any]]] = {}
    for one in documents:
        earlier = by_name.setdefault((text(one["kind"]), text(at(one, "metadata.name"))), [])
        for index, base in enumerate(earlier):
            if len({text(at(each, "metadata.namespace")) for each in (base, one)} - {""}) < 2:
                earlier[index] = merged(base, one)
                break
        else:
            earlier.append(one)
    return [one for objects in by_name.values() for one in objects]


def _may_be_chart(source: Mapping[Any, Any]) -> bool:
    """Return false for a source that only lends its files to another one."""
    return bool(source.get("chart") or source.get("helm") or (source and not source.get("ref")))


def _object(one: Mapping[Any, Any]) -> str:
    names = (text(at(one, key)).replace("/", "") for key in ("kind", "metadata.name", "metadata.namespace"))
    return "/".join(names)


def _argo_cd(application: Mapping[Any, Any], key: str, source: Mapping[Any, Any]) -> Declared:
    name, helm = text(at(application, "metadata.name")), mapping(source.get("helm"))
    origin = f"the Application {name}"
    # Argo CD ignores `values` if there is a `valuesObject`.
    inline = mapping(helm.get("valuesObject")) or parse_values(helm.get("values"), f"{origin}: helm.values")
    path = text(source.get("path")).removeprefix(".") if not source.get("chart") else ""
    is_in_git = not source.get("chart") and not text(source.get("repoURL")).startswith("oci://")
    # The files of a packaged chart are inside the package, except those of another source, which start with `$`.
    files = [text(one) for one in items(helm.get("valueFiles")) if is_in_git or text(one).startswith("$")]
    chart = text(source.get("chart")) or (path or text(source.get("repoURL"))).rstrip("/").rpartition("/")[2]
    return Declared(
        origin,
        name=text(helm.get("releaseName")) or name,
        namespace=text(helm.get("namespace") or at(application, "spec.destination.namespace")),
        # A folder's name need not be that of its chart.
        chart="" if is_in_git else chart,
        version="" if is_in_git else text(source.get("targetRevision")),
        values=_with_parameters(inline, items(helm.get("parameters")), origin),
        files=tuple(files),
        object=_object(application),
        source=key,
        spec=source,
        is_in_git=is_in_git,
    )


def _with_parameters(values: Mapping[Any, Any], parameters: Sequence[Any], origin: str) -> dict[Any, Any]:
    r"""Apply parameters as `helm --set` does: `\.` is a dot within a name, and `[0]` is an item of a list."""
    found = merged(values)
    for one in map(mapping, parameters):
        steps = re.findall(r"\[\d{1,3}\]|(?:\\\.|[^.\[])+", text(one.get("name")))
        _require_shallow(steps, f"{origin}: a parameter")
        value: Any = text(one.get("value"))
        if not one.get("forceString"):
            is_number = re.fullmatch(r"0|[1-9]\d{0,14}", value)
            value = (
                int(value) if is_number else {"true": True, "false": False, "null": None}.get(value, value)
            )
        if steps and not steps[0].startswith("["):
            found = _set(found, steps, value)
    return found


def _require_shallow(steps: Sequence[str], what: str) -> None:
    if len(steps) > MAX_DEPTH:
        raise UsageError(f"{what} {TOO_DEEP}")


def _set(tree: Any, steps: Sequence[str], value: Any) -> Any:
    if not steps:
        return value
    if steps[0].startswith("["):
        index = int(steps[0][1:-1])
        padded = [*items(tree), *[None] * (index + 1 - len(items(tree)))]
        return [*padded[:index], _set(padded[index], steps[1:], value), *padded[index + 1 :]]
    name = steps[0].replace("\\.", ".")
    return {**mapping(tree), name: _set(mapping(tree).get(name), steps[1:], value)}


def flux_values(release: Declared, fetch: Fetch) -> dict[Any, Any]:
    """Return a HelmRelease's values, including those that it takes from the cluster. Raises UsageError."""
    layers, targeted = [], []
    for one in map(mapping, items(release.spec.get("valuesFrom"))):
        kind, name = text(one.get("kind")), text(one.get("name"))
        data = fetch(kind, name, release.object.rpartition("/")[2]).get(
            text(one.get("valuesKey")) or "values.yaml"
        )
        if data is None and not one.get("optional"):
            raise UsageError(
                f"{release.origin} takes values from the {kind} {name}, but the cluster lacks them"
            )
        if path := text(one.get("targetPath")):
            _require_shallow(path.split("."), f"{release.origin}: a targetPath")
            targeted += [] if data is None else [nested(path, data)]
        else:
            layers.append(parse_values(data, f"the {kind} {name}"))
    return merged(*layers, mapping(release.spec.get("values")), *targeted)


def _flux(release: Mapping[Any, Any], documents: Sequence[Mapping[Any, Any]]) -> Declared:
    name, target = text(at(release, "metadata.name")), text(at(release, "spec.targetNamespace"))
    layers, targeted, files, secrets = [], [], [], []
    for reference in map(mapping, items(at(release, "spec.valuesFrom"))):
        source, path = text(reference.get("name")), text(reference.get("targetPath"))
        found = [one for one in documents if (one["kind"], at(one, "metadata.name")) == ("ConfigMap", source)]
        data = at(found[0], child("data", reference.get("valuesKey") or "values.yaml")) if found else None
        if reference.get("kind") == "Secret":
            secrets += [] if path.lower().endswith(("password", "passwords")) else [source]
        elif data is None:
            files += [] if reference.get("optional") else [f"the ConfigMap {source}"]
        elif path:
            _require_shallow(path.split("."), f"the HelmRelease {name}: a targetPath")
            targeted.append(nested(path, data))
        else:
            layers.append(parse_values(data, f"the ConfigMap {source}"))
    chart = text(at(release, "spec.chart.spec.chart") or at(release, "spec.chartRef.name"))
    return Declared(
        f"the HelmRelease {name}",
        name=text(at(release, "spec.releaseName")) or (f"{target}-{name}" if target else name),
        namespace=target or text(at(release, "metadata.namespace")),
        chart=chart,
        version=text(at(release, "spec.chart.spec.version")),
        values=merged(*layers, mapping(at(release, "spec.values")), *targeted),
        files=tuple(files),
        secrets=tuple(secrets),
        object=_object(release),
        spec=mapping(release.get("spec")),
        is_in_git=at(release, "spec.chart.spec.sourceRef.kind") == "GitRepository",
    )
