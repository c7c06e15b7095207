"""Decides whether an installation can be cloned, and whether a namespace may receive the clone."""

import json
from collections.abc import Mapping, Sequence
from typing import Any

from kube_flask.base.shell import StepFailed
from kube_flask.installation.installation import CONFIG_MAP, PART_OF, Installation
from kube_flask.synth.constructs.backup_config import ha_json_section
from kube_flask.synth.settings import Settings

__all__ = ["backup_section", "check_source", "existing_clone"]

Object = Mapping[str, Any]
REPOSITORY = ("kind", "host", "bucket", "path")
"""The keys of ha.json that locate the backup repository."""


def backup_section(config_map: Object) -> dict[str, Any]:
    """Return the agents' backup settings in an installation's ConfigMap; empty if it has no backups."""
    return dict(json.loads(config_map.get("data", {}).get("ha.json", "{}")).get("backup", {}))


def check_source(source: Installation, live: Mapping[str, Any], settings: Settings, namespace: str) -> None:
    """Raise StepFailed unless the source can be cloned into `namespace`. `live` is its `backup_section`."""
    if namespace == source.namespace:
        raise StepFailed(f"{namespace} is the namespace of the source; name another one for the clone")
    if not live:
        raise StepFailed(f"{source} has no backups, and a clone is restored from them", "set backup.kind")
    if live.get("read_only"):
        raise StepFailed(
            f"{source} is a clone, which has no backups", "--namespace with its source's namespace"
        )
    described = ha_json_section(settings).get("backup", {})
    has_same_repository = all(described.get(key) == live.get(key) for key in REPOSITORY)
    if (settings.namespace, settings.name) != (source.namespace, source.name) or not has_same_repository:
        raise StepFailed(
            f"the settings have another namespace, name or backup repository than {source}",
            "run this in the folder with the source's my.yaml, or pass its files with --settings",
        )
    network = settings.network
    if settings.backup.has_own_volume and network.policies == "all" and namespace not in network.copies:
        raise StepFailed(
            f"the source's network policies keep {namespace} from its backup volume",
            f"add `network: {{copies: [{namespace}]}}` to the source's settings, and run kube-flask deploy",
        )


def existing_clone(clone: Installation, objects: Sequence[Object]) -> dict[str, Any] | None:
    """Return the `backup_section` of the clone among a namespace's objects, or None if it has no installation.

    Raises StepFailed if the namespace has anything else of kube-flask's, if only a volume.
    """
    # An interrupted apply may have left other ConfigMaps, which say nothing about data.
    telling = (one for one in objects if one["kind"] != "ConfigMap" or "ha.json" in one.get("data", {}))
    labels = ((one, one["metadata"].get("labels", {}).get(PART_OF, "")) for one in telling)
    ours = [(one, label) for one, label in labels if label.endswith("kube-flask")]
    if not ours:
        return None
    if all(label == clone.labels[PART_OF] for _, label in ours):
        for one, _ in ours:
            is_config = (one["kind"], one["metadata"]["name"]) == ("ConfigMap", clone.named(CONFIG_MAP))
            if is_config and (backup := backup_section(one)).get("read_only") is True:
                return backup
    raise StepFailed(
        f"the namespace {clone.namespace} has an installation that is not this clone, or the volumes of one; "
        "nothing was changed",
        "name another namespace",
    )
