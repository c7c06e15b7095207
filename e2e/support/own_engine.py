"""A Docker engine with BuildKit in a container, which trusts a test's CA.

The machine's own engine may be too old, and its cache would hide what a build does.
"""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from ipaddress import ip_network
from pathlib import Path

from e2e.support.conda_programs import conda_programs
from e2e.support.waiting import eventually
from kube_flask.base import docker
from kube_flask.base.settings import Settings
from kube_flask.base.shell import Shell
from kube_flask.offline import base, sources

__all__ = ["engine", "host_address"]

NAME = "own-engine"
TRUSTED = "/etc/ssl/certs/test-ca.crt"
"""Programs in Go, such as dockerd, trust every file in this folder."""
DOCKERFILE = """
FROM {base} AS engine
RUN apt-get update && apt-get install -y --no-install-recommends ca-certificates docker.io iptables procps
"""
OPTIONS = ("--detach", "--privileged", f"--name={NAME}")
START_S, REMOVAL_S = 180, 600


def host_address(shell: Shell) -> str:
    """Return an address of this machine that the engine and the kind nodes reach."""
    [found] = json.loads(shell.require_output(["docker", "network", "inspect", "bridge"]))
    # Some engines report no gateway for their default bridge, but all give it the subnet's first address.
    return str(ip_network(found["IPAM"]["Config"][0]["Subnet"])[1])


@contextmanager
def engine(shell: Shell, settings: Settings, folder: Path, ca: Path) -> Iterator[dict[str, str]]:
    """Run Debian's engine with only the base image, and yield the variables with which `docker` uses it and buildx."""
    source = sources.choose(settings)
    image, base_image = f"kube-flask/{NAME}", base.name(source)
    context, sockets, plugins = folder / "context", folder / "run", folder / "client" / "cli-plugins"
    for path in (context, sockets, plugins):
        path.mkdir(parents=True)
    buildx = conda_programs(settings, "buildx", "docker-buildx") / "docker-buildx"
    (plugins / buildx.name).symlink_to(buildx)
    (context / "Dockerfile").write_text(DOCKERFILE.format(base=base_image))
    docker.build(shell, context, image, target="engine")
    volumes = "/var/lib/docker", f"{sockets}:/sockets", f"{ca}:{TRUSTED}:ro"
    server = "dockerd", "--host=unix:///sockets/docker.sock"
    try:
        shell.run(["docker", "run", *OPTIONS, *(f"--volume={one}" for one in volumes), image, *server])
        address = f"unix://{sockets}/docker.sock"
        client = "docker", f"--host={address}"
        eventually(lambda: shell.try_output([*client, "version"]), bool, within=START_S)
        if source.kind == "build":
            shell.run(["docker", "save", f"--output={folder / 'base.tar'}", base_image])
            shell.run([*client, "load", f"--input={folder / 'base.tar'}"])
        else:
            shell.run([*client, "pull", base_image])
        yield {"DOCKER_HOST": address, "DOCKER_CONFIG": str(plugins.parent), "SSL_CERT_DIR": str(ca.parent)}
    finally:
        shell.try_output(["docker", "logs", "--tail=50", NAME])
        shell.try_output(["docker", "rm", "--force", "--volumes", NAME], timeout_s=REMOVAL_S)
