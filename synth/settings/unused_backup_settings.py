"""Ignore the `backup` settings without an effect for the kind, as in `--settings my.yaml --set backup.kind=none`."""

from __future__ import annotations

from collections.abc import Callable, Mapping

from kube_flask.synth.settings.backup import Backup, unused_settings
from kube_flask.synth.settings.sources import PRESET, SourcedValue

__all__ = ["without_unused_backup_settings"]


def without_unused_backup_settings(
    given: Mapping[str, SourcedValue], say: Callable[[str], object]
) -> dict[str, SourcedValue]:
    """Return the given values without those that the chosen kind ignores, and warn of each."""
    chosen = given.get("backup.kind")
    kind = str(chosen.value) if chosen else Backup.kind
    kept = dict(given)
    for setting in unused_settings(kind):
        for name in [name for name in given if name.split(".")[:2] == ["backup", setting]]:
            one = kept.pop(name)
            if not Backup.is_default(setting, one.value) and not one.source.startswith(PRESET):
                say(f"{one.source}: {name} has no effect while backup.kind is {kind}")
    return kept
