"""The backup settings (repository, schedule, retention) and the settings for point-in-time recovery."""

from __future__ import annotations

import math
import re
from collections.abc import Sequence
from dataclasses import field
from datetime import date, datetime
from typing import Annotated, Any, Literal

from pydantic import AfterValidator, BeforeValidator

from kube_flask.synth.settings.quantity import memory_bytes
from kube_flask.synth.settings.value_types import (
    Annotation,
    Flag,
    IntRange,
    LabelName,
    MemoryOrNone,
    Text,
    group,
    name,
    require,
)

__all__ = [
    "NEEDS_KIND",
    "OBJECT_STORAGE",
    "SIZE_FOLLOWS",
    "Backup",
    "Restore",
    "amazon_region",
    "default_size",
    "is_amazon",
    "unused_settings",
]

BUCKET = re.compile(r"[a-z0-9][-a-z0-9._]{1,220}[a-z0-9]")
ENDPOINT = re.compile(r"[a-z0-9]([-a-z0-9.]*[a-z0-9])?(:[0-9]{1,5})?")
PATH = re.compile(r"(?=.{1,200}$)(/|/?[A-Za-z0-9_][-A-Za-z0-9_.=]*(/[A-Za-z0-9_][-A-Za-z0-9_.=]*)*/?)")
SERVICE = re.compile(r"([a-z]([-a-z0-9]{0,34}[a-z0-9])?-)?backup")
AMAZON_REGION = re.compile(r"[.-]([a-z]{2}(?:-gov)?-[a-z]+-[0-9]+)\.")
LINEAGE = re.compile(r"[0-9]{8}-[0-9]{6}-[0-9a-f]{4}|current|none")
"""A lineage is the ID under which one cluster's backups are stored; ha/backup/lineage.py generates it.

ha/backup/succession.py interprets the two words.
"""
RECOVERY_TARGET = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.:+-]{0,62}")
DATE = re.compile(r"[0-9]{4}-[0-9]{2}-[0-9]{2}")
CLOCK = re.compile(r"([0-9]{1,2}[./][0-9]{1,2}[./][0-9]{4})? *([0-9]{1,2}:[0-9]{2}[^a-z]*)?")
"""Matches a time without a date or with a non-ISO date, so that it is not mistaken for a restore point's name."""
OBJECT_STORAGE = ("s3", "gcs", "azure")
SCHEDULE = ("keep_d", "every_h", "full_every_d", "lose_at_most_s", "test_every_d")
SIZE_FOLLOWS = "kube-flask/size-follows"
"""An annotation of the backup repository's StatefulSet while `backup.size` is not set."""
NEEDS_KIND = (
    "has no effect while backup.kind is none; set backup.kind to volume, s3, gcs or azure, or remove this"
)


def unused_settings(kind: str) -> tuple[str, ...]:
    """Return the `backup` settings without an effect for this kind, other than those that locate a repository."""
    if kind == "none":
        return (*SCHEDULE, "size", "max_size", "identity")
    return ("size", "max_size") if kind in OBJECT_STORAGE else ()


def default_size(data_size: str) -> str:
    """Return the size of the backup volume for data volumes of this size: twice as much, in whole Gi."""
    return f"{math.ceil(2 * memory_bytes(data_size) / 2**30)}Gi"


def is_amazon(endpoint: str) -> bool:
    """Return whether an S3 endpoint belongs to AWS."""
    return endpoint.partition(":")[0].endswith((".amazonaws.com", ".amazonaws.com.cn"))


def amazon_region(endpoint: str) -> str:
    """Return the region in the name of an AWS endpoint, or an empty string."""
    match = AMAZON_REGION.search(endpoint) if is_amazon(endpoint) else None
    return match[1] if match else ""


def _bucket(value: Any) -> Any:
    """Reject a URL or a bucket with a folder, and say how to write it."""
    if isinstance(value, str) and "/" in value:
        bucket, _, path = value.rpartition("://")[2].strip("/").partition("/")
        if BUCKET.fullmatch(bucket) and not value.startswith("http"):
            raise ValueError(
                f"is {value!r}; write {bucket}" + (f", and set backup.path to {path}" if path else "")
            )
    return value


def _endpoint(value: Any) -> Any:
    """Reduce an HTTPS URL to its host and port, and reject any other URL."""
    if not isinstance(value, str):
        return value
    if value.lower().startswith("http://"):
        raise ValueError(
            f"is {value!r}, but the S3 server must serve HTTPS: pgBackRest does not support plain HTTP. Enable TLS on "
            "the server, and put a private CA as ca.crt into the Secret of backup.credentials"
        )
    address = value.removeprefix("https://").removesuffix("/")
    if "/" in address and "://" not in address:
        raise ValueError(
            f"is {value!r}; write {address.partition('/')[0]}, and use backup.bucket and backup.path"
        )
    if ENDPOINT.fullmatch(address) and not 0 < int(address.partition(":")[2] or 443) < 65536:
        raise ValueError(f"is {value!r}; write a port from 1 to 65535")
    return address or value


