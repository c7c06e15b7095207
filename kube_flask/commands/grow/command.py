"""`kube-flask grow`: enlarges the volumes, or moves the instances to another StorageClass."""

import argparse

from rich.console import Console

from kube_flask.base import volumes
from kube_flask.base.settings import default_settings
from kube_flask.base.shell import StepFailed
from kube_flask.commands import RESUME
from kube_flask.commands.grow import grow_volumes
from kube_flask.commands.grow.storage_class import command as storage_class
from kube_flask.installation import choice

__all__ = ["define", "run"]


def define(parser: argparse.ArgumentParser) -> None:
    """Add the options."""
    parser.description = (
        "Enlarge the volumes of the PostgreSQL instances without restarting their pods. With --class, clone the "
        "instances onto new volumes instead, one at a time and with one switchover. "
        "If interrupted, run the same command again to resume."
    )
    parser.add_argument(
        "size", metavar="SIZE", nargs="?", help="new size of each volume, such as 20Gi; optional with --class"
    )
    parser.add_argument(
        "--class", dest="storage_class", metavar="NAME", help="move the instances to this StorageClass"
    )
    parser.add_argument("--yes", action="store_true", help="with --class: do not ask for confirmation")
    choice.add_options(parser)
    parser.set_defaults(after_interrupt=RESUME)


def run(args: argparse.Namespace) -> int:
    """Change the volumes, and return the exit code."""
    if args.size is None and args.storage_class is None:
        raise argparse.ArgumentError(None, "the following arguments are required: SIZE or --class")
    if args.storage_class is not None and not storage_class.CLASS_NAME.fullmatch(args.storage_class):
        raise StepFailed(f"{args.storage_class!r} is not the name of a StorageClass")
    if args.size is not None and (message := volumes.size_error(args.size)):
        raise StepFailed(message)
    installation = choice.choose(args, changes=True)
    console, logs = Console(highlight=False), default_settings().logs / "grow"
    if args.storage_class is None:
        return grow_volumes.grow(installation, args.size, console, logs)
    return storage_class.run(installation, args.storage_class, args.size, console, logs, yes=args.yes)
