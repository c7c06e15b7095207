"""The part of `kube-flask up | down | status` that is about GKE."""

import argparse
import os
import sys
import webbrowser
from dataclasses import replace
from pathlib import Path
from typing import Any

from rich.console import Console

from cluster.gke import plan, removal, status, tool, waiting
from cluster.gke.facts import Facts
from cluster.gke.run import UP, Run
from cluster.gke.settings import GkeSettings
from cluster.images import publish
from cluster.offline import sources
from cluster.settings import cache_dir
from cluster.shell import Shell, StepFailed
from cluster.steps import run_steps, selected
from kube_flask.typed import typed

SWITCH: dict[str, Any] = {"action": "store_true", "default": None}
ALL = ("up", "down", "status")
CHANNELS = ("rapid", "regular", "stable")
OPTIONS: dict[str, tuple[tuple[str, ...], dict[str, Any]]] = {
    "--project": (ALL, {"metavar": "P", "help": "the Google Cloud project's id"}),
    "--region": (ALL, {"metavar": "R", "help": f"default {GkeSettings.region}"}),
    "--name": (ALL, {"help": f"of the cluster, default {GkeSettings.name}"}),
    "--dry-run": (("up", "down"), SWITCH | {"help": "print every command, change nothing"}),
    "--zones": (("up",), {"metavar": "A,B", "help": "default: the first two of the region that are up"}),
    "--machine-type": (("up",), {"metavar": "T", "help": f"default {GkeSettings.machine_type}"}),
    "--nodes-per-zone": (("up",), {"type": int, "metavar": "N", "help": "default 2"}),
    "--channel": (("up",), {"choices": CHANNELS, "help": "release channel, default regular"}),
    "--private-nodes": (("up",), SWITCH | {"help": "nodes without public addresses"}),
    "--no-browser": (("up",), SWITCH | {"help": "do not open the URL"}),
    "--yes": (("down",), SWITCH | {"help": "do not ask"}),
    "--delete-disks": (("down",), SWITCH | {"help": "the data too; without it disks stay"}),
    "--kubectl": (ALL, {"metavar": "PATH", "help": "another kubectl, for a cluster much older than ours"}),
}
"""Option → the commands that have it, and what argparse is told."""
AFTER = {
    "tools": lambda shell, settings: tool.found(),
    "credentials": waiting.reached,
    "balancer": waiting.balanced,
    "todo": waiting.answering,
}
"""Step of `up` → what it waits for once its commands have run."""


def add_options(parser: argparse.ArgumentParser, command: str) -> None:
    """Let a command be told which cluster on GKE it is about."""
    group = parser.add_argument_group("with --on gke")
    for flag, (commands, told) in OPTIONS.items():
        if command in commands:
            group.add_argument(flag, **told)


def misplaced(told: argparse.Namespace) -> str | None:
    """Return the sentence about an option of GKE that was given for kind, None when there is none."""
    values = {flag: getattr(told, flag[2:].replace("-", "_"), None) for flag in OPTIONS}
    given = next((flag for flag, value in values.items() if value is not None), None)
    return f"{given} belongs to --on gke; add that, or leave it out" if given else None


def made(told: argparse.Namespace) -> GkeSettings:
    """Return the settings. Raises ValueError."""
    plain = ("region", "name", "machine_type", "nodes_per_zone", "channel", "private_nodes", "images")
    zones = (getattr(told, "zones", None) or "").split(",")
    settings = GkeSettings(
        root=Path(__file__).resolve().parents[2],
        cache=cache_dir(os.environ) / "gke",
        until=getattr(told, "until", None),
        project=told.project or "",
        zones=tuple(zone.strip() for zone in zones if zone.strip()),
        own_kubectl=Path(told.kubectl).resolve() if told.kubectl else None,
        **{name: value for name in plain if (value := getattr(told, name, None)) is not None},
    )
    # Only now: a name with a slash in it was refused, and does not become a folder somewhere.
    return replace(settings, cache=settings.cache / settings.context.removeprefix("gke_"))


def act(told: argparse.Namespace, settings: GkeSettings, console: Console) -> int:
    """Run one command and return its exit code. Raises StepFailed and ValueError."""
    if told.command == "status":
        return status.show(settings, console)
    if told.command == "up":
        return _up(told, settings, console)

    def agreed(question: str) -> bool:
        if not told.yes and not sys.stdin.isatty():
            raise StepFailed("nobody is there to be asked (no terminal), so nothing was deleted", "add --yes")
        return told.yes or input(question).strip() == settings.name

    done = removal.down(settings, console, agreed, delete_disks=told.delete_disks, dry=told.dry_run)
    return 0 if done else 1


def _up(told: argparse.Namespace, settings: GkeSettings, console: Console) -> int:
    source = sources.choose(settings)
    settings = replace(settings, images=source.kind)
    wanted = publish.by_content(settings, source, settings.registry)

    run = Run(settings, plan.to_make, facts=Facts(wanted), after=AFTER)
    steps = selected([run.step(outline) for outline in UP], settings.until)
    if told.dry_run:
        console.out(*run.rehearsed(UP[: len(steps)], Shell(settings.logs / "rehearsal.log")), sep="\n")
        return 0
    if not run_steps(steps, settings.logs, console):
        return 1
    if settings.until is None:
        url = waiting.balanced(Shell(settings.logs / "farewell.log"), settings)
        console.print(f"\n[bold green]open {url}[/]\n", soft_wrap=True)
        console.out(
            f"export KUBECONFIG={settings.kubeconfig}   # context {settings.context}",
            typed(f"{settings.again('status')}   # what stands"),
            typed(f"{settings.again('down')}   # removes all of it; it costs money until then"),
            sep="\n",
        )
        if console.is_terminal and not told.no_browser:
            webbrowser.open(url)
    return 0
