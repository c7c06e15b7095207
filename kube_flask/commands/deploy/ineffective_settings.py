"""Finds the settings that cannot have their effect on this cluster, or on the running installation."""

import json
from collections.abc import Mapping, Sequence

from kube_flask.commands.deploy.objects import Key, Object
from kube_flask.installation.diagnosis import Problem
from kube_flask.installation.installation import CONFIG_MAP, STATEFUL_SET
from kube_flask.synth.settings import Settings

__all__ = ["DEFAULT_CLASS", "growth_problem", "restore_problem", "zone_problem"]

DEFAULT_CLASS = "storageclass.kubernetes.io/is-default-class"
ZONE = "topology.kubernetes.io/zone"


def zone_problem(settings: Settings, nodes: Sequence[Object]) -> Problem | None:
    """Return why the instances cannot be spread as the settings demand. nodes: those that admit their pods."""
    if not nodes or (settings.zones != "hard" and settings.min_zones == 1):
        return None
    zones = [zone for node in nodes if (zone := node["metadata"].get("labels", {}).get(ZONE))]
    needed = settings.postgres.nodes if settings.anti_affinity == "hard" else 1
    if len(zones) < min(needed, len(nodes)):
        used = ["zones: hard"] * (settings.zones == "hard") + ["min_zones"] * (settings.min_zones > 1)
        return Problem(
            f"{' and '.join(used)}: only {len(zones)} of {len(nodes)} nodes have the label {ZONE}, "
            "and no instance can start on the others",
            f"label the nodes, or remove {' and '.join(used)}",
        )
    if len(set(zones)) < min(settings.min_zones, settings.postgres.nodes):
        # The setting exists to make an autoscaler add nodes in the other zones.
        return Problem(
            f"min_zones is {settings.min_zones}, and the nodes are in {len(set(zones))}, so some pods will be Pending",
            "unless an autoscaler adds nodes in other zones, add them or lower min_zones",
            is_note=True,
        )
    return None


def growth_problem(
    settings: Settings, classes: Sequence[Object], volumes: Sequence[Object]
) -> Problem | None:
    """Refuse a `max_size` on a StorageClass that cannot expand. Existing volumes count before the default class."""
    ceilings = {"storage.max_size": settings.storage.max_size, "backup.max_size": settings.backup.max_size}
    if not (used := " and ".join(name for name, ceiling in ceilings.items() if ceiling)):
        return None
    claim = settings.namespace, f"data-{settings.named(STATEFUL_SET)}-0"
    existing = [
        volume["spec"].get("storageClassName", "")
        for volume in volumes
        if (bound := volume["spec"].get("claimRef"))
        and (bound["namespace"], bound["name"]) == claim
        and volume["status"]["phase"] == "Bound"
    ]
    by_name = {storage["metadata"]["name"]: storage for storage in classes}
    defaults = [
        name
        for name, storage in by_name.items()
        if storage["metadata"].get("annotations", {}).get(DEFAULT_CLASS) == "true"
    ]
    candidates = [settings.storage.class_name] if settings.storage.class_name else existing or defaults
    expandable = [name for name, storage in by_name.items() if storage.get("allowVolumeExpansion")]
    if not candidates or any(name in expandable for name in candidates):
        return None
    others = f", or use one of the classes {', '.join(expandable)}" if expandable else ""
    return Problem(
        f"{used} can have no effect, because the StorageClass {candidates[0]!r} lacks allowVolumeExpansion",
        f"remove {used}{others}",
    )


def restore_problem(settings: Settings, live: Mapping[Key, Object]) -> Problem | None:
    """Refuse a new recovery target for an installation that has data.

    `lineage: current` at `latest` is no new target: it says what to do if the volumes are ever lost.
    """
    wanted = settings.restore.lineage, settings.restore.at
    instances = live.get(Key("StatefulSet", settings.named(STATEFUL_SET), settings.namespace), {})
    config = live.get(Key("ConfigMap", settings.named(CONFIG_MAP), settings.namespace))
    if wanted[0] in ("", "none") or wanted == ("current", "latest"):
        return None
    if config is None or not instances.get("status", {}).get("readyReplicas"):
        return None
    applied = json.loads(config["data"]["ha.json"]).get("backup", {})
    if wanted == (applied.get("lineage"), applied.get("at")):
        return None
    return Problem(
        "restore.lineage and restore.at have changed, which has no effect on an installation that has data",
        "undo that change; `kube-flask restore --in-place` replaces this installation's data, "
        "and `kube-flask clone` makes or refreshes a copy",
    )
