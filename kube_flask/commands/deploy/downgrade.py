"""Compares what runs with what `deploy` would start: the release, and PostgreSQL's minor version."""

import re
from collections.abc import Collection, Mapping, Sequence

from kube_flask.base.kubectl import Kubectl
from kube_flask.base.shell import Shell
from kube_flask.base.versions import version_tuple
from kube_flask.commands.deploy.objects import WORKLOADS, Key, Object
from kube_flask.images import architecture, contents, package_cache
from kube_flask.installation.diagnosis import Problem
from kube_flask.synth.settings.images import GENERATED
from kube_flask.synth.settings.releases import UP_TO_0_15

__all__ = ["check", "compare", "skipped_release"]

CONTAINER = "postgres"
REMEDY = "run `kube-flask images --update`, and set the tags that it prints"
COMPONENTS_WITH_AGENTS = ("postgres", "postgres-reader", "pgpool")


def skipped_release(live: Mapping[Key, Object]) -> Problem | None:
    """Refuse to start pods beside those of a release before 0.16.0. `live` has the installation's objects."""
    for key, workload in live.items():
        labels = workload["metadata"].get("labels", {})
        if key.kind not in WORKLOADS or labels.get("app.kubernetes.io/name") not in COMPONENTS_WITH_AGENTS:
            continue
        release = labels.get("app.kubernetes.io/version", "")
        has_pods = workload["spec"].get("replicas") or workload.get("status", {}).get("replicas")
        if has_pods and re.fullmatch(UP_TO_0_15, release):
            return Problem(
                f"{key} runs release {release or '0.8.4 or earlier'}, and a rolling upgrade needs 0.16.0",
                "upgrade to 0.16.0 first, or stop the old pods; see docs/how-to/upgrade.md#skip-releases",
            )
    return None


def check(shell: Shell, kubectl: Kubectl, selector: str, image: str, *, restarts: bool, pull_for: str) -> str:
    """Return a line for the preview about the image for the selected pods, or "". Raises KubectlError.

    `pull_for` is the image's architecture, or "" if Docker must not be used.
    """
    pods = kubectl.get("pods", selector, "--field-selector=status.phase=Running")["items"]
    servers = {
        pod["metadata"]["name"]: one["image"]
        for pod in pods
        for one in pod["spec"]["containers"]
        if one["name"] == CONTAINER
    }
    # A webhook may have changed the pods' registry, or added a digest.
    replaced = {one for one in servers.values() if _tag(one) != _tag(image)}
    if not pods or not (replaced or restarts):
        return ""
    new = None
    if pull_for:
        # BuildKit pushes an index, which Docker refuses to pull for an architecture that it does not list.
        with architecture.building_for(shell, pull_for):
            new = contents.in_registry(shell, image)
    outputs = (
        kubectl.try_run("exec", pod, f"--container={CONTAINER}", "--", "sh", "-c", contents.SCRIPT)
        for pod in (servers if new else ())
    )
    return compare(image, new, replaced, list(filter(None, map(contents.parse, outputs))))


def compare(
    image: str, new: contents.Contents | None, replaced: Collection[str], running: Sequence[contents.Contents]
) -> str:
    """Return a warning if `image` is older than what runs, and a note if that is unknown.

    If the contents cannot be read, the names of the `replaced` images may still show which build is older.
    """
    if new and running:
        if versions := next(filter(None, (contents.older_postgresql(new, one) for one in running)), None):
            older, current = versions
            return f"warning: {image} has PostgreSQL {older}, which is older than the running {current}: {REMEDY}"
        return ""
    for old in sorted(replaced):
        if () < _build_order(image) < _build_order(old):
            return f"warning: {image} precedes the running {old}, so its PostgreSQL may be older: {REMEDY}"
    return f"note: the PostgreSQL in {image} was not compared with the running one" if replaced else ""


def _tag(reference: str) -> str:
    name, _, digest = reference.partition("@")
    return name.rpartition("/")[2].partition(":")[2] or digest


def _build_order(reference: str) -> tuple[int, ...]:
    """Return the release and the timestamp in a generated tag, or nothing for a user's own tag."""
    tag = _tag(reference)
    return (
        (*version_tuple(tag), int(package_cache.timestamp_of(tag) or 0)) if GENERATED.fullmatch(tag) else ()
    )
