"""The annotations that keep Argo CD and Flux from deleting all data, and Argo CD from syncing a wrong commit."""

from __future__ import annotations

from collections.abc import Mapping

from kube_flask.synth.settings.model import Settings

__all__ = [
    "APPLIED_FIRST",
    "NO_PRUNING",
    "SYNC_OPTIONS",
    "confirmed_pruning",
    "harmful",
    "is_disposable",
    "is_protected",
    "protected",
]

SYNC_OPTIONS, FLUX_PRUNE = "argocd.argoproj.io/sync-options", "kustomize.toolkit.fluxcd.io/prune"
NO_PRUNING = {SYNC_OPTIONS: "Prune=false,Delete=false", FLUX_PRUNE: "disabled"}
"""The admission policy is not enough, because these tools may delete it first."""
HOOKS = ("argocd.argoproj.io/hook", "helm.sh/hook")
"""Argo CD deletes an object that is a hook before each sync."""
APPLIED_FIRST = {"argocd.argoproj.io/sync-wave": "-1"}
"""For the agents' ConfigMap. If an admission policy denies it, Argo CD applies and prunes nothing after it."""


def is_disposable(settings: Settings) -> bool:
    """Return whether this deployment is a clone. Any other restored copy may hold the only current data."""
    return settings.backup.read_only


def confirmed_pruning(settings: Settings) -> dict[str, str]:
    """Return the annotations of the instances' StatefulSet with which another `name` or `namespace` halts a sync.

    An admission policy could not do that, because Argo CD prunes the policies and the Services at the same time.
    """
    return {} if is_disposable(settings) else {SYNC_OPTIONS: "Prune=confirm"}


def is_protected(annotations: Mapping[str, str]) -> bool:
    """Return whether these generated annotations protect their object."""
    return annotations.get(FLUX_PRUNE) == NO_PRUNING[FLUX_PRUNE]


def protected(annotations: Mapping[str, str]) -> dict[str, str]:
    """Return the annotations with the protection, and without whatever would undo it."""
    others = [one for one in _options(annotations.get(SYNC_OPTIONS, "")) if not _decides_deletion(one)]
    kept = {name: value for name, value in annotations.items() if name not in HOOKS}
    return kept | NO_PRUNING | {SYNC_OPTIONS: ",".join(dict.fromkeys([NO_PRUNING[SYNC_OPTIONS], *others]))}


def harmful(annotations: Mapping[str, object]) -> list[str]:
    """Return the names of the annotations that `protected` overrules. A value of None asks for a removal."""
    safe = protected({name: str(value) for name, value in annotations.items()})
    return [
        name
        for name, value in annotations.items()
        if name in (*NO_PRUNING, *HOOKS)
        and (
            name in safe if value is None else not {*_options(str(value))} <= {*_options(safe.get(name, ""))}
        )
    ]


def _options(text: str) -> list[str]:
    return [one.strip() for one in text.split(",") if one.strip()]


def _decides_deletion(option: str) -> bool:
    """Force=true deletes an object and creates it again."""
    return option.lower().startswith(("prune=", "delete=", "force=true"))
