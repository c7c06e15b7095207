"""The volume with the TLS certificate, and the connection parameters that refer to it."""

from __future__ import annotations

from cdk8s_plus_33 import k8s

from kube_flask.synth.constructs.pod import TLS_DIR
from kube_flask.synth.constructs.volumes import mount
from kube_flask.synth.settings import Settings

__all__ = ["ONLY_SCRAM", "tls_mounts", "tls_query", "tls_volumes"]

ONLY_SCRAM = "require_auth=scram-sha-256"
"""Keeps libpq from sending the password itself. The exporter's driver has no such parameter."""


def tls_volumes(settings: Settings, *, is_server: bool = True) -> list[k8s.Volume]:
    """Return the TLS volume: the CA certificate, plus the certificate and key if the pod `is_server`.

    In a new installation, the kubelet starts the pod once the Job `certificates` has created the Secret.
    """
    keys = ("tls.crt", "tls.key", "ca.crt") if is_server else ("ca.crt",)
    items = [k8s.KeyToPath(key=key, path=key) for key in keys]
    source = k8s.SecretVolumeSource(
        secret_name=settings.tls_secret, items=items, default_mode=0o440, optional=False
    )
    return [k8s.Volume(name="tls", secret=source)]


def tls_mounts(settings: Settings, *, is_server: bool = True) -> list[k8s.VolumeMount]:
    """Return the mount of the TLS volume. It is the same for all settings and pods."""
    return [mount("tls", TLS_DIR, read_only=True)]


def tls_query(settings: Settings) -> str:
    """Return the TLS parameters for the connection URL of kube-flask's own clients. No setting changes them."""
    return f"sslmode=verify-full&sslrootcert={TLS_DIR}/ca.crt"
