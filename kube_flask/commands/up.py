"""`kube-flask up`: creates a kind or GKE cluster, and deploys kube-flask on it."""

import argparse
from dataclasses import replace

from rich.console import Console

from kube_flask.base.settings import exclusive_lock
from kube_flask.base.steps import run_steps, selected
from kube_flask.commands import RESUME
from kube_flask.commands.shared_options import (
    add_build_options,
    add_cluster_options,
    build_settings,
    kind_settings,
    run_on_gke,
    with_image_settings,
)
from kube_flask.gke import cli as gke
from kube_flask.gke.run import UP
from kube_flask.installation.command_line import note
from kube_flask.kind import status, up_steps
from kube_flask.offline import sources
from kube_flask.synth.settings.default_file import settings_files

__all__ = ["define", "run"]


def define(parser: argparse.ArgumentParser) -> None:
    """Add the options."""
    parser.description = (
        "Create a Kubernetes cluster, build the images, deploy kube-flask and wait until it is ready. "
        "Safe to run again at any time: work that is already done is skipped."
    )
    add_cluster_options(parser)
    add_build_options(parser)
    parser.add_argument(
        "--allow-unsafe-timing",
        action="store_true",
        help="accept --set timing=bitnami, which is meant only for baseline measurements",
    )
    gke_steps = ", ".join(step.name for step in UP)
    parser.add_argument(
        "--until",
        metavar="STEP",
        help=f"stop after this step. On kind: {', '.join(up_steps.STEP_NAMES)}. On GKE: {gke_steps}",
    )
    gke.add_up_options(parser)
    parser.set_defaults(after_interrupt=RESUME)


def run(args: argparse.Namespace) -> int:
    """Run the steps that are not done yet, and return the exit code."""
    if args.on == "gke":
        return run_on_gke(args)
    args.settings = settings_files("up", args.settings, args.preset)
    settings = with_image_settings(args, kind_settings(args, replace(build_settings(args), until=args.until)))
    note(f"up: namespace {settings.namespace} of {settings.context}")
    console = Console(highlight=False)
    with exclusive_lock(settings):
        steps = selected(up_steps.steps(settings, sources.choose(settings)), settings.until)
        if not run_steps(steps, settings.logs, console):
            return 1
        if settings.until is None:
            status.print_next_steps(settings, console)
    return 0