def _absolute(path: str) -> str:
    """Return the path in the only form that pgBackRest accepts: with a leading slash and without a trailing one."""
    return path and f"/{path.strip('/')}"


def _recovery_target(value: Any) -> Any:
    """Normalize a timestamp to ISO 8601, whether or not YAML parsed it as one. Other values are returned as is."""
    if isinstance(value, str) and (DATE.match(value) or CLOCK.fullmatch(value)):
        try:
            # `kube-flask backups` prints times with the suffix UTC.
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
    """Backups and WAL archiving, for point-in-time recovery.

    Changing an interval or `keep_d` restarts no pod; changing `lose_at_most_s` or the repository does.
    """

    kind: Literal["none", "volume", "s3", "gcs", "azure"] = "volume"
    """The backup repository; `none` disables backups.
    A `volume` is in this Kubernetes cluster, and is lost with it.
    """
    bucket: Annotated[str, Text(BUCKET, "the name of a bucket", optional=True), BeforeValidator(_bucket)] = ""
    """The bucket (`s3`, `gcs`) or container (`azure`). It must exist. An S3 bucket's name cannot have a dot."""
    endpoint: Annotated[
        str, Text(ENDPOINT, "a host name, optionally with a port", optional=True), BeforeValidator(_endpoint)
    ] = ""
    """The S3 endpoint, such as `s3.eu-central-1.amazonaws.com`. It must serve HTTPS.
    The bucket goes into the host name for AWS, and into the URL's path for other servers.
    """
    region: Annotated[str, name("a region", optional=True)] = ""
    """The S3 region. If empty, it is taken from an AWS endpoint, and is `us-east-1` for other endpoints."""
    credentials: Annotated[str, name("a Secret", optional=True)] = ""
    """Name of the Secret with the repository's access keys. If empty, the pods' workload identity is used. See
    docs/how-to/backups.md."""
    identity: dict[LabelName, Annotation] = field(default_factory=dict)
    """Annotations of the ServiceAccount `postgres` for workload identity (IRSA). A change restarts the instances."""
    size: MemoryOrNone = ""
    """Size of the backup volume, for kind `volume`. If empty, it is twice `storage.size`, and `kube-flask grow`
    enlarges it with the data volumes."""
    namespace: Annotated[str, name("a namespace", optional=True)] = ""
    """For kind `volume`: the namespace of another deployment whose backup volume to use.
    If empty, this deployment gets its own volume.
    """
    every_h: Annotated[int, IntRange(1, 168, "hours")] = 24
    """Interval between backups. All but the full backups contain only what has changed."""
    full_every_d: Annotated[int, IntRange(1, 90, "days")] = 7
    """Interval between full backups."""
    keep_d: Annotated[int, IntRange(1, 3650, "days")] = 14
    """Retention: how far back point-in-time recovery is possible."""
    lose_at_most_s: Annotated[int, IntRange(10, 3600, "seconds")] = 60
    """The RPO if all instances and their volumes are lost at once: how long a commit may remain unarchived."""
    test_every_d: Annotated[int, IntRange(0, 90, "days")] = 7
    """Interval between restore tests; 0 disables them.
    The count restarts on the first of each month, so 31 or more means monthly.
    """
    path: Annotated[
        str,
        Text(
            PATH, "a folder such as prod/db, whose names begin with a letter, a digit or '_'", optional=True
        ),
        AfterValidator(_absolute),
    ] = ""
    """The repository's folder in the bucket. If empty, it is the setting `cluster`, with `name` as its prefix. Changing
    it starts an empty repository."""
    service: Annotated[str, Text(SERVICE, "backup or NAME-backup", optional=True)] = ""
    """With `namespace`: the Service of that deployment's backup volume, if its `name` differs from this one's."""
    max_size: MemoryOrNone = ""
    """If set, the backup volume grows automatically from `size` up to this size. If both are empty, it is twice
    `storage.max_size`. Adding or removing the ceiling restarts the backup pod."""
    passphrase_secret: Annotated[str, name("a Secret", optional=True)] = ""
    """Required for a bucket: the name of your Secret whose key `password` encrypts the backups. Keep that passphrase
    outside the cluster too. A volume's passphrase is generated."""
    read_only: Flag = False
    """If true, this deployment is a clone: it restores from another one's repository, writes nothing there, and has no
    backups of its own. `kube-flask clone` sets this."""

    def __post_init__(self) -> None:
        self._check_location()
        self._check_amazon()
        enough = self.every_h <= self.full_every_d * 24
        require(
            enough, "every_h", f"is {self.every_h}, longer than full_every_d ({self.full_every_d}); lower it"
        )
        if self.kind == "none":
            for setting in unused_settings(self.kind):
                require(self.is_default(setting, getattr(self, setting)), setting, NEEDS_KIND)
        if self.max_size:
            why = "applies only to this deployment's own backup volume; remove it"
            require(self.has_own_volume, "max_size", why)

    @property
    def has_own_volume(self) -> bool:
        """Whether the repository is a volume of this deployment."""
        return self.kind == "volume" and not self.namespace

    @property
    def is_written(self) -> bool:
        """Whether this deployment archives WAL and takes backups."""
        return self.kind != "none" and not self.read_only

    def check_read_only(self, restore: Restore) -> None:
        """Raise SettingsError if `read_only` would switch off the backups of anything but a restored copy."""
        is_copy = restore.is_requested and restore.purpose == "copy" and not self.has_own_volume
        why = "is only for a copy that is restored from another deployment's backups; use `kube-flask clone`"
        require(is_copy or not self.read_only, "backup.read_only", why)

    @classmethod
    def is_default(cls, setting: str, value: object) -> bool:
        """Return whether `value` is the default of the setting."""
        return bool(value == getattr(cls, setting, {}))

    def _check_location(self) -> None:
        is_object_storage = self.kind in OBJECT_STORAGE
        require(
            not is_object_storage or bool(self.bucket), "bucket", f"is missing; kind {self.kind} requires it"
        )
        only_object_storage = f"applies only to s3, gcs or azure, but kind is {self.kind}"
        require(is_object_storage or not self.bucket, "bucket", only_object_storage)
        require(is_object_storage or not self.path, "path", only_object_storage)
        is_s3 = self.kind == "s3"
        # pgBackRest 2.55 accepts such a bucket only without verifying TLS, in either URI style.
        why = f"is {self.bucket}, but pgBackRest refuses an S3 bucket with a dot in its name; use one without dots"
        require(not is_s3 or "." not in self.bucket, "bucket", why)
        require(not is_s3 or bool(self.endpoint), "endpoint", "is missing; write the S3 server's host name")
        for setting, value in (("endpoint", self.endpoint), ("region", self.region)):
            require(is_s3 or not value, setting, f"applies only to s3, but kind is {self.kind}")
        require(is_object_storage or not self.credentials, "credentials", only_object_storage)
        require(is_object_storage or not self.passphrase_secret, "passphrase_secret", only_object_storage)
        missing = self.kind == "azure" and not self.credentials
        why = "is missing; workload identity is not supported for azure, so name a Secret"
        require(not missing, "credentials", why)
        why = f"applies only to volume, but kind is {self.kind}"
        require(self.kind == "volume" or not self.namespace, "namespace", why)
        why = "requires backup.namespace, also if the other deployment is in the same namespace"
        require(bool(self.namespace) or not self.service, "service", why)

    def _check_amazon(self) -> None:
        """Reject settings with which AWS would refuse every request."""
        region = amazon_region(self.endpoint)
        why = f"is {self.region}, but the endpoint is in {region}; remove it, or correct backup.endpoint"
        require(not region or self.region in ("", region), "region", why)
        rest = self.endpoint.removeprefix(f"{self.bucket}.")
        has_bucket = rest != self.endpoint and is_amazon(rest) and rest.startswith(("s3.", "s3-"))
        require(not has_bucket, "endpoint", f"begins with the bucket's name; write {rest}")


