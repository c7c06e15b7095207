"""`kube-flask backups`: lists the backups, or deletes those of a former lineage."""

import argparse

from kube_flask.installation import choice
from kube_flask.installation.ha_command import add_yes_option, flags, run_ha

__all__ = ["define", "run"]


def define(parser: argparse.ArgumentParser) -> None:
    """Add the options."""
    parser.description = "List the backups, and the times to which the data can be restored."
    parser.add_argument(
        "--forget",
        metavar="LINEAGE",
        help="permanently delete the backups and WAL of a former lineage, such as that from before a restore",
    )
    add_yes_option(parser)
    choice.add_options(parser)


def run(args: argparse.Namespace) -> int:
    """Run `ha backups`, and return its exit code."""
    if args.forget == "" or (args.yes and args.forget is None):
        raise argparse.ArgumentError(None, "--forget needs a lineage, and --yes needs --forget")
    deletes = args.forget is not None
    words = ["backups", *flags(forget=args.forget, yes=args.yes)]
    return run_ha(choice.invocation(args, changes=deletes), words, asks=deletes and not args.yes)
