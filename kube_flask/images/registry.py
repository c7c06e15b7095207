"""Asks a registry whether it has an image, with Docker's stored login and without downloading the image."""

import ipaddress
import json
import re

from kube_flask.base.shell import Shell, StepFailed

__all__ = ["has_image", "is_insecure"]

ABSENT = re.compile(r"no such manifest|manifest unknown|name unknown|(artifact|repository) \S+ not found")
"""How Docker reports a missing tag or repository, depending on the registry."""
WITHOUT_DOCKER = "if the registry has the images already, add --no-build"


def has_image(shell: Shell, reference: str) -> bool:
    """Return whether the registry has this image.

    Raises:
        StepFailed: the registry gave no answer. Building anyway could overwrite an image that pods are running.

    """
    host = reference.partition("/")[0]
    indexes = shell.try_output(["docker", "info", "--format", "{{json .RegistryConfig.IndexConfigs}}"])
    insecure = ["--insecure"] if is_insecure(host, indexes) else []
    start = shell.log.stat().st_size
    if shell.try_output(["docker", "manifest", "inspect", *insecure, reference]) is not None:
        return True
    if ABSENT.search(shell.log.read_bytes()[start:].decode(errors="replace")):
        return False
    raise StepFailed(
        f"Docker cannot check whether the registry has {reference}", f"docker login {host}; {WITHOUT_DOCKER}"
    )


def is_insecure(host: str, indexes: str | None) -> bool:
    """Return whether the engine pushes to this host without TLS, which `docker manifest` does only on request.

    `indexes` is the engine's JSON map of configured registries. Every engine trusts the loopback addresses.
    """
    if not (json.loads(indexes or "{}") or {}).get(host, {}).get("Secure", True):
        return True
    name = host.partition(":")[0]
    try:
        return ipaddress.ip_address(name).is_loopback
    except ValueError:
        return name == "localhost"
