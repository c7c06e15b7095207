"""What the agents need for the archive: the settings for it, a passphrase, and the keys of the store."""

from __future__ import annotations

import re
from dataclasses import asdict
from typing import Any

from cdk8s_plus_33 import k8s

from synth.constructs import pod
from synth.settings import Settings

__all__ = ["NAME", "PORT", "keys", "mounts", "secret_name", "told", "volumes"]

NAME = "backup"
"""Of the pod that keeps backups on a volume, of its Service, of its bucket, and of what is mounted."""
PORT = 8432
FOLDER = "/etc/kube-flask/backup"
AMAZON = re.compile(r"s3[.-](?:dualstack\.)?([a-z0-9-]+)\.amazonaws\.com")
ANY_REGION = "us-east-1"
"""What servers other than Amazon's take, if they ask at all."""
ONLY_FOR_SYNTH = ("endpoint", "credentials", "identity", "size", "namespace")
"""Settings of `backup` that shape the manifests; the agents get all others."""


def secret_name(settings: Settings) -> str:
    """The Secret with the passphrase of all backups."""
    return f"{settings.secret}-backup"


def keys(settings: Settings) -> dict[str, dict[str, str]]:
    """The Secret that the Job makes, as `synth.constructs.role_secrets.secrets` says it of others.

    None where backups are there already: another passphrase would not open them, and must not look as if it did.
    """
    backup = settings.backup
    if backup.kind == "none" or backup.namespace or settings.restore.lineage:
        return {}
    return {secret_name(settings): {"user": "backup", "password": "{plain}"}}


def told(settings: Settings) -> dict[str, Any]:
    """What ha.json says of backups; nothing where there are none."""
    backup, restore = settings.backup, settings.restore
    if backup.kind == "none":
        return {}
    host, _, port = backup.endpoint.partition(":")
    if backup.kind == "volume":
        namespace = backup.namespace or settings.namespace
        host, port = f"{NAME}.{namespace}.svc.{settings.cluster_domain}", str(PORT)
    amazon = AMAZON.fullmatch(host)
    return {
        "backup": {
            **{name: value for name, value in asdict(backup).items() if name not in ONLY_FOR_SYNTH},
            "host": host,
            "port": int(port or 443),
            "bucket": backup.bucket or NAME,
            "region": backup.region or (amazon[1] if amazon else ANY_REGION),
            **asdict(restore),
        }
    }


def mounts(settings: Settings) -> list[k8s.VolumeMount]:
    """Where ha/backup/pgbackrest.py looks for the passphrase and the keys of the store."""
    return [pod.mount(NAME, FOLDER, read_only=True)] if settings.backup.kind != "none" else []


def volumes(settings: Settings) -> list[k8s.Volume]:
    """Both in one folder. A pod starts without them, too: no lost Secret stands in the way of a database."""
    if settings.backup.kind == "none":
        return []
    names = [secret_name(settings), settings.backup.credentials]
    sources = [
        k8s.VolumeProjection(secret=k8s.SecretProjection(name=name, optional=True)) for name in names if name
    ]
    return [k8s.Volume(name=NAME, projected=k8s.ProjectedVolumeSource(sources=sources, default_mode=0o440))]
