"""Derives a clone's settings from its source's, without anything by which it could take the source's place."""

from dataclasses import replace

from kube_flask.synth.constructs.backup_config import NAME as BACKUP_SERVICE
from kube_flask.synth.settings import Pgpool, Restore, Settings, Tls
from kube_flask.synth.settings.monitoring import Monitoring
from kube_flask.synth.settings.move import Move
from kube_flask.synth.settings.site import Site

__all__ = ["clone_settings", "shared_secrets"]

EXTERNAL_ADDRESS = ("service_type", "service_annotations", "source_ranges", "load_balancer_class")
"""The poolers' settings that may name the source's load balancer, or its host name in public DNS."""


def clone_settings(source: Settings, namespace: str, lineage: str, at: str) -> Settings:
    """Return the settings of a clone in this namespace. Raises SettingsError.

    `purpose: copy` already stops jobs, copies of Secrets and the source's fixed addresses in the cluster.
    """
    backup = replace(source.backup, read_only=True, max_size="")
    if backup.has_own_volume:
        backup = replace(backup, namespace=source.namespace, service=source.named(BACKUP_SERVICE))
    return replace(
        source,
        namespace=namespace,
        backup=backup,
        restore=Restore(lineage=lineage, at=at, purpose="copy"),
        monitoring=Monitoring(exporter=source.monitoring.exporter),
        move=Move(),
        site=Site(),
        # The source's certificate lacks the clone's names, and its key must not leave the source.
        tls=Tls(mode=source.tls.mode),
        network=replace(source.network, copies=()),
        pgpool=replace(source.pgpool, **{name: getattr(Pgpool(), name) for name in EXTERNAL_ADDRESS}),
        todo=replace(source.todo, service_type="ClusterIP", load_balancer_class="", node_port=0),
        patches={key: patch for key, patch in source.patches.items() if not key.startswith("Service/")},
    )


def shared_secrets(source: Settings) -> list[str]:
    """Return the Secrets that a clone needs from its source: to read the backups, and to pull the images."""
    names = source.passphrase_secret, source.backup.credentials, source.images.pull_secret
    return list(dict.fromkeys(filter(None, names)))
