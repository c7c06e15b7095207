"""A setting's value together with its source, which error messages name."""

from __future__ import annotations

import re
import sys
from dataclasses import dataclass
from typing import Any

__all__ = [
    "MEMORY_LIMIT",
    "OTHER_NAMESPACE",
    "PRESET",
    "PROFILE",
    "InvalidSetting",
    "SourcedValue",
    "UsageError",
    "to_stderr",
]

PRESET = "preset "
"""The prefix of the source label that error messages show for a preset's values."""
PROFILE = "timing profile"
"""The source label of values that come from a timing profile."""
OTHER_NAMESPACE = "another namespace"
"""The source label of defaults that apply only outside the default namespace."""
MEMORY_LIMIT = "the pooler's memory limit"
"""The source label of a value that is derived from a pooler pod's memory limit."""


@dataclass(frozen=True)
class SourcedValue:
    """A value and its source: a file, a preset or `--set`."""

    value: Any
    source: str


class UsageError(ValueError):
    """The input is invalid. The one-line message names the source, the setting and the fix."""

    def __init__(self, message: str) -> None:
        # The message quotes the user's keys and values, which may be very long or contain line breaks.
        short = re.sub(r"(\S{300})\S+", r"\1...", message)
        short = short if len(short) <= 2000 else f"{short[:1000]} ... {short[-500:]}"
        super().__init__("".join(one if one.isprintable() else ascii(one)[1:-1] for one in short))


class InvalidSetting(UsageError):
    """A UsageError about one setting. `why` is the rest of a sentence that starts with its dotted name."""

    def __init__(self, source: str, setting: str, why: str) -> None:
        super().__init__(f"{source}: {setting} {why}")
        self.setting, self.why = setting, why


def to_stderr(line: str) -> None:
    """Print a warning."""
    print(line, file=sys.stderr)
