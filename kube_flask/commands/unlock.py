"""`kube-flask unlock`: promotes an instance although the quorum is lost."""

import argparse

from kube_flask.base.shell import StepFailed
from kube_flask.installation import choice
from kube_flask.installation.ha_command import add_yes_option, flags, run_ha, running_pods

__all__ = ["define", "run"]


def define(parser: argparse.ArgumentParser) -> None:
    """Add the options."""
    parser.description = (
        "Promote an instance without a quorum. Writes that only the other instances have are lost, "
        "so the command first shows each instance's state, and asks."
    )
    parser.add_argument(
        "instance",
        nargs="?",
        metavar="INSTANCE",
        help="the instance to promote, which `kube-flask status` names; optional if only one is running",
    )
    parser.add_argument(
        "--without",
        action="append",
        default=[],
        metavar="INSTANCE",
        help="treat this instance as failed although its agent responds; may be repeated",
    )
    add_yes_option(parser)
    choice.add_options(parser)


def run(args: argparse.Namespace) -> int:
    """Run `ha unlock` in the instance's own pod, and return its exit code."""
    invocation = choice.invocation(args, changes=True)
    running = {pod["metadata"]["name"]: pod for pod in running_pods(invocation, ["postgres"])}
    wanted = [name for name in running if args.instance in (None, name) and name not in args.without]
    if len(wanted) != 1:
        problem = f"{args.instance} cannot be promoted" if args.instance else "name the instance to promote"
        raise StepFailed(f"{problem}; running: {', '.join(running) or 'none'}", invocation.command("status"))
    words = ["unlock", *(f"--without={name}" for name in args.without), *flags(yes=args.yes)]
    return run_ha(invocation, words, asks=not args.yes, pods=[running[wanted[0]]])
