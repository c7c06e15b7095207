"""The configuration that the chaos process sends to clients that run in a pod of the cluster."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import asdict, dataclass

__all__ = ["Plan"]


@dataclass(frozen=True)
class Plan:
    """The configuration of the in-cluster clients for one run. Addresses have the form `NAME:PORT`."""

    run: str
    rates: Mapping[str, float]
    """Operations per second, by workload."""
    members: Mapping[str, str]
    pool: str
    todo: str
    """The demo application's address. Empty if it is not installed."""
    seconds: float
    """The clients exit after this many seconds, in case the chaos process has died."""
    user: str = "todo"
    database: str = "todo"

    def to_json(self) -> str:
        """Serialise the plan for `from_json`."""
        return json.dumps(asdict(self))

    @classmethod
    def from_json(cls, text: str) -> Plan:
        """Parse a plan. Raises ValueError."""
        try:
            return cls(**json.loads(text))
        except TypeError as error:
            raise ValueError(f"not a plan: {error}") from error
