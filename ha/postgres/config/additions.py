"""What the settings add to an instance's configuration files, besides `postgres.parameters`."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

__all__ = ["Additions"]


@dataclass(frozen=True)
class Additions:
    """The parameters derived from the sizes, which every other source overrides, and the user's pg_hba.conf lines."""

    derived: Mapping[str, str] = field(default_factory=dict)
    pg_hba: tuple[str, ...] = ()
