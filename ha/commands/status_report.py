"""The result of `ha status`: the agents' statuses, the problems and the warnings."""

from __future__ import annotations

import re
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from functools import cached_property
from typing import Any

from ha.backup.report import warnings as backup_warnings
from ha.base.settings import NO_BACKUPS, Backup
from ha.commands.image_age import old_package_warnings
from ha.postgres.growth import report as growth
from ha.postgres.limits.disk_space import MB, DiskSpace
from ha.postgres.monitoring.login_check import SLOW_LOGIN_S
from ha.site import report as site
from ha.status.client_access import limit_warnings
from ha.status.model import Document, InstanceStatus, PoolerStatus
from ha.status.verdict import all_full, wanted_voters

__all__ = ["Report", "free_space"]

NO_FAILOVER = (
    "postgres.nodes is 1, so there is no failover, and only a backup survives the loss of the volume"
)
WITHOUT_NAMESPACE = re.compile(r"\bkubectl (?=(?:logs|delete|describe|edit|get) )")
WITHOUT_INSTALLATION = re.compile(
    r"`kube-flask (?:status|sessions|psql|restore|backups?|switchover|upgrade|unlock|move|reconnect)\b"
    r"(?![^`]*--namespace)[^`]*(?=`)"
)


@dataclass(frozen=True)
class Report:
    """The status of all agents. `why` has one message for each problem, and is empty if the cluster is healthy."""

    nodes: tuple[Document, ...]
    pools: tuple[Document, ...]
    why: tuple[str, ...]
    backup: Backup = NO_BACKUPS
    services: tuple[str, ...] = ()
    """Warnings about Services and other objects that are missing."""
    workload: tuple[str, ...] = ()
    """Those of `why` that clients or their settings cause, such as a full connection limit."""
    hosts: Mapping[str, str] = field(default_factory=dict)
    """The address of each agent, by name."""
    namespace: str = ""
    options: str = ""
    """The options with which a `kube-flask` command selects this installation."""

    @cached_property
    def instances(self) -> tuple[InstanceStatus, ...]:
        """`nodes` as typed values."""
        return tuple(map(InstanceStatus.parse, self.nodes))

    @cached_property
    def poolers(self) -> tuple[PoolerStatus, ...]:
        """`pools` as typed values."""
        return tuple(map(PoolerStatus.parse, self.pools))

    @property
    def is_standby_site(self) -> bool:
        """Whether the instances replay another site's archive, and so have no primary."""
        return site.phase(self.nodes) == "standby"

    @property
    def healthy(self) -> bool:
        """Whether no problem was found. Clients' logins and commits count only after `with_client_access`."""
        return not self.why

    @property
    def warnings(self) -> list[str]:
        """Conditions that need attention but do not make the cluster unhealthy."""
        instances = self.instances
        agents: list[InstanceStatus | PoolerStatus] = [*instances, *self.poolers]
        return [
            *self.services,
            # Several agents report the same removed pod, or the same condition of the databases.
            *dict.fromkeys(message for instance in instances for message in instance.blocks),
            *([NO_FAILOVER] if wanted_voters(instances) == 1 else []),
            *_disk_space_warnings(instances),
            *growth.warnings(growth.reports_of(self.nodes)),
            *dict.fromkeys(message for instance in instances for message in instance.early_warnings),
            *(message for instance in instances for message in _instance_warnings(instance)),
            *limit_warnings(agents),
            *old_package_warnings(agents, datetime.now(UTC).date()),
            *site.warnings(self.nodes),
            *backup_warnings(self.nodes, self.backup, time.time()),
        ]

    def complete(self, messages: Iterable[str]) -> list[str]:
        """Return the messages with commands that select this installation."""
        command = f"kubectl -n {self.namespace} " if self.namespace else "kubectl "
        completed = (WITHOUT_NAMESPACE.sub(command, message) for message in messages)
        return [WITHOUT_INSTALLATION.sub(self._with_options, text) for text in completed]

    def _with_options(self, command: re.Match[str]) -> str:
        # In `kube-flask backup`, --name is the backup's.
        is_backup = command[0].split()[1] == "backup"
        return command[0] + (
            self.options.replace(" --name ", " --installation ") if is_backup else self.options
        )

    def to_json(self) -> dict[str, Any]:
        """Return the output of `--json`."""
        document = {"nodes": self.nodes, "pools": self.pools, "healthy": self.healthy}
        messages = {"why": self.why, "warnings": self.warnings, "workload": self.workload}
        return {**document, **{key: self.complete(each) for key, each in messages.items()}}


def free_space(instance: InstanceStatus) -> str:
    """Format an instance's free space and the size of its volume; empty if they are unknown."""
    if instance.free_bytes is None or not instance.size_bytes:
        return ""
    return f"{_size(instance.free_bytes)} of {_size(instance.size_bytes)}"


def _size(count: int) -> str:
    return f"{count / MB / 1024:.1f} GB" if count >= 1024 * MB else f"{count // MB} MB"


def _disk_space_warnings(instances: Sequence[InstanceStatus]) -> Iterator[str]:
    """Yield a warning for each instance whose volume is filling up, unless all volumes are full already."""
    if all_full(instances):
        return
    for instance in instances:
        free, size = instance.free_bytes, instance.size_bytes
        if free is not None and size and DiskSpace(free, size).needs_warning:
            yield (
                f"instance {instance.name} has {free_space(instance)} left: "
                f"enlarge its volume (kubectl edit pvc data-{instance.name}) or delete data"
            )


def _instance_warnings(instance: InstanceStatus) -> Iterator[str]:
    if instance.suspect:
        yield (
            f"instance {instance.name} had a checksum failure in {', '.join(instance.suspect)}, "
            "and is searching for the relation"
        )
    if instance.login_s >= SLOW_LOGIN_S:
        yield (
            f"new logins on {instance.name} take {instance.login_s:.0f} s: "
            "look for locks on catalogs or a login storm"
        )
    if instance.is_primary and instance.major < instance.wanted_major:
        yield (
            f"the data is from PostgreSQL {instance.major}, and postgres.version is {instance.wanted_major}: "
            "run `kube-flask upgrade` while the cluster is healthy"
        )
    yield from instance.undone
