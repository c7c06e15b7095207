"""The settings of the PostgreSQL instances, the read replicas and their volumes."""

from __future__ import annotations

import re
from dataclasses import field
from typing import Annotated, Any, Literal

from pydantic import BeforeValidator, Strict

from kube_flask.synth.settings import parameters, versions
from kube_flask.synth.settings.pods import Pods, Resources
from kube_flask.synth.settings.quantity import memory_bytes
from kube_flask.synth.settings.value_types import (
    Flag,
    IntRange,
    Memory,
    MemoryOrNone,
    Number,
    ParameterValue,
    Text,
    group,
    name,
    require,
)

__all__ = ["Postgres", "Readers", "Storage"]

PACKAGE = re.compile(r"[a-z0-9][a-z0-9+.-]*[a-z0-9+]")
"""A Debian package name. A trailing `-` is excluded because apt-get reads it as a request to remove the package."""
MIN_QUERY_MEMORY_MB = 128
MIN_STORAGE = "3Gi"
"""The smallest volume: a clone next to the old data, 1 GB of WAL retained by a replication slot, 0.5 GB of WAL
between checkpoints, and the space that the agent reserves for a full disk.
"""


def _rule_lines(value: Any) -> Any:
    """Accept the text of a pg_hba.conf, as Helm charts take it, and return its rules."""
    if not isinstance(value, str):
        return value
    return [line.strip() for line in value.splitlines() if line.partition("#")[0].strip()]


@group
class Storage:
    """The data volume of each PostgreSQL instance."""

    class_name: Annotated[str, name("a StorageClass", optional=True)] = ""
    """The StorageClass of the volumes. If empty, the cluster's default is used."""
    size: Memory = "10Gi"
    """Size of each volume, at least 3Gi. Allow for WAL and twice the data, because a standby is recloned next to its
    old data. Enlarge existing volumes with `kube-flask grow`."""
    max_size: MemoryOrNone = ""
    """If set, the volumes grow automatically from `size` up to this size; see docs/how-to/disk-space.md."""

    def __post_init__(self) -> None:
        enough = memory_bytes(self.size) >= memory_bytes(MIN_STORAGE)
        require(
            enough,
            "size",
            f"is {self.size}; choose at least {MIN_STORAGE}, which WAL, a clone next to the old data and the "
            "reserve for a full disk need even without data",
        )
        why = f"is {self.max_size}, less than storage.size ({self.size}); raise it, or remove it"
        require(memory_bytes(self.largest) >= memory_bytes(self.size), "max_size", why)

    @property
    def largest(self) -> str:
        """The largest size that a volume can have."""
        return self.max_size or self.size


@group
class Postgres:
    """The PostgreSQL instances.

    The backup, restore-test, certificates and create-secret pods also use the settings under `postgres.pods`, except
    that the restore test ignores `priority_class`.
    """

    nodes: Number = 3
    """Number of voting instances. Three tolerate the failure of one instance, five of two. One has no failover, and is
    for development. See docs/how-to/scaling.md."""
    readers: Annotated[int | None, IntRange(0, 4)] = None
    """Number of read replicas: standbys that do not vote and that serve `pgpool-ro`. To remove them, set 0 instead of
    deleting the line."""
    shared_buffers_mb: Annotated[int, IntRange(16, 1 << 20, "MB")] = 512
    """PostgreSQL's `shared_buffers`. If not set, it is raised to a quarter of `resources.memory`."""
    resources: Resources = Resources(cpu="500m", memory="1Gi", memory_limit="3Gi")
    termination_grace_s: Annotated[int, IntRange(60, 3600, "seconds")] = 90
    """The pods' termination grace period. It must cover a switchover (10 to 15 s, or 45 s on a busy node)
    and then a shutdown checkpoint on a slow disk.
    """
    parameters: dict[str, ParameterValue] = field(default_factory=dict)
    """PostgreSQL parameters, such as `work_mem: 16MB`. One that needs a restart causes a rolling restart; see
    docs/reference/postgresql.md."""
    packages: tuple[Annotated[str, Text(PACKAGE, "the name of a Debian package")], ...] = ()
    """Debian packages with extensions, such as `postgresql-N-pgvector` for version N, to build into the PostgreSQL
    image."""
    pods: Pods = field(default_factory=Pods)
    derive_parameters: Literal["auto", "always", "never"] = "auto"
    """Whether memory, WAL, worker and autovacuum parameters follow `resources` and `storage.size`. For `auto`, see
    docs/reference/postgresql.md."""
    derive_shared_buffers: Flag = False
    """Whether `shared_buffers` is derived too, with `shared_buffers_mb` as its minimum.
    If not set, it is true when you set `resources.memory` but not `shared_buffers_mb`.
    """
    pg_hba: Annotated[tuple[Annotated[str, Strict()], ...], BeforeValidator(_rule_lines)] = ()
    """Rules for `pg_hba.conf` as a list or a text block: `[host shop report all reject]`. PostgreSQL sees a pooler's
    address instead of its client's; see docs/reference/postgresql.md."""
    query_memory_mb: Annotated[int | None, IntRange(0, 1 << 24, "MB")] = None
    """The private memory that one backend may allocate; 0 means no limit. If not set, it is derived; see
    docs/reference/interventions.md."""
    version: Number = versions.DEFAULT
    """The major version of PostgreSQL; docs/reference/postgresql.md lists them. Existing data keeps its version until
    you run `kube-flask upgrade`."""
    lock_tables_for_standbys: Flag = False
    """Whether a standby's long queries hold read locks on the primary, so that VACUUM cannot cancel them; see
    docs/reference/interventions.md."""
    synchronous_subscriptions: Flag = True
    """Whether subscriptions commit synchronously. If false, they are faster, but a failover can lose their rows; see
    docs/reference/interventions.md."""

    def __post_init__(self) -> None:
        require(
            not self.query_memory_mb or self.query_memory_mb >= MIN_QUERY_MEMORY_MB,
            "query_memory_mb",
            f"is {self.query_memory_mb}; VACUUM and index builds need more: choose at least "
            f"{MIN_QUERY_MEMORY_MB}, or 0 for no limit",
        )
        require(
            self.nodes in (1, 3, 5),
            "nodes",
            f"is {self.nodes}; a quorum needs an odd number: choose 1, 3 or 5",
        )
        self._check_version()
        parameters.validate(self.parameters, self.packages, self.version)

    def _check_version(self) -> None:
        supported = " or ".join(map(str, versions.MAJORS))
        require(self.version in versions.MAJORS, "version", f"is {self.version}; choose {supported}")
        # A package is installed for each major version of the image, so an upgrade needs no change to this list.
        accepted = ("", *map(str, versions.in_image(self.version)))
        for package in self.packages:
            require(
                versions.major_of(package) in accepted,
                "packages",
                f"names {package}, but postgres.version is {self.version}; "
                f"write {versions.package_for(package, self.version)}",
            )


@group
class Readers:
    """The pods of the read replicas (`postgres.readers`). Values not set here are inherited from `postgres`."""

    resources: Resources = Postgres().resources
    pods: Pods = field(default_factory=Pods)
