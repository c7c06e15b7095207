"""Choose which of the parameters that synth derived from the sizes this instance uses.

A new database uses all of them. A database of a release without derived parameters must keep its memory use and its
query plans through an upgrade, and only the agent can tell the two apart. So the agent records the sizes at which it
first saw such data, and leaves out each group of parameters while the size that it follows from is unchanged. The
record is in PGDATA, so clones and backups inherit it.

The query limits protect the instance, so every database gets them.
"""

from __future__ import annotations

import json
import logging
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from ha.base.atomic_file import AtomicFile
from ha.postgres.limits.container_memory import limit_bytes

__all__ = ["DerivedParameters", "Group", "QueryLimits", "Sizing", "mark_as_new"]

log = logging.getLogger("ha.parameters")
FILE = "kube-flask-sizes.json"
VOTING, READERS, STORAGE = "postgres", "readers", "storage"


@dataclass(frozen=True)
class Group:
    """The parameters that follow from one size. `memory_mb` is the memory that they assume."""

    size: str = ""
    parameters: Mapping[str, str] = field(default_factory=dict)
    memory_mb: int = 0


@dataclass(frozen=True)
class QueryLimits:
    """The limits that keep queries from using up an instance's memory or volume."""

    parameters: Mapping[str, str] = field(default_factory=dict)
    limits_temp_files: bool = True
    process_memory_mb: int | None = None
    """The memory of each backend. None derives it from the container's limit, and 0 means no limit."""
    container_memory_mb: int = 0
    """The memory limit to assume if the container has none."""
    locks_tables: bool = False
    """Whether a standby's agent locks on the primary the tables that long queries read (standby_queries.py)."""
    synchronous_subscriptions: bool = True
    """Whether subscriptions commit synchronously (ha/module/subscriptions.c)."""

    @classmethod
    def parse(cls, raw: Mapping[str, Any]) -> QueryLimits:
        """Parse one entry of `limits` in sizing.json. Raises TypeError, ValueError and AttributeError."""
        per_process = raw.get("process_memory_mb")
        return cls(
            {name: str(value) for name, value in raw.get("parameters", {}).items()},
            bool(raw.get("limits_temp_files", True)),
            None if per_process is None else int(per_process),
            int(raw.get("container_memory_mb", 0)),
            bool(raw.get("locks_tables")),
            bool(raw.get("synchronous_subscriptions", True)),
        )


@dataclass(frozen=True)
class Sizing:
    """The ConfigMap's sizing.json. `always`: the user wants the derived parameters for older data too."""

    groups: Mapping[str, Group] = field(default_factory=dict)
    always: bool = False
    limits: Mapping[str, QueryLimits] = field(default_factory=dict)

    @classmethod
    def parse(cls, raw: Mapping[str, Any]) -> Sizing:
        """Parse the file's content. Raises KeyError, TypeError, ValueError and AttributeError."""
        groups = {
            name: Group(
                str(one["size"]),
                {parameter: str(value) for parameter, value in one["parameters"].items()},
                int(one.get("memory_mb", 0)),
            )
            for name, one in raw.get("groups", {}).items()
        }
        limits = {name: QueryLimits.parse(one) for name, one in raw.get("limits", {}).items()}
        return cls(groups, bool(raw.get("always")), limits)

    def query_limits(self, *, is_reader: bool) -> QueryLimits:
        """Return the query limits of a read replica or of a voting instance."""
        return self.limits.get(READERS if is_reader else VOTING, QueryLimits())

    def values(self, name: str, kept_at: Mapping[str, str]) -> Mapping[str, str]:
        """Return a group's parameters, or none if its size is still the one in `kept_at`."""
        group = self.groups.get(name, Group())
        return group.parameters if self.always or kept_at.get(name) != group.size else {}


def mark_as_new(pgdata: Path) -> None:
    """Record in a newly initialized data directory that it has no earlier values to keep. Raises OSError."""
    AtomicFile(pgdata / FILE).write("{}")


class DerivedParameters:
    """The derived parameters of one instance. `read` returns the current sizing.json."""

    def __init__(self, read: Callable[[], Sizing], pgdata: Path, *, is_reader: bool) -> None:
        self._read = read
        self._file = pgdata / FILE
        self._group = READERS if is_reader else VOTING
        self._kept_at: Mapping[str, str] = {}
        self._of_pod: Mapping[str, str] | None = None

    def now(self) -> dict[str, str]:
        """Return the parameters to configure. The data directory must exist.

        Those that follow from CPU and memory are chosen once, because new resources come only with a new pod.
        """
        sizing = self._read()
        if not sizing.groups:
            return {}
        if self._of_pod is None:
            self._kept_at = self._recorded(sizing)
            self._of_pod = self._choose_for_pod(sizing)
        limits = sizing.query_limits(is_reader=self._group == READERS)
        opted_out = (
            {} if limits.synchronous_subscriptions else {"kube_flask.synchronous_subscriptions": "off"}
        )
        return {**limits.parameters, **opted_out, **self._of_pod, **sizing.values(STORAGE, self._kept_at)}

    def _choose_for_pod(self, sizing: Sizing) -> Mapping[str, str]:
        for name in (self._group, STORAGE):
            if sizing.groups.get(name, Group()).parameters and not sizing.values(name, self._kept_at):
                log.info(
                    "the data is from an earlier release and still has %s, so the parameters derived from that are "
                    "not used; set postgres.derive_parameters: always to use them",
                    self._kept_at[name],
                )
        needed_mb = sizing.groups.get(self._group, Group()).memory_mb
        if (limit := limit_bytes()) is not None and (limit_mb := limit >> 20) < needed_mb:
            # The container restarted in an old pod, which the rollout to larger resources has not yet replaced.
            log.warning("the derived parameters need %d MB, but this pod has only %d MB", needed_mb, limit_mb)
            return {}
        return sizing.values(self._group, self._kept_at)

    def _recorded(self, sizing: Sizing) -> Mapping[str, str]:
        """Return the sizes at which the data keeps its earlier values. Without a record, record the present ones."""
        with suppress(OSError, ValueError, TypeError):
            return dict(json.loads(self._file.read_text()))
        sizes = {name: group.size for name, group in sizing.groups.items()}
        # A full disk must not prevent a start.
        with suppress(OSError):
            AtomicFile(self._file).write(json.dumps(sizes))
        return sizes