@group
class Restore:
    """Restore a new cluster from a backup. `lineage` and `at` have no effect on a cluster that already has data."""

    lineage: Annotated[
        str, Text(LINEAGE, "a lineage that `kube-flask backups` shows, current or none", optional=True)
    ] = ""
    """The lineage to restore from: `current` for this installation's newest data, or an ID from `kube-flask backups`.
    With `none`, the cluster starts without data. If empty, it does so only if the repository has none of its backups.
    """
    at: Annotated[
        str,
        Text(RECOVERY_TARGET, "latest, a time such as 2026-12-20T14:03:00+01:00, or a restore point's name"),
        BeforeValidator(_recovery_target),
    ] = "latest"
    """The recovery target. A time needs its zone."""
    purpose: Literal["auto", "copy", "replacement"] = "auto"
    """Whether restored or cloned data is a `copy` beside its source, or the `replacement` of a source that is gone. In
    doubt, `auto` behaves like a copy and warns. The instances remember the choice, so remove `replacement` once they
    run."""
    run_jobs: bool = False
    """Whether a copy runs its subscriptions, `pg_cron` jobs and `move`. They reach the same systems as its source's."""

    @property
    def is_requested(self) -> bool:
        """Whether a cluster without data is restored from a backup."""
        return self.lineage not in ("", "none")

    def check_purpose(self, copied_roles: list[str], addresses: Sequence[str] = ()) -> None:
        """Refuse to guess whether a restore gets applications' Secrets and addresses. Either guess can stop them."""
        shared = [*(f"the rights of roles.{one}" for one in copied_roles), *addresses]
        if shared and self.purpose == "auto" and self.lineage not in ("", "none", "current"):
            why = (
                f"is needed, because a copy must not get {shared[0]}; write copy, "
                "or replacement if the source is gone. If this installation runs already, remove restore.lineage"
            )
            require(False, "restore.purpose", why)

    def __post_init__(self) -> None:
        require(
            self.is_requested or self.at == "latest",
            "at",
            "requires restore.lineage, which `kube-flask backups` shows; write current for the newest",
        )
