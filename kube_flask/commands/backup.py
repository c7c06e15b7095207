"""`kube-flask backup`: takes a backup now."""

import argparse

from kube_flask.base.shell import StepFailed
from kube_flask.installation import choice
from kube_flask.installation.command_line import Invocation
from kube_flask.installation.ha_command import flags, run_ha

__all__ = ["define", "run"]


def define(parser: argparse.ArgumentParser) -> None:
    """Add the options."""
    parser.description = "Take a backup in addition to the scheduled ones, and wait until it can be restored."
    parser.add_argument(
        "--name",
        dest="backup_name",
        metavar="NAME",
        help="a name for the backup, such as before-migration, which --at accepts in `restore` and `clone`",
    )
    parser.add_argument("--full", action="store_true", help="take a full backup (default: incremental)")
    parser.add_argument(
        "--wait",
        action=argparse.BooleanOptionalAction,
        default=True,
        help="wait for the result (the default), or only request the backup",
    )
    choice.add_cluster_options(parser)
    choice.add_namespace_option(parser)
    parser.add_argument(
        "--installation",
        dest="name",
        metavar="NAME",
        help="the setting `name`, or '' for none, which the other commands take as --name",
    )


def run(args: argparse.Namespace) -> int:
    """Run `ha backup`, and return its exit code."""
    if args.backup_name == "":
        raise argparse.ArgumentError(None, "--name is empty; to choose an installation, use --installation")
    if args.backup_name and not args.wait:
        raise argparse.ArgumentError(None, "--name does not go with --no-wait")
    return run_ha(
        _invocation(args), ["backup", *flags(name=args.backup_name, full=args.full, wait=args.wait)]
    )


def _invocation(args: argparse.Namespace) -> Invocation:
    try:
        return choice.invocation(args, changes=True)
    except StepFailed as error:
        raise StepFailed(str(error).replace("with --name;", "with --installation;"), error.advice) from error
