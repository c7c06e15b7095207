"""Find the objects of the applied manifests that are missing or have no ready pod.

synth lists every object in the file inventory.json of the agents' ConfigMap (synth/constructs/expected_objects.py),
and the Secrets that they use in its file objects.json.
"""

import json
import shlex
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace
from typing import Any

from kube_flask.base.kubectl import Kubectl, KubectlError
from kube_flask.installation.diagnosis import Problem
from kube_flask.installation.installation import CONFIG_MAP, HELM_RELEASE, Installation

__all__ = ["NO_READY_POD", "Entry", "check", "compare", "is_ready"]

Object = Mapping[str, Any]
UNKNOWN_KIND = "the server doesn't have a resource type"
APPLY = "apply the manifests again (kubectl apply --server-side -f dist, or helm upgrade)"
UPGRADE = (
    "run helm upgrade with the same chart and values, and with --force-conflicts if Helm 4 reports a conflict"
)
NOT_YET_CREATED = (
    "at the first start, wait for the Job create-secret; otherwise restore it from your own copy"
)
NO_READY_POD = "no ready pod"
THREADS = 4


@dataclass(frozen=True)
class Entry:
    """One object of the manifests. `pods` is true if it must have a ready pod."""

    kind: str
    group: str
    name: str
    pods: bool = False

    def __str__(self) -> str:
        return f"{self.kind} {self.name}"

    @property
    def resource(self) -> str:
        """The kind as kubectl names it."""
        return ".".join(filter(None, (self.kind.lower(), self.group)))


def check(
    installation: Installation, kubectl: Kubectl, config: Object | None, live: Sequence[Object]
) -> list[Problem]:
    """Compare the cluster with the installation's inventory. Raises KubectlError.

    config: the agents' ConfigMap, if it exists. live: all of the installation's objects of some kinds, among them the
    Services and pods.
    """
    if config is None:
        name = installation.named(CONFIG_MAP)
        return [Problem(f"missing: ConfigMap {name}, without which no pod starts", APPLY)]
    entries = [Entry(**entry) for entry in json.loads(config.get("data", {}).get("inventory.json", "[]"))]
    secrets = json.loads(config.get("data", {}).get("objects.json", "{}")).get("secrets", {})
    existing = _existing(installation, kubectl, entries, live)
    found = [*_missing_secrets(installation, kubectl, secrets, live), *compare(entries, existing, live)]
    if HELM_RELEASE in config.get("metadata", {}).get("annotations", {}):
        return [replace(one, remedy=one.remedy.replace(APPLY, UPGRADE)) for one in found]
    return found


def _missing_secrets(
    installation: Installation, kubectl: Kubectl, by_kind: Mapping[str, Sequence[str]], live: Sequence[Object]
) -> list[Problem]:
    """Return the missing Secrets, grouped by their remedy."""
    entries = [Entry("Secret", "", name) for names in by_kind.values() for name in names]
    if not entries:
        return []
    if (existing := _existing_secrets(kubectl, entries)) is None:
        return compare(entries, {"secret": None}, ())
    where = *installation.program[1:], f"--namespace={installation.namespace}", f"--name={installation.name}"
    recover = (
        "restore the values from the running pods, before those are replaced",
        shlex.join(["kube-flask", "restore", "--secrets", *where]),
    )
    generated = recover if any(map(_has_read_secrets, live)) else (NOT_YET_CREATED, "")
    remedies = dict.fromkeys(("passwords", "passphrase", "role"), generated) | {"issued": (APPLY, "")}
    missing: dict[tuple[str, str], list[str]] = {}
    for kind, names in by_kind.items():
        for name in sorted(set(names) - existing):
            missing.setdefault(remedies.get(kind, ("create it again", "")), []).append(f"Secret {name}")
    return [Problem(f"missing: {', '.join(names)}", *remedy) for remedy, names in missing.items()]


def _has_read_secrets(one: Object) -> bool:
    """Return whether this is an instance or a pooler pod that has started, and so holds the Secrets' values."""
    name = one["kind"] == "Pod" and one["metadata"]["labels"].get("app.kubernetes.io/name")
    return bool(name in ("postgres", "pgpool") and one["status"].get("phase") != "Pending")


def _existing(
    installation: Installation, kubectl: Kubectl, entries: Sequence[Entry], live: Sequence[Object]
) -> dict[str, set[str] | None]:
    """Return the names that exist for each resource, or None if the user may not read them.

    kubectl requests only five names a second, so one list comes first, and only what it lacks is requested by name.
    """
    resources = list(dict.fromkeys(entry.resource for entry in entries))
    seen = [Entry(one["kind"], one["apiVersion"].rpartition("/")[0], one["metadata"]["name"]) for one in live]
    covered = {entry.resource for entry in seen}
    listed = {f"{entry.resource}/{entry.name}" for entry in seen}
    listed |= _labelled(
        installation, kubectl, [resource for resource in resources if resource not in covered]
    )
    unlisted = [entry for entry in entries if f"{entry.resource}/{entry.name}" not in listed]

    def names(resource: str) -> set[str] | None:
        found = _named(kubectl, unlisted, resource)
        known = {line.partition("/")[2] for line in listed if line.startswith(f"{resource}/")}
        return None if found is None else found | known

    with ThreadPoolExecutor(THREADS) as threads:
        return dict(zip(resources, threads.map(names, resources), strict=True))


