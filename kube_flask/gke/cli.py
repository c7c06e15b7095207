"""The options and entry points of `kube-flask up | down | status --on gke`."""

import argparse
import os
import shlex
import sys
from dataclasses import replace
from pathlib import Path

from rich.console import Console

from kube_flask.base import docker, paths
from kube_flask.base.settings import cache_dir
from kube_flask.base.shell import Shell, StepFailed
from kube_flask.gke.settings import GkeSettings
from kube_flask.typed import typed
lazy from kube_flask.base.steps import run_steps, selected
lazy from kube_flask.gke import application, plan, removal, status, tool, waiting
lazy from kube_flask.gke.facts import Facts
lazy from kube_flask.gke.run import UP, Run
lazy from kube_flask.images import publish
lazy from kube_flask.offline import sources

CHANNELS = ("rapid", "regular", "stable")
AFTER = {
    "tools": lambda shell, settings: f"{tool.found()}; Docker: {docker.ensure_for_builds(shell, settings)}",
    "credentials": lambda shell, settings: waiting.check_version(shell, settings),
    "todo": lambda shell, settings: application.wait(shell, settings),
}
"""Maps a step of `up` to the check or wait that follows its commands. The lambdas keep the imports lazy."""


def add_status_options(parser: argparse.ArgumentParser) -> None:
    """Add the GKE options of `status`."""
    _cluster_options(parser)


def add_up_options(parser: argparse.ArgumentParser) -> None:
    """Add the GKE options of `up`."""
    group = _cluster_options(parser)
    _add_switch(group, "--dry-run", "print every command, change nothing")
    group.add_argument(
        "--zones",
        metavar="A,B",
        help="zones of the nodes (default: the region's first three available zones)",
    )
    group.add_argument(
        "--machine-type", metavar="T", help=f"machine type of the nodes (default: {GkeSettings.machine_type})"
    )
    group.add_argument(
        "--nodes-per-zone",
        type=int,
        metavar="N",
        help=f"nodes in each zone (default: {GkeSettings.nodes_per_zone})",
    )
    group.add_argument(
        "--channel", choices=CHANNELS, help=f"release channel (default: {GkeSettings.channel})"
    )
    _add_switch(group, "--private-nodes", "create nodes without public IP addresses")


def add_down_options(parser: argparse.ArgumentParser) -> None:
    """Add the GKE options of `down`."""
    group = _cluster_options(parser)
    _add_switch(group, "--dry-run", "print every command, change nothing")
    _add_switch(group, "--delete-disks", "also delete the database disks and their data")


def _cluster_options(parser: argparse.ArgumentParser) -> argparse._ArgumentGroup:
    group = parser.add_argument_group("with --on gke")
    group.add_argument("--project", metavar="P", help="Google Cloud project ID (required)")
    group.add_argument("--region", metavar="R", help=f"region of the cluster (default: {GkeSettings.region})")
    group.add_argument("--name", help=f"name of the cluster (default: {GkeSettings.name})")
    group.add_argument(
        "--kubectl",
        metavar="PATH",
        help="kubectl to use if the cluster is much older than the bundled kubectl",
    )
    return group


def _add_switch(group: argparse._ArgumentGroup, flag: str, text: str) -> None:
    # Every GKE option defaults to None, so that `first_option_given` can detect its use.
    group.add_argument(flag, action="store_true", default=None, help=text)


def first_option_given(args: argparse.Namespace) -> str | None:
    """Return the first GKE option on the command line, or None. Without --on gke, any of them is an error."""
    up, down = argparse.ArgumentParser(), argparse.ArgumentParser()
    add_up_options(up)
    add_down_options(down)
    names = vars(up.parse_args([])) | vars(down.parse_args([]))
    given = (name for name in names if getattr(args, name, None) is not None)
    return next((f"--{name.replace('_', '-')}" for name in given), None)


def settings_from_args(args: argparse.Namespace) -> GkeSettings:
    """Build the settings from the parsed arguments. Raises ValueError."""
    plain = ("region", "name", "machine_type", "nodes_per_zone", "channel", "private_nodes", "images")
    zones = (getattr(args, "zones", None) or "").split(",")
    settings = GkeSettings(
        root=paths.ROOT,
        cache=cache_dir(os.environ) / "gke",
        until=getattr(args, "until", None),
        project=args.project or "",
        zones=tuple(zone.strip() for zone in zones if zone.strip()),
        own_kubectl=Path(args.kubectl).resolve() if args.kubectl else None,
        **{name: value for name in plain if (value := getattr(args, name, None)) is not None},
    )
    # Derive the cache directory only after validation, so that a name with a slash never becomes a path.
    return replace(settings, cache=settings.cache / settings.context.removeprefix("gke_"))


def run_command(args: argparse.Namespace, settings: GkeSettings, console: Console) -> int:
    """Run one command and return its exit code. Raises StepFailed and ValueError."""
    if args.command == "status":
        return status.show(settings, console)
    if args.command == "up":
        return _up(args, settings, console)

    def confirm(question: str) -> bool:
        if not args.yes and not sys.stdin.isatty():
            raise StepFailed(
                "cannot ask for confirmation without a terminal, so nothing was deleted", "add --yes"
            )
        return args.yes or input(question).strip() == settings.name

    done = removal.down(settings, console, confirm, delete_disks=args.delete_disks, dry=args.dry_run)
    return 0 if done else 1


def _up(args: argparse.Namespace, settings: GkeSettings, console: Console) -> int:
    source = sources.choose(settings)
    settings = replace(settings, images=source.kind)
    wanted = publish.by_content(settings, source, settings.registry)

    run = Run(settings, plan.to_create, facts=Facts(wanted), after=AFTER)
    steps = selected([run.step(outline) for outline in UP], settings.until)
    if args.dry_run:
        console.out(*run.dry_run(UP[: len(steps)], Shell(settings.logs / "dry-run.log")), sep="\n")
        return 0
    if not run_steps(steps, settings.logs, console):
        return 1
    if settings.until is None:
        console.out(
            "",
            f"{shlex.join(application.port_forward(settings))}   # serves the application at {application.URL}",
            f"export KUBECONFIG={settings.kubeconfig}   # context {settings.context}",
            typed(f"{settings.command_line('status')}   # shows the cluster's health"),
            typed(f"{settings.command_line('down')}   # deletes the cluster; it costs money until then"),
            sep="\n",
        )
    return 0
