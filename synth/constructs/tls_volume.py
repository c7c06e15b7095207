"""The volume with the TLS certificate, and the connection parameters that refer to it."""

from __future__ import annotations

from cdk8s_plus_33 import k8s

from synth.constructs.pod import TLS_DIR
from synth.constructs.volumes import mount
from synth.settings import Settings

__all__ = ["tls_mounts", "tls_query", "tls_volumes"]


def tls_volumes(settings: Settings, *, is_server: bool = True) -> list[k8s.Volume]:
    """Return the TLS volume: the CA certificate, plus the certificate and key if the pod `is_server`.

    Unless TLS is required, the Secret is optional, so that a missing one cannot keep PostgreSQL from starting.
    """
    if not tls_mounts(settings, is_server=is_server):
        return []
    keys = ("tls.crt", "tls.key", "ca.crt") if is_server else ("ca.crt",)
    items = [k8s.KeyToPath(key=key, path=key) for key in keys]
    source = k8s.SecretVolumeSource(
        secret_name=settings.tls_secret,
        items=items,
        default_mode=0o440,
        optional=settings.tls.mode != "require",
    )
    return [k8s.Volume(name="tls", secret=source)]


def tls_mounts(settings: Settings, *, is_server: bool = True) -> list[k8s.VolumeMount]:
    """Return the mount of the TLS volume, if the pod needs one."""
    is_needed = settings.tls_secret if is_server else settings.tls.mode == "require"
    return [mount("tls", TLS_DIR, read_only=True)] if is_needed else []


def tls_query(settings: Settings) -> str:
    """Return the TLS parameters for the connection URL of kube-flask's own clients."""
    if settings.tls.mode == "require":
        return f"sslmode=verify-full&sslrootcert={TLS_DIR}/ca.crt"
    return f"sslmode={settings.tls.mode}"
