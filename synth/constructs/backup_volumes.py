"""The volume that gives a pod the backups' passphrase and the repository's keys."""

from cdk8s_plus_33 import k8s

from kube_flask.synth.constructs.backup_config import FOLDER, NAME, secret_name
from kube_flask.synth.constructs.volumes import mount
from kube_flask.synth.settings import Settings

__all__ = ["backup_mounts", "backup_volumes"]


def backup_mounts(settings: Settings) -> list[k8s.VolumeMount]:
    """Return the mount where ha/backup/repository_config.py reads the passphrase and the bucket's keys."""
    return [mount(NAME, FOLDER, read_only=True)] if settings.backup.kind != "none" else []


def backup_volumes(settings: Settings, *, optional: bool = True) -> list[k8s.Volume]:
    """Return one volume with both Secrets.

    A missing one must not keep PostgreSQL from starting. The repository's pod waits for it, or it would crash-loop.
    """
    if settings.backup.kind == "none":
        return []
    names = [secret_name(settings), settings.backup.credentials]
    sources = [
        k8s.VolumeProjection(secret=k8s.SecretProjection(name=name, optional=optional))
        for name in names
        if name
    ]
    return [k8s.Volume(name=NAME, projected=k8s.ProjectedVolumeSource(sources=sources, default_mode=0o440))]
