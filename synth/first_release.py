"""The public names of the first release that have no successor. Only synth/aliases.py refers to this module."""

import re
from collections.abc import Callable

from synth.constructs import pgpool, postgres, todo
from synth.settings.quantity import cpu_cores, memory_bytes
from synth.settings.value_types import SettingsError, require

CHILD_NODES_CHECK_S = 1
"""The value that repmgr's child_nodes_check_interval had. The agents now count their standbys themselves."""
KEYS = tuple(sorted({*postgres.SECRET_KEYS, *pgpool.SECRET_KEYS, *todo.SECRET_KEYS}))
"""The keys of kube-flask's Secret, including those of the demo application."""


def between(setting: str, value: int, low: int, high: int, unit: str = "") -> None:
    """Raise SettingsError unless low <= value <= high."""
    require(low <= value <= high, setting, f"is {value}; choose {low} to {high} {unit}".rstrip())


def pattern(setting: str, value: str, shape: re.Pattern[str], meaning: str) -> None:
    """Raise SettingsError unless the whole value matches `shape`, which `meaning` describes."""
    require(bool(shape.fullmatch(value)), setting, f"is {value!r}; write {meaning}")


def memory(setting: str, value: str, example: str) -> None:
    """Raise SettingsError unless the value is a quantity of memory or storage."""
    _quantity(setting, value, memory_bytes, example)


def cpu(setting: str, value: str) -> None:
    """Raise SettingsError unless the value is a quantity of CPU."""
    _quantity(setting, value, cpu_cores, "250m or 2")


def _quantity(setting: str, value: str, parse: Callable[[str], float], example: str) -> None:
    try:
        parse(value)
    except ValueError:
        raise SettingsError(setting, f"is {value!r}; write a quantity such as {example}") from None
