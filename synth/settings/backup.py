"""Where backups are kept, how often they are made, and from which moment a new cluster begins."""

from __future__ import annotations

import re
from dataclasses import field
from datetime import date, datetime
from typing import Annotated, Any, Literal

from pydantic import BeforeValidator

from synth.settings.value_types import Annotation, LabelName, Memory, Text, Whole, group, name, require

__all__ = ["Backup", "Restore"]

BUCKET = re.compile(r"[a-z0-9][-a-z0-9._]{1,220}[a-z0-9]")
ENDPOINT = re.compile(r"[a-z0-9]([-a-z0-9.]*[a-z0-9])?(:[0-9]{1,5})?")
LINEAGE = re.compile(r"[0-9]{8}-[0-9]{6}-[0-9a-f]{4}")
"""As ha/backup/lineage.py makes them."""
MOMENT = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.:+-]{0,62}")
DATE = re.compile(r"[0-9]{4}-[0-9]{2}-[0-9]{2}")
CLOCK = re.compile(r"([0-9]{1,2}[./][0-9]{1,2}[./][0-9]{4})? *([0-9]{1,2}:[0-9]{2}[^a-z]*)?")
"""A time without a day, or with one in another form: no restore point's name by mistake."""
STORES = ("s3", "gcs", "azure")


def _moment(value: Any) -> Any:
    """A time in one form, whether YAML has read it as one or not; everything else as it is."""
    if isinstance(value, str) and (DATE.match(value) or CLOCK.fullmatch(value)):
        try:
            # As `ha backups` shows it.
            value = datetime.fromisoformat(re.sub(r" ?(UTC|GMT)$", "+00:00", value))
        except ValueError:
            raise ValueError(f"is {value!r}; write a time such as 2026-12-20T14:03:00+01:00") from None
    if isinstance(value, date) and not isinstance(value, datetime):
        raise ValueError(f"is {value}; add a time and its zone, such as {value}T14:03:00+01:00")
    if not isinstance(value, datetime):
        return value
    if value.tzinfo is None:
        raise ValueError(
            f"is {value.isoformat()}, which is another moment in each time zone; add +01:00, or Z"
        )
    return value.isoformat()


@group
class Backup:
    """Backups of all databases, and the WAL in between: any moment of the last `keep_d` days can be restored."""

    kind: Literal["none", "volume", "s3", "gcs", "azure"] = "none"
    """Where they are kept. volume: on one of their own in this cluster, with which they are lost."""
    bucket: Annotated[str, Text(BUCKET, "the name of a bucket", optional=True)] = ""
    """Of s3 and gcs; of azure the container. It must exist."""
    endpoint: Annotated[str, Text(ENDPOINT, "a host name, perhaps with a port", optional=True)] = ""
    """The server of s3, such as `s3.eu-central-1.amazonaws.com`."""
    region: Annotated[str, name("a region", optional=True)] = ""
    """Of s3; empty = the one in the endpoint, which other servers than Amazon's mostly do not ask for."""
    credentials: Annotated[str, name("a Secret", optional=True)] = ""
    """Name of the Secret with the keys of the store; empty = whom the cloud takes the pods for."""
    identity: dict[LabelName, Annotation] = field(default_factory=dict)
    """Annotations of the pods' service account, by which a cloud knows them."""
    size: Memory = "20Gi"
    """Of the volume, for kind volume."""
    namespace: Annotated[str, name("a namespace", optional=True)] = ""
    """Whose volume is used, for kind volume; empty = one of its own."""
    every_h: Annotated[int, Whole(1, 168, "hours")] = 24
    """Between two backups; all but the full ones hold only what has changed."""
    full_every_d: Annotated[int, Whole(1, 90, "days")] = 7
    """Between two full ones: a restore reads the last of them and what came after."""
    keep_d: Annotated[int, Whole(1, 3650, "days")] = 14
    """For how long back any moment can be restored."""
    lose_at_most_s: Annotated[int, Whole(10, 3600, "seconds")] = 60
    """What is in no backup yet if all members and their volumes are lost at once."""
    test_every_d: Annotated[int, Whole(0, 90, "days")] = 7
    """Between two restores that only prove that it works; 0 = never."""

    def __post_init__(self) -> None:
        is_store = self.kind in STORES
        require(
            not is_store or bool(self.bucket), "bucket", f"is missing; kind {self.kind} keeps backups in one"
        )
        require(is_store or not self.bucket, "bucket", f"goes with s3, gcs or azure; kind is {self.kind}")
        is_s3 = self.kind == "s3"
        require(not is_s3 or bool(self.endpoint), "endpoint", "is missing; write the server's name")
        for only, value in (("endpoint", self.endpoint), ("region", self.region)):
            require(is_s3 or not value, only, f"goes with s3; kind is {self.kind}")
        require(
            is_store or not self.credentials,
            "credentials",
            f"goes with s3, gcs or azure; kind is {self.kind}",
        )
        missing = self.kind == "azure" and not self.credentials
        require(not missing, "credentials", "is missing; azure takes no pods for users, so name a Secret")
        require(
            self.kind == "volume" or not self.namespace, "namespace", f"goes with volume; kind is {self.kind}"
        )
        enough = self.every_h <= self.full_every_d * 24
        require(
            enough, "every_h", f"is {self.every_h}, longer than full_every_d ({self.full_every_d}); lower it"
        )


@group
class Restore:
    """What a new cluster begins with. It has no effect where there is data already."""

    lineage: Annotated[str, Text(LINEAGE, "a lineage that `ha backups` shows", optional=True)] = ""
    """Which cluster's life, as `ha backups` shows it; empty = begin without data."""
    at: Annotated[
        str,
        Text(MOMENT, "latest, a time such as 2026-12-20T14:03:00+01:00, or a restore point's name"),
        BeforeValidator(_moment),
    ] = "latest"
    """Up to which moment: `latest`, a time with its zone, or the name of a restore point."""

    def __post_init__(self) -> None:
        require(
            bool(self.lineage) or self.at == "latest",
            "at",
            "needs restore.lineage, which `ha backups` shows; without it the new cluster would begin empty",
        )
