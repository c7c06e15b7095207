"""Pod volumes and their mounts: emptyDir, ConfigMap and Secret."""

from __future__ import annotations

from collections.abc import Sequence

from cdk8s_plus_33 import k8s

from kube_flask.synth.constructs.values import quantity
from kube_flask.synth.settings import Settings

__all__ = [
    "INSTANCE_TMP_SIZE",
    "TMP_SIZE",
    "config_volume",
    "empty_dir",
    "mount",
    "secret_volume",
    "tmp_volume",
]

TMP_SIZE = "64Mi"
INSTANCE_TMP_SIZE = "160Mi"
"""A search for a restore point reads four WAL segments at once. This fits two searches and the agent's own segment."""


def mount(volume: str, path: str, *, read_only: bool = False) -> k8s.VolumeMount:
    """Return a mount of the named volume at `path`."""
    return k8s.VolumeMount(name=volume, mount_path=path, read_only=read_only or None)


def empty_dir(name: str, size: str, *, memory: bool = True) -> k8s.Volume:
    """Return a size-limited emptyDir, which gives a container with a read-only root a place to write.

    On disk, the kubelet evicts a pod that exceeds the limit. In memory, the write fails and the pod keeps running.
    """
    source = k8s.EmptyDirVolumeSource(medium="Memory" if memory else None, size_limit=quantity(size))
    return k8s.Volume(name=name, empty_dir=source)


def tmp_volume(size: str = TMP_SIZE) -> k8s.Volume:
    """Return the volume for /tmp. It is in memory, so that a large file fails to write instead of evicting the pod.

    It must fit the 16 MB WAL segment that ha/backup/restore/archive_reader.py fetches to determine a backup's age.
    """
    return empty_dir("tmp", size)


def config_volume(config_map: str) -> k8s.Volume:
    """Return a volume with the files of a ConfigMap."""
    source = k8s.ConfigMapVolumeSource(name=config_map, default_mode=0o444)
    return k8s.Volume(name="config", config_map=source)


def secret_volume(
    settings: Settings, keys: Sequence[str], optional_keys: Sequence[str] = (), *, secret: str = ""
) -> k8s.Volume:
    """Return a volume with only those Secret keys that a pod needs, readable by the pod's fsGroup.

    `keys` are required, and come from `secret` (default: kube-flask's own Secret). `optional_keys` always come from
    kube-flask's own Secret: the pod starts without them, and they appear a minute or two after they are added.
    """

    def source(name: str, keys: Sequence[str], optional: bool | None) -> k8s.VolumeProjection:
        items = [k8s.KeyToPath(key=key, path=key) for key in keys]
        return k8s.VolumeProjection(secret=k8s.SecretProjection(name=name, items=items, optional=optional))

    sources = [
        source(secret or settings.secret, keys, None),
        *([source(settings.secret, optional_keys, True)] if optional_keys else []),
    ]
    return k8s.Volume(
        name="secrets", projected=k8s.ProjectedVolumeSource(sources=sources, default_mode=0o440)
    )
