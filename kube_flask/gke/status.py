"""`kube-flask status --on gke`: the cloud resources, the pods, and whether the application works."""

from rich.console import Console

from kube_flask.base.shell import Shell
from kube_flask.gke import application, plan, removal
from kube_flask.gke.facts import Facts
from kube_flask.gke.run import Run
from kube_flask.gke.settings import GkeSettings
from kube_flask.kind.status import ha_status, pod_table
from kube_flask.typed import typed


def lines(s: GkeSettings, f: Facts) -> list[str]:
    """Describe the cloud resources that exist, one per line."""
    summary = f"{s.description}: does not exist"
    if f.cluster:
        summary = "; ".join(
            filter(None, (f"{s.description}: {f.cluster.status}, {f.cluster.about}", f.cluster.message))
        )
    rows = {
        summary: True,
        f"operation {f.operation} is in progress": f.operation,
        f"repository {s.registry}": f.repository is not None,
        f"service account {s.node_account}": f.node_account is not None,
    }
    disks = [f"disk {disk.name} in {disk.zone}, {disk.size_gb} GB" for disk in f.disks]
    return [*(line for line, there in rows.items() if there), *disks, *removal.unclaimed(s, f)]


def show(s: GkeSettings, console: Console) -> int:
    """Print the status, and return 0 if the application works, else 1. Raises StepFailed."""
    shell, run = Shell(s.logs / "status.log"), Run(s, plan.to_create)
    run.query_once(shell, *removal.QUERIES)
    pods, problem = _check_application(shell, s, run.facts)
    summary = f"application: {problem or f'a todo was written and read back {application.ROUTE}'}"
    console.out(*lines(s, run.facts), *pods, typed(summary), sep="\n")
    return 1 if problem else 0


def _check_application(shell: Shell, s: GkeSettings, f: Facts) -> tuple[list[str], str]:
    """Return the pod and `ha status` tables, and the application's error, which is empty if it works."""
    if not plan.is_reachable(f):
        return [], "no running cluster that `up` created"
    if not s.kubeconfig.exists():
        return [], f"no kubeconfig on this machine; {s.command_line('up')} writes it"
    problem = application.round_trip(shell, s) or ""
    return [pod_table(shell, s), ha_status(shell, s)], problem
