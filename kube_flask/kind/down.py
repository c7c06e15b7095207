"""`kube-flask down` on kind: deletes the cluster and its data."""

import shutil
import time

from rich.console import Console

from kube_flask.base import docker
from kube_flask.base.prompt import confirm
from kube_flask.base.settings import Settings
from kube_flask.base.shell import Shell
from kube_flask.kind import kind_cluster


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