def _labelled(installation: Installation, kubectl: Kubectl, resources: Sequence[str]) -> set[str]:
    """Return `resource/name` of each of the installation's objects of these kinds that the user may list."""
    if not resources:
        return set()
    try:
        return set(kubectl.run("get", ",".join(resources), installation.selector(), "--output=name").split())
    except KubectlError as error:
        if UNKNOWN_KIND not in error.stderr and "(Forbidden)" not in error.stderr:
            raise
        return set(error.stdout.split())


def _existing_secrets(kubectl: Kubectl, entries: Sequence[Entry]) -> set[str] | None:
    """Return the names of the Secrets that exist, or None if the user may not read them."""
    try:
        # The API server makes this table, so no Secret's data is transferred.
        return {row.split()[0] for row in kubectl.run("get", "secret", "--no-headers").splitlines()}
    except KubectlError as error:
        if "(Forbidden)" not in error.stderr:
            raise
    return _named(kubectl, entries, "secret")


def _named(kubectl: Kubectl, entries: Sequence[Entry], resource: str) -> set[str] | None:
    """Return the names of those entries of one kind that exist, or None if the user may not read them."""
    if not (names := [entry.name for entry in entries if entry.resource == resource]):
        return set()
    try:
        found = kubectl.run("get", resource, *names, "--ignore-not-found", "--output=name")
    except KubectlError as error:
        if UNKNOWN_KIND in error.stderr:
            return set()
        if "(Forbidden)" in error.stderr:
            return None
        raise
    return {line.partition("/")[2] for line in found.split()}


def compare(
    entries: Sequence[Entry], existing: Mapping[str, Collection[str] | None], live: Sequence[Object]
) -> list[Problem]:
    """Return what is missing, has no ready pod, or could not be checked.

    existing: for each resource, the names that exist, or None if that is unknown. live: the Services and pods.
    """
    unknown = [one for one in entries if existing[one.resource] is None]
    missing = [
        one for one in entries if one not in unknown and one.name not in (existing[one.resource] or ())
    ]
    pods = [one for one in live if one["kind"] == "Pod"]
    served, staffed = set(_with_pod(live, filter(is_ready, pods))), set(_with_pod(live, pods))
    idle = [one for one in entries if one.pods and one not in missing and (one.kind, one.name) not in served]
    unready = [one for one in idle if (one.kind, one.name) in staffed]
    empty = [one for one in idle if one not in unready]
    # A Job has done its work, and the certificate's issuer may delete finished ones itself.
    jobs, needed = ([one for one in missing if (one.kind == "Job") is is_job] for is_job in (True, False))
    kinds = list(dict.fromkeys(one.kind for one in unknown))
    return [
        Problem(f"{what}: {', '.join(map(str, among))}", remedy, is_note=is_note)
        for what, among, remedy, is_note in (
            ("missing", needed, APPLY, False),
            (NO_READY_POD, unready, "the pods exist; see the other problems, or read the pods' logs", False),
            (NO_READY_POD, empty, f"read the pods' events; if it was scaled down or edited, {APPLY}", False),
            ("missing", jobs, f"to run it once more, {APPLY}", True),
            ("not checked, for lack of permission", kinds, "run this command as an administrator", True),
        )
        if among
    ]


def _with_pod(live: Sequence[Object], pods: Iterable[Object]) -> Iterator[tuple[str, str]]:
    """Yield the kind and name of each Service and workload that has one of these pods."""
    among = [pod["metadata"] for pod in pods]
    for pod in among:
        for owner in pod.get("ownerReferences", ()):
            # A ReplicaSet has its Deployment's name, followed by a hash.
            is_deployed = owner["kind"] == "ReplicaSet"
            yield (
                ("Deployment", owner["name"].rpartition("-")[0])
                if is_deployed
                else (owner["kind"], owner["name"])
            )
    for service in (one for one in live if one["kind"] == "Service"):
        selector = service["spec"].get("selector")
        if selector and any(selector.items() <= pod["labels"].items() for pod in among):
            yield "Service", service["metadata"]["name"]


def is_ready(pod: Object) -> bool:
    """Return whether the pod is ready and not terminating."""
    conditions = {(one["type"], one["status"]) for one in pod["status"].get("conditions", ())}
    return ("Ready", "True") in conditions and "deletionTimestamp" not in pod["metadata"]
