"""Find the new pods that the old pods' required anti-affinity keeps off their nodes.

The scheduler applies a running pod's rule to every later pod that the rule selects, whatever that pod's own rules are.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from kube_flask.commands.import_.pods import HOST, PARTS, REQUIRED
from kube_flask.commands.import_.release import Release
from kube_flask.commands.import_.values import at, items, mapping, text

__all__ = ["repelled"]

Labels = Mapping[str, str]


def repelled(release: Release, manifests: Iterable[Mapping[Any, Any]]) -> Iterator[str]:
    """Yield a check for each rule of the old pods that selects pods of these manifests."""
    # The Jobs have no labels of the user's that the instances lack.
    pods = {
        text(at(one, "metadata.name")): mapping(at(one, "spec.template.metadata.labels"))
        for one in manifests
        if one.get("kind") in ("Deployment", "StatefulSet")
    }
    for part in PARTS:
        template = release.text(f"{part}.affinity")
        if "podAntiAffinity" in template and REQUIRED in template:
            yield (
                f"{part}.affinity is a template, so its required anti-affinity was not checked. If it selects the "
                "new pods, they stay Pending in step 1. Import the output of `helm template` to check that."
            )
        for term in _required_terms(release, part):
            if names := [name for name, labels in pods.items() if _selects(term, labels, release.namespace)]:
                yield _check(part, term, names)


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


def _check(part: str, term: Any, names: list[str]) -> str:
    topology = text(at(term, "topologyKey"))
    place = "node" if topology == HOST else topology
    keys = ", ".join(key for key, _, _ in _requirements(term))
    advice = (
        "lower pgpool.replicaCount until two are free"
        if part == "pgpool"
        else "keep those labels out of the settings until step 3"
    )
    return (
        f"The required anti-affinity of the old {part} pods selects the new pods of {', '.join(names)} (by "
        f"{keys or 'an empty selector'}). They stay Pending in step 1 on every {place} that has an old {part} pod. "
        f"Before step 1, add nodes elsewhere, or {advice}."
    )
