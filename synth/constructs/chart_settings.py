"""Load the settings that a cdk8s app passes to a construct, with the namespace of the construct's chart."""

from __future__ import annotations

import os
from collections.abc import Mapping
from pathlib import Path

from kube_flask.synth.settings import Settings
from kube_flask.synth.settings.files import read
from kube_flask.synth.settings.load import UsageError
from kube_flask.synth.settings.published_images import (
    from_mapping_with_published_images,
    load_with_published_images,
)
from kube_flask.synth.settings.typed_dicts import SettingsDict

__all__ = ["SettingsSource", "settings_for_chart"]

# Not a `type` statement: the name is public, and programs may pass the union to `typing.get_args`.
SettingsSource = SettingsDict | str | os.PathLike[str] | Settings
"""The content of a settings file as a mapping, the path of such a file, or settings that are already loaded.

Any mapping works at run time. The type leaves out Mapping, with which a misspelt key would pass type checking.
"""


def settings_for_chart(source: SettingsSource, namespace: str | None) -> Settings:
    """Return the settings for a chart with this namespace, or with none. Raises UsageError."""
    if isinstance(source, Settings):
        _refuse_conflict("settings", source.namespace, namespace)
        return source
    if isinstance(source, Mapping):
        _refuse_conflict("settings", source.get("namespace", namespace), namespace)
        return from_mapping_with_published_images({**source, "namespace": namespace} if namespace else source)
    if not isinstance(source, str | os.PathLike):
        raise UsageError(
            f"settings: is a {type(source).__name__}; pass a mapping or the path of a settings file"
        )
    file = Path(source)
    _refuse_conflict(str(file), read(file).get("namespace", namespace), namespace)
    return load_with_published_images(None, [file], [f"namespace={namespace}"] if namespace else [])


def _refuse_conflict(source: str, configured: object, of_chart: str | None) -> None:
    if of_chart and configured != of_chart:
        raise UsageError(
            f"{source}: namespace is {configured!r}, but the chart's namespace is {of_chart!r}; "
            "remove the setting, or use a chart with that namespace"
        )
