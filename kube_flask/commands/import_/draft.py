"""The settings while they are being translated, each with the chart's keys that it comes from."""

from __future__ import annotations

import re
from dataclasses import dataclass, field
from typing import Any, Literal

from kube_flask.commands.import_.release import Release
from kube_flask.commands.import_.values import at, merged, nested, text
from kube_flask.synth.settings.yaml_loader import without_spelling

__all__ = ["Draft", "Entry", "Remark", "Verdict", "may_be_secret"]

Verdict = Literal["translated", "unnecessary", "unsupported"]
SECRET_NAME = re.compile(
    r"passw|pwd|secret|token|credential|(api|access|private|encryption|[._])[-_]?key$", re.IGNORECASE
)
SECRET_VALUE = re.compile(r"(passw\w*|pwd|secret|token)\W{0,3}[=:]|://[^/\s]*:[^/\s]*@", re.IGNORECASE)


def may_be_secret(name: str, value: str) -> bool:
    """Return whether a parameter or an annotation may hold a password."""
    is_switch = value.lower() in ("true", "false", "on", "off")
    return bool((SECRET_NAME.search(name) and not is_switch) or SECRET_VALUE.search(value))


@dataclass(frozen=True)
class Entry:
    """The value of one setting. `why` explains a value that is not simply that of the chart's keys."""

    value: Any
    keys: tuple[str, ...]
    why: str = ""


@dataclass(frozen=True)
class Remark:
    """Why a key, or a part of its value, gives no setting of its own."""

    key: str
    verdict: Verdict
    why: str


@dataclass
class Draft:
    """The translation of one release. Settings have dotted names, in which a name with a dot is quoted."""

    release: Release
    entries: dict[str, Entry] = field(default_factory=dict)
    remarks: list[Remark] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)
    """What the user must check before deploying."""

    def set(self, setting: str, value: Any, *keys: str, why: str = "") -> None:
        """Give a setting its value."""
        self.entries[setting] = Entry(without_spelling(value), keys, why)

    def value(self, setting: str, default: Any = None) -> Any:
        """Return the value of a setting or group so far."""
        found = at(self.settings(), setting)
        return default if found is None else found

    def settings(self) -> dict[str, Any]:
        """Return the content of the settings file."""
        return merged(*(nested(name, one.value) for name, one in self.entries.items()))

    def remark(self, key: str, verdict: Verdict, why: str) -> None:
        """Record why a key gives no setting."""
        self.remarks.append(Remark(key, verdict, why))

    def refuse(self, setting: str, why: str) -> None:
        """Remove a setting, and report its keys as unsupported."""
        keys = self.entries.pop(setting).keys
        self.remarks += [Remark(key, "unsupported", why) for key in keys]
        self.notes += [] if keys else [f"Left out: {why}."]

    def take(self, *keys: str) -> tuple[str, Any]:
        """Return the key that the chart uses, of several for one purpose, with its value. The others have no effect."""
        key, value = self.release.first(*keys)
        for other in keys:
            if other != key and at(self.release.values, other):
                self.remark(other, "unnecessary", f"the chart uses {key} instead")
        return key, value

    def number(self, *keys: str) -> tuple[str, int | None]:
        """Like `take`, for a whole number, which the chart also accepts as text."""
        key, value = self.take(*keys)
        if re.fullmatch(r"[0-9]{1,9}(\.0)?", text(value).strip()):
            return key, int(float(text(value)))
        if value is not None:
            self.remark(key, "unsupported", "it is not a whole number")
        return key, None
