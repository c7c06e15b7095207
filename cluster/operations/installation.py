"""Finds the kube-flask installation that an operator command acts on: one namespace of one Kubernetes cluster."""

from dataclasses import dataclass
from pathlib import Path

from cluster.kubectl import Kubectl
from cluster.operations import contexts
from cluster.settings import Settings
from cluster.shell import Shell, StepFailed, as_step_failure

__all__ = ["LABELS", "SAVED_STATEFUL_SET", "STATEFUL_SET", "Installation", "find", "only_namespace"]

STATEFUL_SET = "postgres"
LABELS = {"app.kubernetes.io/name": STATEFUL_SET, "app.kubernetes.io/part-of": "kube-flask"}
SAVED_STATEFUL_SET = "postgres-grow"
"""The ConfigMap in which `grow` saves the StatefulSet while it recreates it."""


@dataclass(frozen=True)
class Installation:
    """One kube-flask installation."""

    program: tuple[str, ...]
    """The kubectl command with the options that select the cluster."""
    namespace: str
    cluster: str
    """The context's name and API server address, for messages."""

    def __str__(self) -> str:
        return f"namespace {self.namespace} of {self.cluster}"

    def kubectl(self, shell: Shell, *, log_output: bool) -> Kubectl:
        """Return a kubectl for this namespace that writes to the step's log."""
        return Kubectl(self.program, namespace=self.namespace, log=shell.note, log_output=log_output)


def find(
    shell: Shell, settings: Settings, kubeconfig: Path | None, context: str | None, namespace: str | None
) -> Installation:
    """Return the installation that the options select. An option may be omitted if there is only one choice.

    Raises:
        StepFailed: no installation matches, or more than one does.

    """
    selected = contexts.select(contexts.discover(shell, settings, kubeconfig), context)
    program, cluster = contexts.kubectl_program(settings, selected), f"{selected.name} ({selected.server})"
    return Installation(program, namespace or only_namespace(shell.kubectl(program), cluster), cluster)


def only_namespace(kubectl: Kubectl, cluster: str) -> str:
    """Return the namespace of the cluster's only installation. Raises StepFailed."""
    selector = ",".join(f"{name}={value}" for name, value in LABELS.items())
    with as_step_failure(cluster, "--namespace NAME, if you lack permission to list all namespaces"):
        items = kubectl.get("statefulsets,configmaps", "--all-namespaces", f"--selector={selector}")["items"]
    # After an interrupted `grow`, the ConfigMap may exist without the StatefulSet.
    names = (STATEFUL_SET, SAVED_STATEFUL_SET)
    found = sorted({item["metadata"]["namespace"] for item in items if item["metadata"]["name"] in names})
    if len(found) == 1:
        return str(found[0])
    if not found:
        raise StepFailed(f"kube-flask is not installed in {cluster}")
    raise StepFailed(f"choose an installation with --namespace; {cluster} has {', '.join(found)}")
