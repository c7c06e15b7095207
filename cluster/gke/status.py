"""What stands on GKE, and whether it answers."""

from rich.console import Console

from cluster import deploy
from cluster.gke import plan, removal, waiting
from cluster.gke.facts import Facts
from cluster.gke.run import Run
from cluster.gke.settings import GkeSettings
from cluster.kind import status as platform
from cluster.shell import Shell, StepFailed
from kube_flask.typed import typed


def lines(s: GkeSettings, f: Facts) -> list[str]:
    """Return what stands in the project, one line each."""
    told = f"{s.place}: there is none"
    if f.cluster:
        told = "; ".join(
            filter(None, (f"{s.place}: {f.cluster.status}, {f.cluster.about}", f.cluster.message))
        )
    rows = {
        told: True,
        f"operation {f.operation} has not ended": f.operation,
        f"repository {s.registry}": f.repository is not None,
        f"service account {s.node_account}": f.node_account is not None,
    }
    disks = [f"disk {disk.name} in {disk.zone}, {disk.size_gb} GB" for disk in f.disks]
    return [*(line for line, there in rows.items() if there), *disks, *removal.unclaimed(s, f)]


def show(s: GkeSettings, console: Console) -> int:
    """Print what stands and return 0 if all of it does and answers, else 1. Raises StepFailed."""
    shell, run = Shell(s.logs / "status.log"), Run(s, plan.to_make)
    run.glance(shell, *removal.LOOK)
    pods, problem, url = _answers(shell, s, run.facts)
    told = f"application: {problem or f'a todo was written and read back at {url}'}"
    console.out(*lines(s, run.facts), *pods, typed(told), sep="\n")
    return 1 if problem else 0


def _answers(shell: Shell, s: GkeSettings, f: Facts) -> tuple[list[str], str, str | None]:
    """Return pods and members, why the application does not answer (empty when it does), and where it is."""
    if not plan.standing(f):
        return [], "there is no cluster of ours that runs", None
    if not s.kubeconfig.exists():
        return [], f"no kubeconfig on this machine; {s.again('up')} writes it", None
    try:
        url = waiting.asked(shell, s, patient=False)
    except StepFailed as error:
        return [], str(error), None
    pods = shell.ask([*s.kubectl, "--namespace", s.namespace, "get", "pods", "--output=wide"])
    problem = deploy.round_trip(url) or "" if url else "its load balancer has no address"
    return [pods or "no pods", platform.table(shell, s)], problem, url
