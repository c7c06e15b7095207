"""Read a user's file in YAML, TOML or JSON, within limits."""

from __future__ import annotations

import json
import tomllib
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from kube_flask.synth.settings.input_limits import MAX_BYTES, TOO_DEEP, TOO_LARGE, within_limits
from kube_flask.synth.settings.sources import UsageError
from kube_flask.synth.settings.yaml_loader import NOT_UTF8, LimitedLoader, StrictLoader, parse_document

__all__ = ["read", "read_bytes", "read_values"]


def read(file: Path) -> Mapping[str, Any]:
    """Return the mapping in a settings file. Raises UsageError."""
    raw = read_values(file)
    if raw is None:
        return {}
    if not isinstance(raw, dict):
        raise UsageError(
            f"{file}: contains a {type(raw).__name__}, not a mapping; write settings such as 'postgres: {{nodes: 5}}'"
        )
    return raw


def read_values(file: Path, loader: type[LimitedLoader] = StrictLoader) -> Any:
    """Parse a file as JSON or TOML if it has that extension, and as YAML otherwise. Raises UsageError."""
    data, suffix = read_bytes(file), file.suffix.lower()
    try:
        if suffix == ".json":
            return within_limits(json.loads(data, object_pairs_hook=_unique))
        if suffix == ".toml":
            return within_limits(tomllib.loads(data.decode("utf-8-sig")))
        return within_limits(parse_document(data, loader))
    except UsageError as error:
        raise UsageError(f"{file}: {error}") from None
    except RecursionError:
        raise UsageError(f"{file}: {TOO_DEEP}") from None
    except UnicodeDecodeError:
        raise UsageError(f"{file}: {NOT_UTF8}") from None
    except ValueError as error:
        raise UsageError(f"{file}: is not valid {suffix[1:].upper()}: {error}") from None


def read_bytes(file: Path) -> bytes:
    """Return a file's content. Raises UsageError if it is unreadable or too large."""
    try:
        with file.open("rb") as opened:
            data = opened.read(MAX_BYTES + 1)
    except OSError as error:
        raise UsageError(f"{file}: cannot be read ({error.strerror})") from None
    if len(data) > MAX_BYTES:
        raise UsageError(f"{file}: {TOO_LARGE}")
    return data


def _unique(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    found: dict[str, Any] = {}
    for key, value in pairs:
        if key in found:
            raise UsageError(f"{key!r} is given twice; keep one")
        found[key] = value
    return found
