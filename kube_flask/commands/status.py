"""`kube-flask status`: the health of an installation, or of the cluster that `up` created."""

import argparse

from rich.console import Console

from kube_flask.base.settings import default_settings
from kube_flask.commands.shared_options import (
    add_cluster_options,
    kind_settings,
    run_on_gke,
)
from kube_flask.gke import cli as gke
from kube_flask.installation import choice, status
from kube_flask.installation.ha_command import flags, run_ha
from kube_flask.synth.settings.default_file import has_my_yaml
lazy from kube_flask.kind import status as kind_status

__all__ = ["define", "run"]


def define(parser: argparse.ArgumentParser) -> None:
    """Add the options."""
    parser.description = (
        "Show an installation's pods and the health of its instances, and exit with 1 unless it is healthy. "
        "If pods cannot start, say why, and name the command that corrects it. "
        "With --preset, or if neither an option nor ./my.yaml names an installation, show the cluster that `up` "
        "created, and also write, read and delete a test todo. Without --on gke, --name is the setting `name`."
    )
    parser.add_argument("--json", action="store_true", help="print only the database's state, as JSON")
    parser.add_argument(
        "--decisions", action="store_true", help="print the agents' recent decisions instead, oldest first"
    )
    add_cluster_options(parser)
    choice.add_cluster_options(parser)
    choice.add_namespace_option(parser)
    gke.add_status_options(parser)


def run(args: argparse.Namespace) -> int:
    """Print the status, and return 0 if all is healthy."""
    if words := flags(json=args.json, decisions=args.decisions):
        if args.on == "gke" or args.preset:
            raise argparse.ArgumentError(None, f"{words[0]} needs --context instead of --on or --preset")
        return run_ha(choice.invocation(args, changes=False), ["status", *words])
    if args.on == "gke":
        return run_on_gke(args)
    console = Console(highlight=False)
    # Without --on gke, --name is the installation's, and not the GKE cluster's.
    kind = kind_settings(argparse.Namespace(**vars(args) | {"name": None}), default_settings())
    is_unnamed = not has_my_yaml() and kind.kubeconfig.exists()
    if not choice.given_options(args) and (args.preset or is_unnamed):
        return kind_status.show(kind, console)
    invocation = choice.invocation(args, changes=False)
    return status.show(invocation.installation, invocation.shell, console)
