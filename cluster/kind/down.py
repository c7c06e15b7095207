"""`kube-flask down` on kind: deletes the cluster and its data."""

import shutil
import time

from rich.console import Console

from cluster import docker
from cluster.kind import kind_cluster
from cluster.prompt import confirm
from cluster.settings import Settings
from cluster.shell import Shell


def run(settings: Settings, console: Console, *, yes: bool) -> int:
    """Delete the cluster, print what remains on the machine, and return the exit code. Raises StepFailed."""
    shell = Shell(settings.logs / "down.log")
    if shutil.which("docker") is None or docker.engine(shell) is None:
        console.print("the Docker engine is not reachable, so there is no cluster to delete")
        return 0
    if not yes:
        confirm(
            f"This deletes the kind cluster {settings.name}, with the data of all its namespaces.",
            settings.name,
        )
    started = time.monotonic()
    kind_cluster.delete(shell, settings, kind_cluster.binary(shell, settings))
    console.print(
        f"deleted cluster {settings.name} and its data ({time.monotonic() - started:.0f} s). Not deleted: the Docker"
        f" engine, its images (docker image ls 'kube-flask/*'), and {settings.cache} (built programs, logs).",
        soft_wrap=True,
    )
    return 0
