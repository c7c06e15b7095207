"""Find the release in the files that the user names."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

from kube_flask.commands.import_ import workloads
from kube_flask.commands.import_.documents import is_object, read_documents
from kube_flask.commands.import_.gitops import FLUX, Declared, Fetch, declared_releases, flux_values
from kube_flask.commands.import_.old_chart import LocalChart
from kube_flask.commands.import_.other_tools import LIVE, advice_for_document, advice_for_file
from kube_flask.commands.import_.release import CHART, Release
from kube_flask.commands.import_.subchart import TOP, find_key, values_at
from kube_flask.commands.import_.values import at, items, merged, text
from kube_flask.synth.settings.sources import UsageError

__all__ = ["chart_folder", "release_in", "values_in"]


def release_in(
    files: Sequence[Path],
    name: str = "",
    namespace: str = "",
    key: str | None = None,
    local: LocalChart | None = None,
) -> Release:
    """Return the release that the files describe. The other arguments are the options. Raises UsageError."""
    by_file, advice = _documents(files)
    objects = [one for _, one in by_file if is_object(one)]
    layers = [one for _, one in by_file if not is_object(one)]
    with_values = [file for file, one in by_file if not is_object(one)]
    origin = ", ".join(map(str, dict.fromkeys(file for file, _ in by_file) or files))
    declared = list(declared_releases(objects))
    rendered = workloads.releases(objects)
    if not declared and not rendered:
        _refuse_unread(objects, advice, origin)
    if not declared and rendered:
        found = [workloads.release_of(objects, one, origin) for one in rendered]
    else:
        declared = [replace(one, origin=f"{one.origin} in {origin}") for one in declared] or [
            Declared(origin)
        ]
        declared = [one for one in declared if one.name == name] or declared
        chart = local.document("Chart.yaml") if local else _chart_beside(files)
        if local and local.is_parent:
            layers = [local.document("values.yaml"), *layers] if layers or not declared[0].files else []
        found = [
            release for one in declared if (release := _release(one, layers, chart, key, len(declared) == 1))
        ]
    found = [one for one in found if one.name == name] or found
    if len({one.name for one in found}) == 1:
        found = [one for one in found if one.namespace == namespace] or found
    if len(found) > 1:
        raise UsageError(f"{origin}: {_choice(found)}")
    if advice and not any(one.values or one.version for one in found):
        raise UsageError(advice[0])
    if not found:
        raise UsageError(
            f"{origin}: has no values of Bitnami's postgresql-ha chart; add its parent chart's values.yaml, name their "
            f"place with --key (`{TOP}` for the top), or {LIVE}"
        )
    notes = [f"Not read, so the settings lack whatever it changes in the release: {one}." for one in advice]
    if rendered and declared:
        notes.append("The rendered objects were not read. The settings come from the declared values alone.")
    elif rendered and layers:
        notes.append("The values files were not read. The settings come from the rendered objects alone.")
    return replace(
        found[0],
        notes=(*notes, *found[0].notes),
        name=name or found[0].name,
        namespace=namespace or found[0].namespace,
        values_file=with_values[-1] if with_values else None,
    )


def values_in(files: Sequence[Path], name: str, fetch: Fetch) -> dict[Any, Any]:
    """Return all values with which Argo CD or Flux renders the release. Raises UsageError."""
    documents = [one for _, one in _documents(files)[0]]
    layers = [one for one in documents if not is_object(one)]
    declared = list(declared_releases([one for one in documents if is_object(one)]))
    declared = [one for one in declared if one.name == name] or declared
    if not declared:
        return merged(*layers)
    # An Application can have further sources, such as a folder of plain manifests.
    found = max(declared, key=lambda one: bool(one.values or one.files))
    return flux_values(found, fetch) if found.kind == FLUX else merged(*layers, found.values)


def _documents(files: Sequence[Path]) -> tuple[list[tuple[Path, Mapping[Any, Any]]], list[str]]:
    """Return the documents that can describe a release with their files, and a message for each of another tool."""
    documents, messages = [], []
    for file in files:
        if advice := advice_for_file(file):
            raise UsageError(f"{file}: {advice}")
        for one in read_documents(file):
            if advice := advice_for_document(one):
                messages.append(f"{file}: {advice}")
            else:
                documents.append((file, one))
    return documents, messages


def _refuse_unread(objects: Sequence[Mapping[Any, Any]], advice: Sequence[str], origin: str) -> None:
    """Refuse documents that give no release. Without them, the values would pass for those of a plain Helm release."""
    if advice:
        raise UsageError(advice[0])
    if kinds := ", ".join(sorted({text(one["kind"]) for one in objects})):
        raise UsageError(
            f"{origin}: has no values of Bitnami's postgresql-ha chart in its objects ({kinds}); pass only values "
            f"files, an Application, a HelmRelease or the output of `helm template`, or {LIVE}"
        )


def _choice(releases: Sequence[Release]) -> str:
    if len({one.name for one in releases}) > 1:
        return f"has the releases {' and '.join(one.name for one in releases)}; choose one with --release"
    namespaces = " and ".join(one.namespace for one in releases)
    return f"has the release {releases[0].name} in the namespaces {namespaces}; choose one with --namespace"


def _release(
    declared: Declared, layers: Sequence[Mapping[Any, Any]], chart: Any, key: str | None, is_alone: bool
) -> Release | None:
    """Return the release of postgresql-ha that is, or is part of, the declared one."""
    is_chart = declared.chart.rpartition("/")[2] == CHART
    # Values files do not say to which of several releases they belong.
    takes_layers = is_alone or is_chart or bool(declared.files)
    values = merged(*(layers if takes_layers else ()), declared.values)
    dependencies = [one for one in items(at(chart, "dependencies")) if at(one, "name") == CHART]
    versions = {text(one.get("alias") or CHART): text(one.get("version")) for one in dependencies}
    if key is None:
        try:
            key = find_key(values)
        except UsageError as error:
            raise UsageError(f"{declared.origin}: {error}") from None
        if not key and len(versions) == 1:
            [key] = versions
        elif key is None and is_chart:
            key = ""
    elif key == TOP:
        key = ""
    elif not isinstance(at(values, key), Mapping):
        if is_alone:
            raise UsageError(f"{declared.origin}: has no values under {key}; check --key")
        return None
    if declared.files and not layers and (key is not None or is_alone):
        missing = ", ".join(declared.files)
        raise UsageError(
            f"{declared.origin}: takes values from {missing}; add them as further files, or {LIVE}"
        )
    if key is None:
        return None
    own_version = text(at(chart, "version")) if at(chart, "name") == CHART else ""
    return Release(
        values_at(values, key),
        declared.origin,
        declared.name,
        declared.namespace,
        key,
        chart_name=key.rpartition(".")[2] or CHART,
        version=versions.get(key, "") if key else own_version or (declared.version if is_chart else ""),
        declared=declared if declared.kind else None,
        notes=_notes(
            declared,
            is_subchart=bool(key),
            has_defaults=bool(versions),
            ignores_files=bool(layers) and not takes_layers,
        ),
    )


def _notes(
    declared: Declared, *, is_subchart: bool, has_defaults: bool, ignores_files: bool
) -> tuple[str, ...]:
    notes = [f"The Secret {one} holds more values, which were not read." for one in declared.secrets]
    if ignores_files:
        notes.append("The values files were not read, because the release is one of several and names none.")
    if declared.spec.get("postRenderers"):
        notes.append(
            "The postRenderers were not read, so the settings lack what they change. From step 1, they also apply to "
            "kube-flask's objects, unless their targets have names."
        )
    if is_subchart and not has_defaults:
        notes.append(
            "The parent chart's own values.yaml may set the user, the database and more. Name that chart with "
            f"--chart, or {LIVE}."
        )
    return tuple(notes)


def chart_folder(files: Sequence[Path]) -> Path | None:
    """Return the folder of the chart whose own values.yaml is among the files."""
    own = (one.parent for one in files if one.name == "values.yaml" and one.with_name("Chart.yaml").is_file())
    return next(own, None)


def _chart_beside(files: Sequence[Path]) -> Mapping[Any, Any]:
    """Return the Chart.yaml of that folder. It gives the subchart's alias and version."""
    return merged(*read_documents(folder / "Chart.yaml")) if (folder := chart_folder(files)) else {}
