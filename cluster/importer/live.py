"""Read a running release from a cluster. Nothing is changed, and no password is kept."""

from __future__ import annotations

import os
import tempfile
from pathlib import Path

from cluster.importer import workloads
from cluster.importer.release import Release
from cluster.importer.values import at
from cluster.kubectl import Kubectl, KubectlError
from cluster.operations import contexts
from cluster.settings import Settings, cache_dir
from cluster.shell import Shell, StepFailed
from synth.settings.sources import UsageError

__all__ = ["connect", "live_release"]

ROOT = Path(__file__).resolve().parents[2]
USERNAMES = "--output=go-template={{.data.usernames | base64decode}}"


def connect(kubeconfig: Path | None, context: str | None) -> Kubectl:
    """Return a kubectl for the cluster that the options select. Raises UsageError."""
    settings = Settings(root=ROOT, cache=cache_dir(os.environ))
    with tempfile.TemporaryDirectory(prefix="kube-flask-import-") as folder:
        try:
            selected = contexts.select(
                contexts.discover(Shell(Path(folder, "log")), settings, kubeconfig), context
            )
        except StepFailed as error:
            raise UsageError(str(error)) from None
    return Kubectl(contexts.kubectl_program(settings, selected))


def live_release(kubectl: Kubectl, name: str, namespace: str) -> Release:
    """Return the release with this name, or with this prefix of its objects. Raises UsageError."""
    try:
        return _read(kubectl, name, namespace)
    except KubectlError as error:
        raise UsageError(f"cannot read the release {name}: {error.reason}") from None


def _read(kubectl: Kubectl, name: str, namespace: str) -> Release:
    scope = f"--namespace={namespace}" if namespace else "--all-namespaces"
    present = workloads.releases(kubectl.get("statefulsets", scope)["items"])
    found = [one for one in present if at(one, "metadata.name") == f"{name}-postgresql"]
    found = found or [one for one in present if name in workloads.names_of(one)]
    if len(found) != 1:
        choices = ", ".join(
            f"--release {one['name'].removesuffix('-postgresql')} --namespace {one['namespace']}"
            for one in (each["metadata"] for each in found or present)
        )
        problem = f"{name} matches several releases" if found else f"there is no release {name}"
        where = f" in the namespace {namespace}" if namespace else ""
        raise UsageError(
            f"{problem} of postgresql-ha{where}" + (f"; choose from {choices}" if choices else "")
        )
    scope = f"--namespace={found[0]['metadata']['namespace']}"
    objects = kubectl.get("deployments,services,configmaps,cronjobs", scope)["items"]
    secret = workloads.custom_users_secret(objects, found[0])
    users = kubectl.try_run("get", "secret", secret, scope, USERNAMES) if secret else ""
    return workloads.release_of(objects, found[0], "the running release", users or "")
