"""The backup settings (repository, schedule, retention) and the settings for point-in-time recovery."""

from __future__ import annotations

import re
from dataclasses import field
from datetime import date, datetime
from typing import Annotated, Any, Literal

from pydantic import BeforeValidator

from synth.settings.value_types import Annotation, IntRange, LabelName, Memory, Text, group, name, require

__all__ = ["Backup", "Restore"]

BUCKET = re.compile(r"[a-z0-9][-a-z0-9._]{1,220}[a-z0-9]")
ENDPOINT = re.compile(r"[a-z0-9]([-a-z0-9.]*[a-z0-9])?(:[0-9]{1,5})?")
LINEAGE = re.compile(r"[0-9]{8}-[0-9]{6}-[0-9a-f]{4}")
"""A lineage is the ID under which one cluster's backups are stored; ha/backup/lineage.py generates it."""
RECOVERY_TARGET = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.:+-]{0,62}")
DATE = re.compile(r"[0-9]{4}-[0-9]{2}-[0-9]{2}")
CLOCK = re.compile(r"([0-9]{1,2}[./][0-9]{1,2}[./][0-9]{4})? *([0-9]{1,2}:[0-9]{2}[^a-z]*)?")
"""Matches a time without a date or with a non-ISO date, so that it is not mistaken for a restore point's name."""
OBJECT_STORAGE = ("s3", "gcs", "azure")


def _recovery_target(value: Any) -> Any:
    """Normalize a timestamp to ISO 8601, whether or not YAML parsed it as one. Other values are returned as is."""
    if isinstance(value, str) and (DATE.match(value) or CLOCK.fullmatch(value)):
        try:
            # `ha backups` prints times with the suffix UTC.
            value = datetime.fromisoformat(re.sub(r" ?(UTC|GMT)$", "+00:00", value))
        except ValueError:
            raise ValueError(f"is {value!r}; write a time such as 2026-12-20T14:03:00+01:00") from None
    if isinstance(value, date) and not isinstance(value, datetime):
        raise ValueError(f"is {value}; add a time and its zone, such as {value}T14:03:00+01:00")
    if not isinstance(value, datetime):
        return value
    if value.tzinfo is None:
        raise ValueError(f"is {value.isoformat()}, which has no time zone; add one, such as +01:00 or Z")
    return value.isoformat()


@group
class Backup:
    """Backups and WAL archiving, for point-in-time recovery to any time in the last `keep_d` days."""

    kind: Literal["none", "volume", "s3", "gcs", "azure"] = "none"
    """The type of backup repository. With `none`, no backups are taken.
    `volume` is a separate volume in this Kubernetes cluster, so it is lost together with that cluster.
    """
    bucket: Annotated[str, Text(BUCKET, "the name of a bucket", optional=True)] = ""
    """The bucket (`s3`, `gcs`) or container (`azure`). It must exist."""
    endpoint: Annotated[str, Text(ENDPOINT, "a host name, optionally with a port", optional=True)] = ""
    """The S3 endpoint, such as `s3.eu-central-1.amazonaws.com`. It must serve HTTPS."""
    region: Annotated[str, name("a region", optional=True)] = ""
    """The S3 region. If empty, it is taken from an AWS endpoint, and is `us-east-1` for other endpoints."""
    credentials: Annotated[str, name("a Secret", optional=True)] = ""
    """Name of the Secret with the repository's access keys. If empty, the pods' workload identity is used.
    `azure` requires a Secret.
    """
    identity: dict[LabelName, Annotation] = field(default_factory=dict)
    """Annotations for the ServiceAccount of the PostgreSQL pods, to set up workload identity."""
    size: Memory = "20Gi"
    """Size of the backup volume, for kind `volume`."""
    namespace: Annotated[str, name("a namespace", optional=True)] = ""
    """For kind `volume`: the namespace of another deployment whose backup volume to use.
    If empty, this deployment gets its own volume.
    """
    every_h: Annotated[int, IntRange(1, 168, "hours")] = 24
    """Interval between backups. All but the full backups contain only what has changed."""
    full_every_d: Annotated[int, IntRange(1, 90, "days")] = 7
    """Interval between full backups. A restore reads the last full backup and what followed it."""
    keep_d: Annotated[int, IntRange(1, 3650, "days")] = 14
    """Retention: how far back point-in-time recovery is possible."""
    lose_at_most_s: Annotated[int, IntRange(10, 3600, "seconds")] = 60
    """The RPO if all instances and their volumes are lost at once: how long a commit may remain unarchived."""
    test_every_d: Annotated[int, IntRange(0, 90, "days")] = 7
    """Interval between restore tests; 0 disables them.
    The schedule restarts on the first of each month, so tests can be closer together, and any value from 31 up means
    monthly.
    """

    def __post_init__(self) -> None:
        is_object_storage = self.kind in OBJECT_STORAGE
        require(
            not is_object_storage or bool(self.bucket), "bucket", f"is missing; kind {self.kind} requires it"
        )
        only_object_storage = f"applies only to s3, gcs or azure, but kind is {self.kind}"
        require(is_object_storage or not self.bucket, "bucket", only_object_storage)
        is_s3 = self.kind == "s3"
        require(not is_s3 or bool(self.endpoint), "endpoint", "is missing; write the S3 server's host name")
        for setting, value in (("endpoint", self.endpoint), ("region", self.region)):
            require(is_s3 or not value, setting, f"applies only to s3, but kind is {self.kind}")
        require(is_object_storage or not self.credentials, "credentials", only_object_storage)
        missing = self.kind == "azure" and not self.credentials
        why = "is missing; workload identity is not supported for azure, so name a Secret"
        require(not missing, "credentials", why)
        why = f"applies only to volume, but kind is {self.kind}"
        require(self.kind == "volume" or not self.namespace, "namespace", why)
        enough = self.every_h <= self.full_every_d * 24
        require(
            enough, "every_h", f"is {self.every_h}, longer than full_every_d ({self.full_every_d}); lower it"
        )


@group
class Restore:
    """Restore a new cluster from a backup. These settings have no effect on a cluster that already has data."""

    lineage: Annotated[str, Text(LINEAGE, "a lineage that `ha backups` shows", optional=True)] = ""
    """The lineage to restore from: the ID under which one cluster's backups are stored, as listed by `ha backups`.
    If empty, the cluster starts without data.
    """
    at: Annotated[
        str,
        Text(RECOVERY_TARGET, "latest, a time such as 2026-12-20T14:03:00+01:00, or a restore point's name"),
        BeforeValidator(_recovery_target),
    ] = "latest"
    """The recovery target: `latest`, a timestamp with a time zone, or the name of a restore point."""

    def __post_init__(self) -> None:
        require(
            bool(self.lineage) or self.at == "latest",
            "at",
            "requires restore.lineage, which `ha backups` shows; without it the new cluster would start empty",
        )
