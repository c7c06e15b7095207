"""`kube-flask uninstall`: removes an installation. Its volumes and Secrets stay, unless --delete-data is given."""

import argparse
import time
from collections.abc import Iterable, Iterator, Sequence
from itertools import groupby

from kube_flask.base.prompt import ask, confirm
from kube_flask.base.shell import StepFailed
from kube_flask.base.waiting import attempts
from kube_flask.commands import RESUME
from kube_flask.commands.deploy import objects, pruning
from kube_flask.commands.deploy.objects import Object
from kube_flask.commands.uninstall import namespace
from kube_flask.commands.uninstall.plan import COMPONENT, MANAGED_BY, Plan, find
from kube_flask.installation import choice
from kube_flask.installation.command_line import Invocation
from kube_flask.installation.installation import Installation

__all__ = ["define", "preview", "run"]

STOP_S, POLL_S, REPORT_S = 600.0, 1.0, 15.0
DELETE_DATA = "delete data"


def define(parser: argparse.ArgumentParser) -> None:
    """Add the options."""
    parser.description = (
        "Remove an installation, after a list of what goes and a confirmation. Its volumes and Secrets stay, "
        "and the next `kube-flask deploy` continues with them."
    )
    parser.add_argument(
        "--delete-data",
        action="store_true",
        help="also delete the volumes and the Secrets, and the namespace if nothing else is in it; asks once more",
    )
    parser.add_argument("--yes", action="store_true", help="do not ask for any confirmation")
    choice.add_options(parser)
    parser.set_defaults(after_interrupt=RESUME)


def run(args: argparse.Namespace) -> int:
    """Uninstall, and return the exit code."""
    invocation = choice.invocation(args, changes=True, with_volumes=True)
    installation = invocation.installation
    plan, forbidden = find(installation, invocation.kubectl)
    if plan.manager:
        raise StepFailed(
            f"{plan.manager} manages this installation, so nothing was deleted",
            "remove it there; this command then deletes what is left, and the data only with --delete-data",
        )
    print("\n".join(preview(installation, plan, forbidden, delete_data=args.delete_data)), flush=True)
    if not args.yes and (plan.without_data or args.delete_data):
        confirm(f"This is the namespace {installation.namespace}.", installation.namespace)
        if args.delete_data and ask(f"The data cannot be recovered. Type '{DELETE_DATA}': ") != DELETE_DATA:
            raise StepFailed("nothing was deleted")
    has_namespace = namespace.is_generated(installation, invocation.kubectl)
    removal = _Removal(invocation)
    if args.delete_data:
        removal.remove_all(plan, has_namespace=has_namespace)
    else:
        removal.keep_data(plan, has_namespace=has_namespace)
    return 0


def preview(
    installation: Installation, plan: Plan, forbidden: Sequence[str], *, delete_data: bool
) -> Iterator[str]:
    """Yield the lines that the user reads before confirming."""
    data = [*plan.volumes, *plan.secrets]
    if deleted := [*plan.without_data, *(plan.guard if delete_data else ())]:
        yield from ("To be deleted:", *_by_kind(installation, deleted))
    if delete_data:
        yield from ("To be deleted WITH ALL DATA:", *_by_kind(installation, data))
        yield "Backups in a bucket stay, but can be read only with a saved copy of their passphrase."
    elif data:
        yield from ("To be kept:", *_by_kind(installation, data))
    if forbidden:
        yield f"You may not list these, so an administrator must delete any that are left: {', '.join(forbidden)}"
    if plan.has_move:
        yield "WARNING: an unfinished move leaves its slot on the source. `kube-flask move stop` removes that."


def _by_kind(installation: Installation, found: Iterable[Object]) -> Iterator[str]:
    for kind, keys in groupby(sorted(objects.by_key(found)), key=lambda key: key.kind):
        names = (
            key.name if key.namespace in ("", installation.namespace) else f"{key.name} (in {key.namespace})"
            for key in keys
        )
        yield f"  {kind}: {', '.join(names)}"


class _Removal:
    """The steps of a confirmed uninstall. Methods raise StepFailed and KubectlError."""

    def __init__(self, invocation: Invocation) -> None:
        self._invocation, self._installation = invocation, invocation.installation
        self._kubectl, self._began = invocation.kubectl, time.monotonic()

    def keep_data(self, plan: Plan, *, has_namespace: bool) -> None:
        """Delete all but the data, and leave the guard of its namespace."""
        is_guarded = has_namespace and bool(plan.volumes or plan.secrets)
        if is_guarded:
            namespace.protect(self._installation, self._kubectl, plan.guard)
        self._remove_programs(plan)
        self._say("uninstalled; the volumes and Secrets stay, and `kube-flask deploy` continues with them")
        if is_guarded:
            print("The guard against deleting their namespace stays too.")
        # The options name this installation, because a bare command could choose another one.
        own = ["--namespace", self._installation.namespace]
        own += ["--name", self._installation.name] if self._installation.name else []
        missing = own if "--namespace" not in self._invocation.options else []
        print(f"To delete them: {self._invocation.command('uninstall', *missing, '--delete-data')}")

    def remove_all(self, plan: Plan, *, has_namespace: bool) -> None:
        """Delete everything. The volumes go last, because a second run finds the installation by them."""
        self._remove_programs(plan)
        self._say("deleting the Secrets and the volumes")
        namespace.release(self._kubectl, plan.guard)
        for group in (plan.guard, plan.secrets, plan.volumes):
            pruning.delete(self._kubectl, group)
        name, why = self._installation.namespace, "the manifests have not created it"
        if has_namespace:
            self._say(f"deleting the namespace {name}, unless it holds anything else")
            why = namespace.delete_if_empty(self._installation, self._kubectl)
        self._say("uninstalled, with all data")
        if why:
            print(f"The namespace {name} stays, because {why}.")

    def _remove_programs(self, plan: Plan) -> None:
        if plan.workloads:
            self._say("stopping the instances, the poolers and the Jobs")
            pruning.delete(self._kubectl, plan.workloads)
        self._await_pods(f"{COMPONENT}!=backup")
        pruning.delete(self._kubectl, plan.repository)
        self._await_pods(f"{COMPONENT}=backup")
        if plan.others:
            self._say(f"deleting the other {len(plan.others)} objects")
            # kubectl goes on after an error, and a second run needs the last one.
            pruning.delete(self._kubectl, plan.others[:-1])
            pruning.delete(self._kubectl, plan.others[-1:])

    def _await_pods(self, which: str) -> None:
        """Wait until the pods have stopped, for which they need their rights and network policies."""
        selector = f"{self._installation.selector()},{MANAGED_BY}=kube-flask,{which}"
        shown, shown_at = "", 0.0
        for waited in attempts(STOP_S, POLL_S):
            pods = self._kubectl.get("pods", selector)["items"]
            if not (names := ", ".join(pod["metadata"]["name"] for pod in pods)):
                return
            if names != shown or waited - shown_at >= REPORT_S:
                self._say(f"waiting for these pods to stop: {names}")
                shown, shown_at = names, waited
        raise StepFailed(
            f"these pods have not stopped in {STOP_S / 60:.0f} min: {shown}",
            f"if their node is down for good, delete that Node; then {RESUME}",
        )

    def _say(self, text: str) -> None:
        print(f"{time.monotonic() - self._began:4.0f} s  {text}", flush=True)
