"""What `kube-flask report` collects: one function for each file of the archive. Secrets are redacted only later."""

import json
import platform
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial
from importlib import metadata
from typing import Any

from kube_flask.base.kubectl import Kubectl, KubectlError
from kube_flask.base.shell import StepFailed
from kube_flask.commands.report.log_values import without_users_values
from kube_flask.installation import status
from kube_flask.installation.command_line import Invocation
from kube_flask.installation.instances import Instance, role_of
from kube_flask.installation.pods import Pod

__all__ = ["Part", "parts", "read_secrets"]

KINDS = (
    *("pods", "statefulsets", "deployments", "jobs", "cronjobs", "services", "endpointslices"),
    *("persistentvolumeclaims", "configmaps", "poddisruptionbudgets", "networkpolicies"),
)
LOG_LINES = 20_000
DOWNLOAD_BYTES = 16 << 20
"""A safeguard against huge lines. It exceeds the size at which the kubelet rotates a log by default."""
EXEC_S = 30
HELM_RELEASE = "helm.sh/release.v1"


@dataclass(frozen=True)
class Part:
    """One file. `collect` returns text or parsed JSON, and raises StepFailed or KubectlError."""

    path: str
    collect: Callable[[], Any]


def parts(
    invocation: Invocation, pods: Sequence[Pod], instances: Sequence[Instance], pod_objects: Sequence[Any]
) -> Iterator[Part]:
    """Yield the files of a report, the most important first."""
    kubectl, ours = invocation.kubectl, invocation.installation.selector()
    # An instance whose PostgreSQL is down can still run `ha`, but its node may be down too.
    ha_pods = [one.login.pod for one in sorted(instances, key=lambda one: bool(one.error))]
    yield Part("status/ha-status.txt", partial(_ha, ha_pods, "status"))
    yield Part("status/ha-status.json", lambda: json.loads(_ha(ha_pods, "status", "--json")))
    yield Part("status/decisions.txt", partial(_ha, ha_pods, "status", "--decisions"))
    yield Part("status/pods.txt", partial(kubectl.run, "get", "pods", ours, "--output=wide"))
    yield Part("status/problems.txt", partial(_problems, invocation))
    yield Part(
        "status/events.txt",
        partial(kubectl.run, "get", "events", "--sort-by=.lastTimestamp", "--output=wide"),
    )
    yield Part("versions/kube-flask.txt", partial(_own_version, pod_objects))
    yield Part("versions/postgresql.txt", partial(_postgres_versions, instances))
    yield Part("versions/kubernetes.txt", partial(kubectl.run, "version"))
    yield Part("versions/nodes.txt", partial(kubectl.run, "get", "nodes", "--output=wide"))
    for pod in (pod for pod in pods if pod.is_pooler):
        versions = partial(
            pod.run, "sh", "-c", "pgpool --version 2>&1; pgbouncer --version", timeout_s=EXEC_S
        )
        yield Part(f"versions/{pod.name}.txt", versions)
    for kind in KINDS:
        yield Part(f"objects/{kind}.yaml", partial(kubectl.get, kind, ours))
    for item in pod_objects:
        yield from _logs(kubectl, item)


def read_secrets(kubectl: Kubectl, pod_objects: Sequence[Any]) -> tuple[list[Any], list[str]]:
    """Return the namespace's Secrets, whose values are to be redacted, and a message for those that cannot be read.

    An application's password can reach PostgreSQL's log from any Secret. A user who may not list Secrets may still be
    allowed to read those that the pods use.
    """
    try:
        return kubectl.get("secrets", f"--field-selector=type!={HELM_RELEASE}")["items"], []
    except KubectlError as error:
        unread = [f"the list of Secrets: {error.reason}"]
    names = sorted(set(_secret_names(pod_objects)))

    def read(name: str) -> Any:
        try:
            return kubectl.get("secret", name, "--ignore-not-found")
        except KubectlError as error:
            unread.append(f"the Secret {name}: {error.reason}")

    with ThreadPoolExecutor() as threads:
        return [secret for secret in threads.map(read, names) if secret], unread


def _secret_names(value: Any) -> Iterator[str]:
    """Yield the Secrets that volumes and environment variables refer to."""
    if isinstance(value, dict):
        for key, child in value.items():
            if key in ("secret", "secretRef", "secretKeyRef") and isinstance(child, dict):
                yield child.get("secretName") or child["name"]
            else:
                yield from _secret_names(child)
    elif isinstance(value, list):
        for child in value:
            yield from _secret_names(child)


def _ha(pods: Sequence[Pod], *arguments: str) -> str:
    """Return the output of `ha` from the first pod that prints any. `ha status` exits with 1 if there is a problem."""
    errors = []
    for pod in pods:
        try:
            script = 'output=$(nice ha "$@"); test -n "$output" && printf "%s\\n" "$output"'
            return pod.run("sh", "-c", script, "sh", *arguments, timeout_s=EXEC_S)
        except StepFailed as failure:
            errors.append(f"{pod.name}: {failure}")
    raise StepFailed("; ".join(errors) or "there is no PostgreSQL pod")


def _problems(invocation: Invocation) -> str:
    found = status.problems(invocation.installation, invocation.shell)
    return (
        "\n".join(map(status.paragraph, found)).strip() or "no missing object, and no pod that cannot start"
    )


def _own_version(pod_objects: Sequence[Any]) -> str:
    try:
        version = metadata.version("kube-flask")
    except metadata.PackageNotFoundError:
        version = "from a checkout"
    images = [
        f"{item['metadata']['name']} ({one['name']}) {one['image']} {one.get('imageID', '')}"
        for item in pod_objects
        for one in item["status"].get("containerStatuses", ())
    ]
    return "\n".join(
        [f"kube-flask {version}, Python {platform.python_version()}, {platform.platform()}", *images]
    )


def _postgres_versions(instances: Sequence[Instance]) -> str:
    return "\n".join(f"{one.name} ({role_of(one, instances)}) {one.version}" for one in instances)


def _logs(kubectl: Kubectl, item: Mapping[str, Any]) -> Iterator[Part]:
    """Yield the log of each container that has started, and of its previous run."""
    pod, found = item["metadata"]["name"], item["status"]
    for one in (*found.get("initContainerStatuses", ()), *found.get("containerStatuses", ())):
        read = partial(_log, kubectl, pod, one["name"])
        if "waiting" not in one.get("state", {}):
            yield Part(f"logs/{pod}/{one['name']}.log", read)
        if one.get("lastState"):
            yield Part(f"logs/{pod}/{one['name']}.previous.log", partial(read, "--previous"))


def _log(kubectl: Kubectl, pod: str, container: str, *options: str) -> str:
    bounds = f"--tail={LOG_LINES}", f"--limit-bytes={DOWNLOAD_BYTES}"
    text = kubectl.run("logs", pod, f"--container={container}", *bounds, *options)
    if len(text.encode()) >= DOWNLOAD_BYTES:
        # The last line is incomplete, and the part of a password in it would not be recognized.
        text = text.rpartition("\n")[0] + "\n[the newer lines are missing, because the log is too large]\n"
    return without_users_values(text)
