"""Parse values files and manifests. No error message quotes their text, which may hold passwords."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Any

import yaml

from kube_flask.commands.import_.values import items, mapping, merged
from kube_flask.synth.settings.files import NO_BREAK_SPACE, LimitedLoader, read_text
from kube_flask.synth.settings.input_limits import TOO_DEEP
from kube_flask.synth.settings.sources import UsageError

__all__ = ["is_object", "parse_documents", "parse_values", "read_content", "read_documents"]


def read_content(file: Path) -> str:
    """Return the text of a file. Raises UsageError."""
    try:
        return read_text(file)
    except OSError as error:
        raise UsageError(f"{file}: cannot be read ({error.strerror})") from None
    except UnicodeDecodeError:
        raise UsageError(f"{file}: is not text in UTF-8 or UTF-16; save it as UTF-8") from None
    except UsageError as error:
        raise UsageError(f"{file}: {error}") from None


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
    if match := NO_BREAK_SPACE.search(content):
        line = content.count("\n", 0, match.end()) + 1
        raise UsageError(f"{origin}: line {line} has a no-break space after its key; write a normal space")
    try:
        # `helm get values` prints a heading, which would be read as a key.
        content = content.removeprefix("USER-SUPPLIED VALUES:").removeprefix("COMPUTED VALUES:")
        found = [one for one in yaml.load_all(content, LimitedLoader) if one is not None]
    except UsageError as error:
        raise UsageError(f"{origin}: {error}") from None
    except RecursionError:
        raise UsageError(f"{origin}: {TOO_DEEP}") from None
    except (yaml.YAMLError, ValueError, LookupError, AttributeError) as error:
        mark = getattr(error, "problem_mark", None)
        place = f" at line {mark.line + 1}, column {mark.column + 1}" if mark else ""
        raise UsageError(f"{origin}: is not valid YAML{place}{_advice(content, mark)}") from None
    if not all(isinstance(one, dict) for one in found):
        raise UsageError(f"{origin}: contains a list or a text, not Helm values")
    return found


def _advice(content: str, mark: yaml.Mark | None) -> str:
    character = content[mark.index : mark.index + 1] if mark else ""
    known = {"\t": "; indent with spaces instead of tabs", "`": "; remove the ``` lines"}
    return known.get(character, "; if it is a template, render it first" if "{{" in content else "")
