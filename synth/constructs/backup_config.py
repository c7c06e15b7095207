"""The agents' backup configuration: the section of ha.json, the encryption passphrase and the repository's keys.

`kube-flask clone` imports this module, so it must not import cdk8s, which starts Node.js.
"""

from __future__ import annotations

from dataclasses import asdict
from typing import Any

from kube_flask.synth.settings import Settings
from kube_flask.synth.settings.backup import amazon_region

__all__ = ["FOLDER", "NAME", "PORT", "ha_json_section", "keys", "secret_name"]

NAME = "backup"
"""The name of the backup repository's pod, Service and bucket, and of the volume with the backup Secrets."""
PORT = 8432
FOLDER = "/etc/kube-flask/backup"
DEFAULT_REGION = "us-east-1"
"""The region for S3 servers other than AWS, which accept this one if they check it at all."""
ONLY_FOR_SYNTH = (
    "endpoint",
    "credentials",
    "identity",
    "size",
    "max_size",
    "namespace",
    "service",
    "path",
    "passphrase_secret",
    "read_only",
)
"""The `backup` settings that are not copied into ha.json as they are."""


def secret_name(settings: Settings) -> str:
    """Return the name of the Secret with the passphrase that encrypts the backups."""
    return settings.passphrase_secret


def keys(settings: Settings) -> dict[str, dict[str, str]]:
    """Return the passphrase Secret's name, mapped to templates of its keys, for the Job that creates the Secrets.

    The result is empty for a bucket, whose passphrase must outlive the cluster. It is also empty when existing backups
    are used, because a newly generated passphrase could not decrypt them.
    """
    if not settings.backup.has_own_volume or settings.restore.is_requested:
        return {}
    return {secret_name(settings): {"user": "backup", "password": "{plain}"}}


def ha_json_section(settings: Settings) -> dict[str, Any]:
    """Return the `backup` section of ha.json, or an empty dict if backups are disabled."""
    backup, restore = settings.backup, settings.restore
    if backup.kind == "none":
        return {}
    host, _, port = backup.endpoint.partition(":")
    if backup.kind == "volume":
        namespace = backup.namespace or settings.namespace
        service = backup.service or settings.named(NAME)
        host, port = f"{service}.{namespace}.svc.{settings.cluster_domain}", str(PORT)
    path = _repository_path(settings)
    return {
        "backup": {
            **{name: value for name, value in asdict(backup).items() if name not in ONLY_FOR_SYNTH},
            "host": host,
            "port": int(port or 443),
            "bucket": backup.bucket or NAME,
            "region": backup.region or amazon_region(host) or DEFAULT_REGION,
            # Agents of 0.16.0 reject this key, and use the same default.
            **({"path": path} if path != f"/{settings.cluster}" else {}),
            **({"read_only": True} if backup.read_only else {}),
            "lineage": restore.lineage,
            "at": restore.at,
        }
    }


def _repository_path(settings: Settings) -> str:
    """Return the repository's folder. Deployments with different names may share a bucket, so each gets its own."""
    if settings.backup.kind == "volume":
        return f"/{settings.cluster}"
    return settings.backup.path or f"/{settings.named(settings.cluster)}"
