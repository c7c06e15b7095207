"""Parse values files and manifests. No error message quotes their text, which may hold passwords."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Any

from yaml.reader import Reader, ReaderError

from kube_flask.commands.import_.values import items, mapping, merged
from kube_flask.synth.settings import yaml_loader
from kube_flask.synth.settings.files import read_bytes
from kube_flask.synth.settings.sources import UsageError

__all__ = ["is_object", "parse_documents", "parse_values", "read_content", "read_documents"]


def read_content(file: Path) -> str:
    """Return the text of a file. Raises UsageError."""
    data = read_bytes(file)
    try:
        # YAML may be in UTF-16, which `helm get values > FILE` writes in Windows PowerShell.
        return data.decode(Reader(data).encoding).removeprefix("\N{BYTE ORDER MARK}")
    except ReaderError as error:
        raise UsageError(
            f"{file}: {yaml_loader.NOT_UTF8} ({error.reason}, at position {error.position})"
        ) from None


def read_documents(file: Path, *, opens_lists: bool = True) -> list[Mapping[Any, Any]]:
    """Return the YAML documents of a file, with the items of a Kubernetes list in its place. Raises UsageError."""
    found: list[Mapping[Any, Any]] = []
    for one in parse_documents(read_content(file), str(file)):
        found += map(mapping, items(one.get("items"))) if opens_lists and one.get("kind") == "List" else [one]
    return found


def parse_values(content: Any, origin: str) -> Mapping[Any, Any]:
    """Return the values that a manifest embeds as text. Raises UsageError."""
    return merged(*parse_documents(content, origin)) if isinstance(content, str) else mapping(content)


def is_object(document: Mapping[Any, Any]) -> bool:
    """Return whether a document is a Kubernetes object rather than values."""
    return {"apiVersion", "kind", "metadata"} <= document.keys()


def parse_documents(content: str, origin: str) -> list[Mapping[Any, Any]]:
    """Return the YAML documents of a text. Raises UsageError."""
    # `helm get values` prints a heading, which would be read as a key.
    content = content.removeprefix("USER-SUPPLIED VALUES:").removeprefix("COMPUTED VALUES:")
    try:
        found = yaml_loader.parse_documents(content, yaml_loader.LimitedLoader)
    except UsageError as error:
        advice = "; if it is a template, render it first" if "{{" in content else ""
        raise UsageError(f"{origin}: {error}{advice}") from None
    if not all(isinstance(one, dict) for one in found):
        raise UsageError(f"{origin}: contains a list or a text, not Helm values")
    return found
