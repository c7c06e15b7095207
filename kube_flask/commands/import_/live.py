"""Read a running release from a cluster. Nothing is changed, and no password is kept."""

from __future__ import annotations

import base64
import gzip
import json
import tempfile
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

from kube_flask.base.kubectl import Kubectl, KubectlError
from kube_flask.base.settings import default_settings
from kube_flask.base.shell import Shell, StepFailed
from kube_flask.commands.import_ import workloads
from kube_flask.commands.import_.documents import parse_documents
from kube_flask.commands.import_.release import CHART, EXISTING_SECRET, Release
from kube_flask.commands.import_.values import at, mapping, merged, nested, text
from kube_flask.installation import contexts
from kube_flask.synth.settings.sources import UsageError

__all__ = ["connect", "data", "helm_release", "live_release", "stateful_set"]

USERNAMES = "--output=go-template={{.data.usernames | base64decode}}"
CHART_LABEL = r"--output=jsonpath={.metadata.labels.helm\.sh/chart}"


def connect(kubeconfig: Path | None, context: str | None) -> Kubectl:
    """Return a kubectl for the cluster that the options select. Raises UsageError."""
    settings = default_settings()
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


def helm_release(kubectl: Kubectl, name: str, namespace: str) -> Mapping[Any, Any]:
    """Return Helm's record of the deployed revision; empty if there is none that the user may read."""
    selector = f"--selector=owner=helm,name={name},status=deployed"
    output = "--output=jsonpath={.items[*].data.release}"
    found = (kubectl.try_run("get", "secrets", f"--namespace={namespace}", selector, output) or "").split()
    return (
        mapping(json.loads(gzip.decompress(base64.b64decode(base64.b64decode(found[-1]))))) if found else {}
    )


def data(kubectl: Kubectl, kind: str, name: str, namespace: str) -> dict[str, str]:
    """Return the data of a ConfigMap or Secret; empty if it is missing. Raises UsageError."""
    try:
        resource = "secret" if kind == "Secret" else "configmap"
        found = mapping(
            at(kubectl.get(f"{resource}/{name}", f"--namespace={namespace}", "--ignore-not-found"), "data")
        )
    except KubectlError as error:
        raise UsageError(f"cannot read the {kind} {name}: {error.reason}") from None
    return {
        key: base64.b64decode(one).decode(errors="replace") if kind == "Secret" else one
        for key, one in found.items()
    }


def stateful_set(kubectl: Kubectl, name: str, namespace: str) -> Mapping[Any, Any]:
    """Return the StatefulSet of the release's instances. Raises UsageError and KubectlError."""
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
    return mapping(found[0])


def _read(kubectl: Kubectl, name: str, namespace: str) -> Release:
    instances = stateful_set(kubectl, name, namespace)
    scope = f"--namespace={instances['metadata']['namespace']}"
    objects = kubectl.get("deployments,services,configmaps,cronjobs", scope)["items"]
    secret = workloads.custom_users_secret(objects, instances)
    users = kubectl.try_run("get", "secret", secret, scope, USERNAMES) if secret else ""
    found = workloads.release_of(objects, instances, "the running release", users or "")
    record = helm_release(kubectl, found.name, found.namespace)
    if not found.text(*EXISTING_SECRET) and not _is_generated(kubectl, found.secret, instances, record):
        found = replace(found, values=merged(found.values, nested(EXISTING_SECRET[-1], found.secret)))
    return (
        found if at(record, "chart.metadata.name") in (None, CHART) else replace(found, key=found.chart_name)
    )


def _is_generated(
    kubectl: Kubectl, secret: str, instances: Mapping[Any, Any], record: Mapping[Any, Any]
) -> bool:
    """Return whether a Secret with the chart's default name is the chart's, because `existingSecret` may name it too.

    Without Helm's record, the chart's label decides. A Secret that the user may not read counts as the chart's.
    """
    if manifest := text(record.get("manifest")):
        objects = parse_documents(manifest, "the release")
        return ("Secret", secret) in [(one.get("kind"), at(one, "metadata.name")) for one in objects]
    scope = f"--namespace={instances['metadata']['namespace']}"
    label = kubectl.try_run("get", "secret", secret, scope, CHART_LABEL)
    return label is None or label.strip() == text(at(instances, 'metadata.labels."helm.sh/chart"'))
