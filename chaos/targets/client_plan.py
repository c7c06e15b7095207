"""The plan that the runner sends to the clients that run in a pod of the cluster."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import asdict, dataclass

__all__ = ["Plan"]


@dataclass(frozen=True)
class Plan:
    """What the clients in the cluster are given. Addresses are `NAME:PORT`."""

    run: str
    rates: Mapping[str, float]
    """Operations a second by kind of workload."""
    members: Mapping[str, str]
    pool: str
    todo: str
    """Empty: the application is not installed."""
    seconds: float
    """The clients end after this time, should the runner be gone."""
    user: str = "todo"
    database: str = "todo"

    def to_json(self) -> str:
        """Return what `from_json` reads."""
        return json.dumps(asdict(self))

    @classmethod
    def from_json(cls, text: str) -> Plan:
        """Return the plan of a JSON object. Raises ValueError."""
        try:
            return cls(**json.loads(text))
        except TypeError as error:
            raise ValueError(f"not a plan: {error}") from error
