"""Check the generated objects against Kubernetes' size limits."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any

import yaml

from kube_flask.synth.settings.config_size import MAX_CONFIG_MAP_BYTES
from kube_flask.synth.settings.sources import UsageError

__all__ = ["LOADER", "check_objects", "check_sizes"]

MAX_ANNOTATION_BYTES = 256 << 10
"""Kubernetes' limit for all annotations of an object. Client-side apply stores the whole object in one."""
LAST_APPLIED = "kubectl.kubernetes.io/last-applied-configuration"
LOADER = getattr(yaml, "CSafeLoader", yaml.SafeLoader)


def check_sizes(files: Iterable[Path], say: Callable[[str], object]) -> None:
    """Check the sizes of the objects in these files."""
    # Escaping makes an object's JSON at most six times as large as its YAML, so smaller files need no parsing.
    large = [file for file in files if file.stat().st_size * 6 > MAX_ANNOTATION_BYTES]
    check_objects([one for file in large for one in yaml.load_all(file.read_bytes(), LOADER) if one], say)


def check_objects(objects: Sequence[Mapping[str, Any]], say: Callable[[str], object]) -> None:
    """Raise UsageError for a ConfigMap that Kubernetes refuses, and warn of objects that need `--server-side`."""
    for one in objects:
        size = sum(len(text.encode()) for text in one.get("data", {}).values() if isinstance(text, str))
        if size > MAX_CONFIG_MAP_BYTES:
            raise UsageError(
                f"{_name(one)} would hold {size:,} bytes, but Kubernetes accepts only {MAX_CONFIG_MAP_BYTES:,}; "
                "declare fewer databases, roles or parameters"
            )
    if names := [_name(one) for one in objects if _annotation_bytes(one) > MAX_ANNOTATION_BYTES]:
        say(f"{', '.join(names)}: too large for a plain `kubectl apply` (256 KiB); add --server-side")


def _name(manifest: Mapping[str, Any]) -> str:
    return f"{manifest['kind']}/{manifest['metadata']['name']}"


def _annotation_bytes(manifest: Mapping[str, Any]) -> int:
    """Return the size of an object's annotations after a client-side apply."""
    text = json.dumps(manifest, separators=(",", ":"), ensure_ascii=False, default=str) + "\n"
    annotations = {**manifest["metadata"].get("annotations", {}), LAST_APPLIED: text}
    # Go writes each of these characters as an escape sequence of six.
    escapes = 5 * sum(map(text.count, "&<>"))
    return escapes + sum(len(f"{name}{value}".encode()) for name, value in annotations.items())
