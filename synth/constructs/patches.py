"""Apply the setting `patches` to the generated objects."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

from cdk8s import ApiObject, JsonPatch
from constructs import Construct

from kube_flask.synth.constructs.api_objects import api_objects_below
from kube_flask.synth.constructs.api_schema import as_props, check_fields, check_required
from kube_flask.synth.settings import Settings
from kube_flask.synth.settings.patch_rules import patched
from kube_flask.synth.settings.patches import ALL

__all__ = ["apply_patches", "patch_keys"]


def apply_patches(scope: Construct, settings: Settings) -> set[str]:
    """Patch the objects below `scope` in place, and return the keys that matched. Raises SettingsError."""
    matched: set[str] = set()
    for one in api_objects_below(scope) if settings.patches else ():
        before = doc = one.to_json()
        for key in (key for key in (ALL, _key(doc, settings)) if key in settings.patches):
            check_fields(doc["kind"], settings.patches[key], f"patches.{key}")
            doc = patched(doc, key, settings.patches[key])
            check_required(doc, f"patches.{key}")
            matched.add(key)
        changed = {part: value for part, value in doc.items() if value != before.get(part)}
        if type(one) is not ApiObject:
            changed = as_props(doc["kind"], changed)
        if "metadata" in changed:
            one.add_json_patch(*_edits(before["metadata"], changed.pop("metadata"), "/metadata"))
        for part, value in changed.items():
            one.add_json_patch(JsonPatch.add(f"/{part}", value))
    return matched


def _edits(before: Mapping[str, Any], after: Mapping[str, Any], path: str) -> Iterator[JsonPatch]:
    """Yield a JSON patch for each changed key, which leaves in place what a cdk8s app adds to the metadata later."""
    for name in {**before, **after}:
        old, new, place = before.get(name), after.get(name), f"{path}/{name.replace('/', '~1')}"
        if isinstance(old, Mapping) and isinstance(new, Mapping):
            yield from _edits(old, new, place)
        elif old != new:
            yield JsonPatch.remove(place) if new is None else JsonPatch.add(place, new)


def patch_keys(scope: Construct, settings: Settings) -> list[str]:
    """Return the key in `patches` of each object below `scope`."""
    return [_key(one.to_json(), settings) for one in api_objects_below(scope)]


def _key(doc: Mapping[str, Any], settings: Settings) -> str:
    name = doc["metadata"]["name"]
    return f"{doc['kind']}/{name if doc['kind'] == 'Namespace' else name.removeprefix(settings.named(''))}"
