"""Finds the kube-flask installation that an operator command acts on: one name in one namespace of one cluster."""

import re
import shlex
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from kube_flask.base.kubectl import Kubectl
from kube_flask.base.settings import Settings
from kube_flask.base.shell import Shell, StepFailed, as_step_failure
from kube_flask.installation import contexts

__all__ = [
    "CONFIG_MAP",
    "HELM_RELEASE",
    "PART_OF",
    "SAVED_STATEFUL_SET",
    "STATEFUL_SET",
    "Installation",
    "NotInstalled",
    "find",
    "installation_of",
    "search",
    "select",
]

STATEFUL_SET = "postgres"
SAVED_STATEFUL_SET = "postgres-grow"
"""The ConfigMap in which `grow` saves the StatefulSet while it recreates it."""
CONFIG_MAP = "ha"
"""The agents' ConfigMap, by which an installation is found even if its StatefulSet has been deleted."""
PART_OF = "app.kubernetes.io/part-of"
HELM_RELEASE = "meta.helm.sh/release-name"
"""The annotation that Helm puts on each object of a release."""


class NotInstalled(StepFailed):
    """The namespace or cluster that was searched has no installation."""


@dataclass(frozen=True)
class Installation:
    """One kube-flask installation."""

    program: tuple[str, ...]
    """The kubectl command with the options that select the cluster."""
    namespace: str
    cluster: str
    """The context's name and API server address, for messages."""
    name: str = ""
    """The setting `name`."""

    def __str__(self) -> str:
        return f"namespace {self.namespace}{f' (name {self.name})' if self.name else ''} of {self.cluster}"

    def named(self, base: str) -> str:
        """Return the name of one of the installation's objects."""
        return f"{self.name}-{base}" if self.name else base

    @property
    def labels(self) -> dict[str, str]:
        """The label that all objects of this installation have, and no others."""
        return {PART_OF: self.named("kube-flask")}

    def selector(self, *components: str) -> str:
        """Return kubectl's option that selects the installation's objects, or those of some components."""
        among = f",app.kubernetes.io/name in ({','.join(components)})" if components else ""
        return f"--selector={PART_OF}={self.labels[PART_OF]}{among}"

    @property
    def kubectl_command(self) -> str:
        """The start of a kubectl command for this namespace, as the user would type it."""
        return shlex.join(["kubectl", *self.program[1:], "-n", self.namespace])

    def kubectl(self, shell: Shell, *, log_output: bool) -> Kubectl:
        """Return a kubectl for this namespace that writes to the step's log."""
        return Kubectl(self.program, namespace=self.namespace, log=shell.note, log_output=log_output)


def find(
    shell: Shell,
    settings: Settings,
    kubeconfig: Path | None,
    context: str | None,
    namespace: str | None,
    name: str | None = None,
    *,
    with_volumes: bool = False,
) -> Installation:
    """Return the installation that the options select. An option may be omitted if there is only one choice.

    Raises:
        StepFailed: no installation matches, or more than one does.

    """
    selected = contexts.select(contexts.discover(shell, settings, kubeconfig), context)
    program, cluster = contexts.kubectl_program(settings, selected), str(selected)
    namespace, name = search(shell.kubectl(program), cluster, namespace, name, with_volumes=with_volumes)
    return Installation(program, namespace, cluster, name)


def search(
    kubectl: Kubectl, cluster: str, namespace: str | None, name: str | None, *, with_volumes: bool = False
) -> tuple[str, str]:
    """Return the namespace and the name of the only installation that matches. Raises StepFailed."""
    scope = f"--namespace={namespace}" if namespace else "--all-namespaces"
    advice = "" if namespace else "--namespace NAME, if you lack permission to list all namespaces"
    with as_step_failure(cluster, advice):
        # After an interrupted `grow` or a deletion, only a ConfigMap may be left.
        found = kubectl.get(
            "statefulsets,configmaps" + (",persistentvolumeclaims" if with_volumes else ""),
            scope,
            f"--selector=app.kubernetes.io/name in ({STATEFUL_SET},kube-flask)",
        )
    return select(found["items"], f"namespace {namespace} of {cluster}" if namespace else cluster, name)


def select(items: Iterable[Mapping[str, Any]], where: str, name: str | None) -> tuple[str, str]:
    """Return the namespace and the name of the only installation among these objects. Raises StepFailed."""
    present = sorted({one for item in items if (one := installation_of(item["metadata"]))})
    found = [one for one in present if name in (None, one[1])]
    namespaces = sorted({namespace for namespace, _ in found})
    names = ", ".join(sorted({one or "''" for _, one in present}))
    if len(found) == 1:
        return found[0]
    if not present:
        raise NotInstalled(f"kube-flask is not installed in {where}")
    if len(namespaces) > 1:
        raise StepFailed(f"choose an installation with --namespace; {where} has {', '.join(namespaces)}")
    raise StepFailed(f"choose an installation with --name; {where} has {names}")


def installation_of(metadata: Mapping[str, Any]) -> tuple[str, str] | None:
    """Return the namespace and name of the object's installation, or None if it is another application's."""
    part_of = metadata.get("labels", {}).get(PART_OF, "")
    prefix = part_of.removesuffix("kube-flask")
    names = [prefix + name for name in (STATEFUL_SET, SAVED_STATEFUL_SET, CONFIG_MAP)]
    is_volume = re.fullmatch(rf"data-{re.escape(prefix)}{STATEFUL_SET}-\d+", metadata["name"])
    if prefix == part_of or not (is_volume or metadata["name"] in names):
        return None
    return metadata["namespace"], prefix.removesuffix("-")
