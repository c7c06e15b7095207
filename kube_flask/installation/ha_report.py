"""The output of `ha status --json` as typed values. The pods may run the previous release."""

import json
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Self

__all__ = ["Backups", "HaReport", "InstanceReport", "PendingWork"]

BEHIND = "of WAL to replay"
"""How the problem of a standby that lags ends. Clients are served meanwhile."""


@dataclass(frozen=True)
class Backups:
    """The primary's view of the backup repository. `exists`: the data is known to have had backups there."""

    has_begun: bool
    exists: bool
    error: str


@dataclass(frozen=True)
class PendingWork:
    """The primary's work on the declared roles and databases.

    Attributes:
        settings: the SHA-256 of the last databases.json for which it has done all that it can.
        obstacles: why some roles still cannot log in.

    """

    settings: str
    obstacles: tuple[str, ...]


@dataclass(frozen=True)
class InstanceReport:
    """One instance. All but its name is empty if its agent has not answered. Release 0.16 reports no `pending`."""

    name: str
    role: str
    note: str
    backups: Backups | None
    pending: PendingWork | None

    @classmethod
    def parse(cls, node: Mapping[str, Any]) -> Self:
        """Parse an entry of `nodes`. Raises KeyError and TypeError."""
        backups = pending = None
        if backup := node.get("backup"):
            has_begun = backup["last"] is not None or bool(backup["running"])
            backups = Backups(has_begun, bool(backup.get("exists")), backup["error"])
        if work := node.get("pending"):
            pending = PendingWork(work["settings"], tuple(work["obstacles"]))
        return cls(node["name"], node.get("role", ""), node.get("note", ""), backups, pending)


@dataclass(frozen=True)
class HaReport:
    """The cluster's status.

    Attributes:
        problems: why it is not healthy, except for what clients cause.
        by_clients: the problems that clients or their settings cause, such as a full connection limit.
        warnings: the status's own, and the standbys that lag.

    """

    instances: tuple[InstanceReport, ...] = ()
    problems: tuple[str, ...] = ()
    by_clients: tuple[str, ...] = ()
    warnings: tuple[str, ...] = ()

    @classmethod
    def parse(cls, output: str) -> Self:
        """Parse the output. If it is an error message instead, that is the only problem."""
        try:
            report = json.loads(output)
            behind = [why for why in report["workload"] if why.endswith(BEHIND)]
            return cls(
                tuple(map(InstanceReport.parse, report["nodes"])),
                tuple(why for why in report["why"] if why not in report["workload"]),
                tuple(why for why in report["workload"] if why not in behind),
                (*behind, *report["warnings"]),
            )
        except ValueError, KeyError, TypeError:
            return cls(problems=(output.strip().partition("\n")[0] or "`kube-flask status` printed nothing",))

    @property
    def primary(self) -> InstanceReport | None:
        """The first instance that reports to be primary."""
        return next((instance for instance in self.instances if instance.role == "primary"), None)
