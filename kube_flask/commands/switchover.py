"""`kube-flask switchover`: makes a standby the primary."""

import argparse

from kube_flask.installation import choice
from kube_flask.installation.ha_command import run_ha

__all__ = ["define", "run"]


def define(parser: argparse.ArgumentParser) -> None:
    """Add the options."""
    parser.description = "Make a standby the primary, without losing a write. Clients of PgBouncer only wait."
    parser.add_argument(
        "instance", nargs="?", metavar="INSTANCE", help="the standby (default: the one that lags least)"
    )
    choice.add_options(parser)


def run(args: argparse.Namespace) -> int:
    """Run `ha switchover`, and return its exit code."""
    wanted = [] if args.instance is None else ["--", args.instance]
    return run_ha(choice.invocation(args, changes=True), ["switchover", *wanted])
