"""Finds kube-flask's own container in a pod, to which a mutating webhook may have added others, in any order."""

from collections.abc import Mapping
from typing import Any

__all__ = [
    "DRAINING_STDIN",
    "LOCAL_LOGIN",
    "LOCAL_PSQL",
    "WITHOUT_LIBPQ_VARIABLES",
    "has_succeeded",
    "own_container",
]

LOCAL_LOGIN = "--host=/run/postgresql", "--port=5432", "--username=postgres"
WITHOUT_LIBPQ_VARIABLES = "sh", "-c", 'unset $(env | grep -o "^PG[A-Z_]*"); exec "$0" "$@"'
"""Runs the words after it without the variables that a webhook may have added for an application's login."""
LOCAL_PSQL = *WITHOUT_LIBPQ_VARIABLES, "psql", "--no-psqlrc", "-At", *LOCAL_LOGIN
"""psql for an instance's container."""

DRAINING_STDIN = (
    "sh",
    "-c",
    'exec 3>&2 2>/dev/null; (exec "$@" 2>&3 3>&-); code=$?; exec >&- 3>&-; timeout 5 cat >/dev/null; exit $code',
    "sh",
)
"""Runs a program that may exit before it has read all of its stdin.

containerd never ends an exec whose unread input has filled its buffers. It closes stdin once stdout or stderr has
closed, so the shell closes both, and discards the input that is on its way.
"""


def own_container(pod: Mapping[str, Any]) -> str:
    """Return the name of the container that the manifests define."""
    names = [str(one["name"]) for one in pod["spec"]["containers"]]
    component = pod["metadata"].get("labels", {}).get("app.kubernetes.io/name", "").removesuffix("-reader")
    return component if component in names else names[0]


def has_succeeded(pod: Mapping[str, Any]) -> bool:
    """Return whether a Job's pod has done its work. An injected sidecar may keep the Job running for ever."""
    return any(
        one["name"] == own_container(pod) and one["state"].get("terminated", {}).get("exitCode") == 0
        for one in pod["status"].get("containerStatuses", ())
    )
