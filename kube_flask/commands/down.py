"""`kube-flask down`: deletes the cluster that `up` created."""

import argparse

from rich.console import Console

from kube_flask.base.settings import default_settings, exclusive_lock
from kube_flask.commands import RESUME
from kube_flask.commands.shared_options import (
    add_cluster_options,
    kind_settings,
    run_on_gke,
)
from kube_flask.gke import cli as gke
from kube_flask.installation.command_line import note
from kube_flask.kind import down

__all__ = ["define", "run"]


def define(parser: argparse.ArgumentParser) -> None:
    """Add the options."""
    parser.description = (
        "Delete the cluster that `up` created, after a confirmation. On kind this deletes all data. "
        "On GKE it keeps the database disks unless you pass --delete-disks."
    )
    parser.add_argument("--yes", action="store_true", help="do not ask for confirmation")
    add_cluster_options(parser)
    gke.add_down_options(parser)
    parser.set_defaults(after_interrupt=RESUME)


def run(args: argparse.Namespace) -> int:
    """Delete the cluster, and return the exit code."""
    if args.on == "gke":
        return run_on_gke(args)
    settings = kind_settings(args, default_settings())
    note(f"down: all namespaces of {settings.context}")
    with exclusive_lock(settings):
        return down.run(settings, Console(highlight=False), yes=args.yes)
