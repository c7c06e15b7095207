"""`kube-flask down --on gke`: deletes what `up` created, after confirmation. Disks are kept unless requested."""

from collections.abc import Callable
from dataclasses import replace

from rich.console import Console

from kube_flask.base.shell import Shell, StepFailed
from kube_flask.base.steps import run_steps
from kube_flask.gke import plan
from kube_flask.gke.facts import Disk, Facts
from kube_flask.gke.run import DOWN, DOWN_IN_CLUSTER, Run
from kube_flask.gke.settings import GkeSettings
from kube_flask.typed import typed

QUERIES = ("project_state", "cluster", "operation", "repository", "node_account", "disks", "strays")


def deleted_resources(s: GkeSettings, f: Facts, delete_disks: bool) -> list[str]:
    """List the resources that will be deleted, for the confirmation prompt."""
    status = f.cluster.status if f.cluster else ""
    lines = {
        f"{s.description} ({status}) and its nodes": f.cluster and f.cluster.ours,
        f"the repository {s.registry} with its images": f.repository,
        f"the service account {s.node_account}": f.node_account,
    }
    data = [f"{_named(disk)} WITH THE DATA ON IT" for disk in f.all_disks if delete_disks]
    return [*(line for line, ours in lines.items() if ours), *data]


def _named(disk: Disk) -> str:
    return f"the disk {disk.name} in {disk.zone} ({disk.size_gb} GB)"


def unclaimed(s: GkeSettings, f: Facts) -> list[str]:
    """List the leftover disks that have only the cluster's label. The user must decide whether to delete them."""
    return [
        f"{_named(disk)}, created for {disk.claim or 'an unknown claim'}, may belong to another application;"
        f" to delete it: gcloud compute disks delete {disk.name} --zone={disk.zone} --project={s.project}"
        for disk in f.strays
        if f.cluster is None
    ]


def kept_resources(s: GkeSettings, f: Facts, delete_disks: bool) -> list[str]:
    """List the resources that are kept."""
    return [
        *(_named(disk) for disk in f.all_disks if not delete_disks),
        *unclaimed(s, f),
        "the APIs that were enabled in the project (they cost nothing)",
        f"the entry for {s.registry_host} in Docker's configuration",
        f"{s.cache} (kubeconfig, manifests, logs)",
    ]


def _query_the_rest(run: Run, shell: Shell) -> list[str]:
    """Query everything but the cluster, and return the errors. What cannot be queried is not deleted."""
    failures = []
    for name in (name for name in (*QUERIES, "roles") if name != "cluster"):
        try:
            run.query_once(shell, name)
        except StepFailed as failure:
            failures.append(str(failure))
    return failures


def _reach(run: Run, shell: Shell, console: Console) -> bool:
    """Fetch the kubeconfig and list the volumes. Return whether that worked, and otherwise print the consequences."""
    try:
        run.ensure(shell, DOWN_IN_CLUSTER[0])
        # If `up` was interrupted before it labelled the disks, only Kubernetes knows about them.
        run.query(shell, "volumes")
    except StepFailed as failure:
        _warn_unreachable(str(failure), run.settings, console)
        return False
    return True


def _warn_unreachable(why: str, s: GkeSettings, console: Console) -> None:
    console.out(
        f"The API server cannot be reached: {why}",
        "The volumes therefore cannot be marked to be retained, so GKE may delete their disks with the cluster.",
        "If you added a load balancer, it may stay; see "
        f"`gcloud compute forwarding-rules list --project={s.project}`.",
        sep="\n",
    )


def _report(failures: list[str], s: GkeSettings, console: Console) -> bool:
    """Print the errors, and return whether there were none."""
    if failures:
        again = typed(
            f"Resources may be left and cost money. To see and delete them: {s.command_line('down')}"
        )
        console.out(*dict.fromkeys(failures), again, sep="\n")
    return not failures


def down(
    s: GkeSettings, console: Console, confirm: Callable[[str], bool], *, delete_disks: bool, dry: bool
) -> bool:
    """Delete what `up` created if `confirm` returns True, and return whether that succeeded. Raises StepFailed."""

    def left_over(s: GkeSettings, f: Facts) -> plan.Pending:
        # A dry run does not really label disks, so also include those that an earlier step would have labelled.
        labelled = f.all_disks if dry else f.disks
        return plan.to_remove(s, f, labelled if delete_disks else ())

    run, shell = Run(s, left_over, plan.guard), Shell(s.logs / "preflight.log")
    # Only this query is essential: it shows whether the cluster is ours.
    run.query_once(shell, "cluster")
    plan.guard("", s, run.facts)
    failures = _query_the_rest(run, shell)
    if run.facts.cluster and run.facts.cluster.status == "ERROR":
        _warn_unreachable("the cluster is in the state ERROR", s, console)
    is_reachable = plan.is_reachable(run.facts) and _reach(run, shell, console)
    steps = [*(DOWN_IN_CLUSTER if is_reachable else ()), *DOWN]
    run.failures = failures
    if dry:
        console.out(*run.dry_run(steps, Shell(s.logs / "dry-run.log")), sep="\n")
        return _report(failures, s, console)
    before = after = run.facts
    if going := deleted_resources(s, before, delete_disks):
        console.out("Will be deleted:", *going, sep="\n  ")
        console.out("Will be kept:", *kept_resources(s, before, delete_disks), sep="\n  ")
        if not confirm(f"To confirm, type the cluster's name ({s.name}): "):
            console.out("nothing was deleted")
            return False
        if not run_steps([run.step(outline) for outline in steps], s.logs, console):
            return False
        after = replace(run.facts, cluster=None, volumes=())
    elif not failures:
        console.out(f"nothing to delete for {s.description}")
    if not _report(failures, s, console):
        return False
    there = {disk.name for disk in after.disks}
    if lost := [disk.name for disk in before.all_disks if disk.name not in there and not delete_disks]:
        console.out(
            "GKE deleted these disks with the cluster, although they should have been kept:",
            *lost,
            sep="\n  ",
        )
    console.out("Kept:", *kept_resources(s, after, delete_disks), sep="\n  ")
    return True
