"""Find the new pods that the old pods' required anti-affinity keeps off their nodes.

The scheduler applies a running pod's rule to every later pod that the rule selects, whatever that pod's own rules are.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from kube_flask.commands.import_.pods import HOST, PARTS, REQUIRED
from kube_flask.commands.import_.release import Release
from kube_flask.commands.import_.values import at, is_on, items, mapping, text

__all__ = ["repelled"]

Labels = Mapping[str, str]
INCLUDES = re.compile(r"\{\{.*\b(include|template|toYaml)\b")


def repelled(release: Release, manifests: Iterable[Mapping[Any, Any]]) -> Iterator[str]:
    """Yield a check for each rule of the old pods that selects pods of these manifests."""
    # The Jobs have no labels of the user's that the instances lack.
    pods = {
        text(at(one, "metadata.name")): mapping(at(one, "spec.template.metadata.labels"))
        for one in manifests
        if one.get("kind") in ("Deployment", "StatefulSet")
    }
    has_witness = is_on(at(release.values, "witness.create"))
    for part in (*PARTS, "witness") if has_witness else PARTS:
        template = release.text(f"{part}.affinity")
        # An included template, such as the chart's own preset, can hold a required rule too.
        if ("podAntiAffinity" in template and REQUIRED in template) or INCLUDES.search(template):
            yield (
                f"{part}.affinity is a template, so its required anti-affinity was not checked. If it selects the "
                "new pods, they stay Pending in step 1. Import the output of `helm template` to check that."
            )
        for term in _required_terms(release, part):
            if names := [name for name, labels in pods.items() if _selects(term, labels, release.namespace)]:
                yield _check(release, part, term, names)


def _required_terms(release: Release, part: str) -> list[Any]:
    if affinity := at(release.values, f"{part}.affinity"):
        return items(at(affinity, f"podAntiAffinity.{REQUIRED}"))
    if release.text(f"{part}.antiAffinity", f"{part}.podAntiAffinityPreset") != "hard":
        return []
    labels = release.pgpool_labels | {"app.kubernetes.io/component": part}
    return [{"topologyKey": HOST, "labelSelector": {"matchLabels": labels}}]


def _requirements(term: Any) -> list[tuple[str, str, list[str]]]:
    """Return the key, the operator and the values of each condition of the term's selector."""
    labels = mapping(at(term, "labelSelector.matchLabels"))
    return [(str(key), "In", [text(value)]) for key, value in labels.items()] + [
        (text(at(one, "key")), text(at(one, "operator")), [text(each) for each in items(at(one, "values"))])
        for one in items(at(term, "labelSelector.matchExpressions"))
    ]


def _selects(term: Any, labels: Labels, namespace: str) -> bool:
    namespaces = [text(one) for one in items(at(term, "namespaces"))]
    if namespaces and not _may_be_in(namespace, namespaces) and at(term, "namespaceSelector") is None:
        return False
    return at(term, "labelSelector") is not None and all(
        {
            "In": key in labels and _may_be_in(labels[key], values),
            "NotIn": labels.get(key) not in values,
            "Exists": key in labels,
            "DoesNotExist": key not in labels,
        }.get(operator, False)
        for key, operator, values in _requirements(term)
    )


def _may_be_in(value: str, values: list[str]) -> bool:
    # The chart renders templates in `affinity`, and their results are unknown here.
    return value in values or any("{{" in one for one in values)


def _other_remedy(release: Release, part: str, term: Any) -> str:
    """Return what helps apart from further nodes, or an empty string."""
    copied = {
        name
        for key in ("commonLabels", *(f"{one}.podLabels" for one in PARTS))
        for name in mapping(at(release.values, key))
        # The forwarders have the chart's own labels whatever the settings say.
        if not str(name).startswith("app.kubernetes.io/")
    }
    for key, operator, _ in _requirements(term):
        if key in copied and operator in ("In", "Exists"):
            # The old instances still run in step 3, which restarts the new pods.
            return f", or keep the label {key} out of the settings until after step 4"
    return ", or lower pgpool.replicaCount until two are free" if part == "pgpool" else ""


def _check(release: Release, part: str, term: Any, names: list[str]) -> str:
    topology = text(at(term, "topologyKey"))
    place = "node" if topology == HOST else topology
    keys = ", ".join(key for key, _, _ in _requirements(term))
    return (
        f"The required anti-affinity of the old {part} pods selects the new pods of {', '.join(names)} (by "
        f"{keys or 'an empty selector'}). They stay Pending in step 1 on every {place} that has an old {part} pod. "
        f"Before step 1, add nodes elsewhere{_other_remedy(release, part, term)}."
    )
