"""Warnings about backup, restore and TLS settings that are valid, but probably not what the user wants."""

from __future__ import annotations

import math
import re
from collections.abc import Iterator

from kube_flask.synth.settings.backup import Backup, is_amazon
from kube_flask.synth.settings.model import Settings
from kube_flask.synth.settings.presets import PRESETS
from kube_flask.synth.settings.quantity import memory_bytes
from kube_flask.synth.settings.tls import Tls

__all__ = ["backup_notes"]

IDENTITIES = {
    "s3": (
        "eks.amazonaws.com/role-arn",
        r"arn:aws[-a-z]*:iam::[0-9]{12}:role/\S+",
        "arn:aws:iam::111122223333:role/NAME",
    ),
    "gcs": (
        "iam.gke.io/gcp-service-account",
        r"\S+@\S+\.gserviceaccount\.com",
        "NAME@PROJECT.iam.gserviceaccount.com",
    ),
}
"""By kind, the annotation that the cloud reads, with the pattern of its value and an example."""


def backup_notes(settings: Settings) -> list[str]:
    """Return one line for each warning."""
    return [
        *_volume(settings),
        *_other_volume(settings),
        *_purpose(settings),
        *_identity(settings.backup),
        *_certificate(settings.tls),
    ]


def _volume(settings: Settings) -> Iterator[str]:
    """Warn about the deployment's own backup volume."""
    backup, data = settings.backup, settings.storage.largest
    if not backup.has_own_volume:
        return
    size = settings.backup_max_size or settings.backup_size
    own, of_data = ("max_size" if one.max_size else "size" for one in (backup, settings.storage))
    if memory_bytes(size) < memory_bytes(data):
        yield (
            f"backup.{own} is {size} for a database volume of {data} (storage.{of_data}); it must hold "
            f"{math.ceil(backup.keep_d / backup.full_every_d) + 2} compressed full backups and "
            f"{backup.keep_d + backup.full_every_d} days of WAL, so raise it, or use a bucket"
        )
    if settings.restore.is_requested:
        yield (
            "restore.lineage is read from this deployment's own backup volume; "
            "to restore from another deployment's, set backup.namespace"
        )


def _other_volume(settings: Settings) -> Iterator[str]:
    """Warn about the use of another deployment's backup volume."""
    backup, own = settings.backup, settings.named("backup")
    if not backup.namespace:
        return
    if backup.namespace == settings.namespace and backup.service in ("", own):
        yield (
            f"backup.namespace points at this deployment itself, so nothing creates the Service {own} and backups "
            "will fail; remove it, or set backup.service to the other deployment's"
        )
    elif backup.size not in (Backup.size, PRESETS["kind"]["backup"]["size"]):
        yield f"backup.size has no effect, because the backup volume is that of the namespace {backup.namespace}"


def _purpose(settings: Settings) -> Iterator[str]:
    """Warn about the settings that a restored copy inherits from its source."""
    restore = settings.restore
    shared = [
        *(["site"] if settings.site.name else []),
        *(f"roles.{name}" for name in settings.copied_roles),
        *settings.client_addresses,
    ]
    if restore.purpose == "replacement":
        yield (
            "restore.purpose is replacement; remove it once the instances run, or a copy that is made from these "
            "settings will take their place"
        )
    elif shared and restore.purpose == "copy":
        yield f"restore.purpose is copy, so {' and '.join(shared)} will have no effect"
    elif shared and restore.is_requested:
        yield (
            f"restore.lineage is set together with {' and '.join(shared)}, which a copy must not share with its "
            "source; remove that from a copy, or set restore.purpose to copy or replacement"
        )


def _identity(backup: Backup) -> Iterator[str]:
    """Warn about workload identity that is unused, or needed and not set up."""
    if backup.identity and backup.kind in ("volume", "azure"):
        yield f"backup.identity has no effect on backups while backup.kind is {backup.kind}"
    if backup.identity and backup.kind in IDENTITIES:
        key, pattern, example = IDENTITIES[backup.kind]
        if key not in backup.identity:
            yield f"backup.identity lacks the key {key}, which kind {backup.kind} needs; write {{{key}: {example}}}"
        elif not re.fullmatch(pattern, backup.identity[key]):
            yield f"backup.identity has {backup.identity[key][:200]!r} for {key}; write a value such as {example}"
    if backup.kind != "s3" or backup.credentials:
        return
    if not is_amazon(backup.endpoint):
        yield (
            f"backup.credentials is missing, so AWS web identity is used, which {backup.endpoint} is unlikely to "
            "accept; name a Secret with access-key-id and secret-access-key"
        )
    elif not backup.identity:
        yield (
            "backup.credentials and backup.identity are both missing, so backups fail unless you annotate the "
            "ServiceAccount yourself; set one of them"
        )


def _certificate(tls: Tls) -> Iterator[str]:
    """Warn about settings for a certificate that kube-flask does not issue."""
    if not tls.secret:
        return
    why = f"the certificate is that of tls.secret ({tls.secret})"
    for setting in ("names", "valid_min", "authority"):
        if getattr(tls, setting) != getattr(Tls, setting):
            yield f"tls.{setting} has no effect, because {why}"
