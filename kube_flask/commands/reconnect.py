"""`kube-flask reconnect`: recycles PgBouncer's server connections."""

import argparse

from kube_flask.installation import choice
from kube_flask.installation.ha_command import run_ha, running_pods
from kube_flask.installation.pod_requests import ALL

__all__ = ["define", "run"]


def define(parser: argparse.ArgumentParser) -> None:
    """Add the options."""
    parser.description = "Recycle PgBouncer's server connections, each after its current transaction."
    parser.add_argument("database", nargs="?", metavar="DATABASE", help="default: all databases")
    choice.add_options(parser)


def run(args: argparse.Namespace) -> int:
    """Run `ha reconnect`, and return its exit code."""
    invocation = choice.invocation(args, changes=True)
    database = [] if args.database is None else ["--", args.database]
    return run_ha(invocation, ["reconnect", *database], pods=running_pods(invocation, ALL))
