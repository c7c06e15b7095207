"""The command line of deploy, up, down, status, images, grow, rotate, restore and site."""

import argparse
import os
import sys
from collections.abc import Sequence
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from rich.console import Console

from kube_flask.base import my_yaml
from kube_flask.base.settings import IMAGE_SOURCES, PRESETS, Settings, cache_dir, exclusive_lock, for_preset
from kube_flask.base.shell import Shell, StepFailed
from kube_flask.base.steps import run_steps, selected
from kube_flask.commands.deploy import command as deploy
from kube_flask.commands.grow import grow_volumes
from kube_flask.commands.grow.storage_class import command as storage_class
from kube_flask.commands.restore import partial_restore, restore_names
from kube_flask.commands.restore.restore_test import RestoreTest
from kube_flask.commands.rotate import rotate_passwords
from kube_flask.commands.site import command as sites
from kube_flask.gke import cli as gke
from kube_flask.images import builder, packages, publish
from kube_flask.installation import installation
from kube_flask.installation import status as any_cluster
from kube_flask.installation.options import (
    add_installation_options,
    add_kubeconfig_option,
    add_location_options,
)
from kube_flask.kind import down, status, up_steps
from kube_flask.offline import sources
from kube_flask.synth.settings import presets
from kube_flask.typed import typed

ROOT = Path(__file__).resolve().parent.parent
INTERRUPTED = 130
"""The exit code that shells use for SIGINT."""
LOCATION = ("kubeconfig", "context", "namespace")


def parser(program: str = "python -m cluster") -> argparse.ArgumentParser:
    """Return the argument parser; `program` is the name shown in the usage."""
    top = argparse.ArgumentParser(
        prog=program, description="Create a kind or GKE cluster with kube-flask on it, and operate it."
    )
    commands = top.add_subparsers(dest="command", required=True)
    _define_deploy(commands.add_parser("deploy", help="install or update kube-flask on your own cluster"))
    _define_up(commands.add_parser("up", help="create a kind or GKE cluster and deploy kube-flask on it"))
    _define_images(commands.add_parser("images", help="build and push the images that the manifests use"))
    _define_status(
        commands.add_parser("status", help="show the cluster's health and which instance is primary")
    )
    _define_down(commands.add_parser("down", help="delete the cluster that `up` created"))
    _define_grow(
        commands.add_parser("grow", help="enlarge the volumes or change their StorageClass, on any cluster")
    )
    _define_rotate(commands.add_parser("rotate", help="rotate passwords and tokens online, on any cluster"))
    _define_restore(
        commands.add_parser(
            "restore", help="restore one table or database beside the live data, or test the backups"
        )
    )
    sites.define(
        commands.add_parser(
            "site", help="show the active and the standby site, switch between them, or take over"
        )
    )
    return top


def _define_deploy(command: argparse.ArgumentParser) -> None:
    command.description = (
        "Write the manifests, check the cluster, build and push the images that the registry lacks, show what will "
        "change and restart, apply, and wait until the database is ready. Running it again changes nothing."
    )
    command.add_argument(
        "--context", required=True, metavar="NAME", help="kubeconfig context; the current context is ignored"
    )
    add_kubeconfig_option(command)
    command.add_argument("--dry-run", action="store_true", help="only show what would be built and changed")
    command.add_argument(
        "--no-build", action="store_true", help="do not use Docker: the registry or the nodes have the images"
    )
    command.add_argument(
        "--out",
        type=Path,
        default=Path("dist"),
        metavar="DIR",
        help="folder for the manifests (default: dist)",
    )
    command.add_argument(
        "--timeout", type=int, default=900, metavar="SECONDS", help="how long to wait (default: %(default)s)"
    )
    command.add_argument("--preset", choices=sorted(presets.PRESETS), help="a preset, as for synth")
    _add_build_options(command)


def _define_up(command: argparse.ArgumentParser) -> None:
    command.description = (
        "Create a Kubernetes cluster, build the images, deploy kube-flask and wait until it is ready. "
        "Safe to run again at any time: work that is already done is skipped."
    )
    _add_cluster_options(command)
    _add_build_options(command)
    command.add_argument(
        "--allow-unsafe-timing",
        action="store_true",
        help="accept --set timing=bitnami, which is meant only for baseline measurements",
    )
    command.add_argument(
        "--until",
        metavar="STEP",
        help=f"stop after this step. On kind: {', '.join(up_steps.STEP_NAMES)}. On GKE: {', '.join(gke.STEP_NAMES)}",
    )
    gke.add_up_options(command)


def _define_images(command: argparse.ArgumentParser) -> None:
    command.description = (
        "Build the todo, postgres and pgpool images under the names in dist/ or in your settings. "
        "Push them if --registry or your settings name a registry. With a registry they are built for linux/amd64, "
        "unless images.platform or DOCKER_DEFAULT_PLATFORM says otherwise."
    )
    _add_build_options(command)
    command.add_argument(
        "--registry", metavar="HOST/PATH", help="tag the images for this registry and push them"
    )
    command.add_argument(
        "--tags",
        choices=publish.TAGS,
        default="release",
        help="release: the tags in the manifests (default); content: a hash of the sources, requires --registry",
    )
    command.add_argument(
        "--update",
        action="store_true",
        help="rebuild with the latest Debian packages, including PostgreSQL fixes, and add a timestamp to the tags",
    )


def _define_status(command: argparse.ArgumentParser) -> None:
    command.description = (
        "Show the cluster that `up` created, its pods and the output of `ha status`, and write, read and delete a "
        "test todo. Exits with 1 if the Kubernetes cluster is unhealthy or that test fails. "
        "With --context, --kubeconfig, --namespace or --name (the setting `name`), show an installation on any "
        "cluster instead, and exit with 1 unless it is healthy. "
        "If pods cannot start, it says why, and names the command that corrects it."
    )
    _add_cluster_options(command)
    add_location_options(command)
    gke.add_status_options(command)


def _define_down(command: argparse.ArgumentParser) -> None:
    command.description = (
        "Delete the cluster that `up` created, after a confirmation. On kind this deletes all data. "
        "On GKE it keeps the database disks unless you pass --delete-disks."
    )
    command.add_argument("--yes", action="store_true", help="do not ask for confirmation")
    _add_cluster_options(command)
    gke.add_down_options(command)


def _define_grow(command: argparse.ArgumentParser) -> None:
    command.description = (
        "Enlarge the volumes of the PostgreSQL instances without restarting their pods. With --class, clone the "
        "instances onto new volumes instead, one at a time and with one switchover. "
        "If interrupted, run the same command again to resume."
    )
    command.add_argument(
        "size", metavar="SIZE", nargs="?", help="new size of each volume, such as 20Gi; optional with --class"
    )
    command.add_argument(
        "--class", dest="storage_class", metavar="NAME", help="move the instances to this StorageClass"
    )
    command.add_argument("--yes", action="store_true", help="with --class: do not ask for confirmation")
    command.set_defaults(usage_error=command.error)
    add_installation_options(command)


def _define_rotate(command: argparse.ArgumentParser) -> None:
    command.description = (
        "Rotate kube-flask's internal passwords and tokens while clients keep working. With --role, switch an "
        "application to the other of its two alternating roles (the setting twin_of), with a new password."
    )
    command.add_argument("--role", metavar="NAME", help="an application's role that has a twin role")
    command.add_argument(
        "--finish",
        action="store_true",
        help="with --role, after restarting the application: invalidate its old password and terminate those sessions",
    )
    add_installation_options(command)


def _define_restore(command: argparse.ArgumentParser) -> None:
    command.description = (
        "Restore a backup in a scratch pod, and load one table into a new schema, or one database under a new name. "
        "Nothing is overwritten. To roll the whole cluster back instead, run `ha restore` in a PostgreSQL pod. "
        "With --test, restore the latest state in a scratch pod, check every table, and exit with 1 if that fails."
    )
    command.set_defaults(usage_error=command.error)
    what = command.add_mutually_exclusive_group(required=True)
    what.add_argument(
        "--table",
        metavar="DATABASE.[SCHEMA.]TABLE",
        help="the table, such as shop.orders; names keep their case, and one with a dot needs double quotes",
    )
    what.add_argument("--database", metavar="NAME", help="the database")
    what.add_argument("--test", action="store_true", help="run a restore test now, and wait for its result")
    command.add_argument(
        "--at",
        metavar="TARGET",
        help="the recovery target, required without --test: a time (UTC unless it has a zone), "
        "the name of a restore point, or latest",
    )
    command.add_argument(
        "--as",
        dest="new_name",
        metavar="NAME",
        help="the new schema or database (default: restored_DATE_TIME or DATABASE_restored_DATE_TIME)",
    )
    command.add_argument(
        "--lineage", default="", help="restore from this lineage instead of the current one; see `ha backups`"
    )
    command.add_argument(
        "--allow-publication",
        action="store_true",
        help="load the table even if a publication FOR ALL TABLES sends its rows to subscribers",
    )
    add_installation_options(command)


def _add_cluster_options(command: argparse.ArgumentParser) -> None:
    command.add_argument(
        "--on", choices=("kind", "gke"), default="kind", help="where the cluster runs (default: kind)"
    )
    command.add_argument(
        "--preset",
        choices=PRESETS,
        help="size of the kind cluster; kind: four nodes (default), single-node: one node",
    )


def _add_build_options(command: argparse.ArgumentParser) -> None:
    command.add_argument(
        "--images",
        choices=IMAGE_SOURCES,
        default="auto",
        help="pull the node and base images, or build them from package mirrors "
        "(default: auto, which repeats the last choice, or else pulls if Docker Hub is reachable)",
    )
    command.add_argument(
        "--settings",
        action="append",
        default=[],
        type=Path,
        metavar="FILE",
        help="a settings file, as for synth; repeatable, and later files override earlier ones "
        "(default: ./my.yaml, unless --preset is given)",
    )
    command.add_argument(
        "--set",
        action="append",
        default=[],
        metavar="SETTING=VALUE",
        help="one setting, as for synth, such as timing=safe; repeatable",
    )


def main(
    arguments: Sequence[str] | None = None, program: str = "python -m cluster", *, reads_my_yaml: bool = False
) -> int:
    """Run one command and return its exit code; `program` is the name shown in the usage."""
    args = parser(program).parse_args(arguments)
    console = Console(highlight=False)
    try:
        if reads_my_yaml:
            kind = Settings(root=ROOT, cache=cache_dir(os.environ))
            my_yaml.fill_in(args, has_kind_cluster=kind.kubeconfig.exists())
        return _run_on_gke(args, console) if getattr(args, "on", "kind") == "gke" else _run(args, console)
    except KeyboardInterrupt:
        again = "start over" if args.command == "restore" else "resume"
        console.print(f"interrupted; run the same command again to {again}")
        return INTERRUPTED
    except (StepFailed, ValueError) as error:
        advice = getattr(error, "advice", "")
        sys.exit(typed(f"{error}" + (f"\ntry: {advice}" if advice else "")))


def _run_on_gke(args: argparse.Namespace, console: Console) -> int:
    if _synth_options(args) or getattr(args, "settings", None):
        raise ValueError("--set, --settings and --allow-unsafe-timing work only with --on kind")
    if any(getattr(args, option, None) for option in LOCATION):
        raise ValueError("--context, --kubeconfig and --namespace work on any cluster, without --on gke")
    settings = gke.settings_from_args(args)
    with exclusive_lock(settings):
        return gke.run_command(args, settings, console)


def _run(args: argparse.Namespace, console: Console) -> int:
    if args.command == "site":
        return sites.run(args, Settings(root=ROOT, cache=cache_dir(os.environ)), console)
    target = {option: getattr(args, option, None) for option in (*LOCATION, "name")}
    if args.command in ("status", "grow", "rotate", "restore"):
        # Without --on gke, --name is the installation's, and not the GKE cluster's.
        args.name = None
    # `deploy` has a --dry-run of its own.
    if args.command != "deploy" and (option := gke.first_option_given(args)):
        raise ValueError(f"{option} requires --on gke")
    defaults = Settings(
        root=ROOT,
        cache=cache_dir(os.environ),
        images=getattr(args, "images", "auto"),
        until=getattr(args, "until", None),
        synth=_synth_options(args),
        updated=f"{datetime.now(UTC):%Y%m%d%H%M}" if getattr(args, "update", False) else "",
        files=tuple(file.resolve() for file in getattr(args, "settings", ())),
    )
    if args.command == "deploy":
        return deploy.run(args, defaults, console)
    if args.command == "rotate":
        return rotate_passwords.run(defaults, console, args.role, finish=args.finish, **target)
    if args.command == "restore":
        return _restore(args, defaults, target, console)
    if args.command == "grow":
        return _grow(args, defaults, target, console)
    if args.command == "status" and any(value is not None for value in target.values()):
        shell = Shell(defaults.logs / "status.log")
        return any_cluster.show(installation.find(shell, defaults, **target), shell, console)
    settings = _with_image_settings(args, for_preset(defaults, getattr(args, "preset", None) or "kind"))
    if args.command == "status":
        return status.show(settings, console)
    with exclusive_lock(settings):
        if args.command == "down":
            return down.run(settings, console, yes=args.yes)
        return _images(args, settings, console) if args.command == "images" else _up(settings, console)


def _grow(args: argparse.Namespace, settings: Settings, target: dict[str, Any], console: Console) -> int:
    if args.storage_class is not None:
        return storage_class.run(settings, console, args.storage_class, args.size, yes=args.yes, **target)
    if args.size is None:
        args.usage_error("the following arguments are required: SIZE or --class")
    return grow_volumes.run(settings, console, args.size, **target)


def _restore(args: argparse.Namespace, settings: Settings, target: dict[str, Any], console: Console) -> int:
    logs = settings.logs / "restore"
    if args.test:
        if args.at is not None or args.new_name is not None or args.lineage or args.allow_publication:
            args.usage_error("--test does not go with --at, --as, --lineage or --allow-publication")
        found = installation.find(Shell(logs / "preflight.log"), settings, **target)
        return RestoreTest(found, console, logs / "test.log").run()
    if args.at is None:
        args.usage_error("the following arguments are required: --at")
    names = restore_names.names(args.table, args.database, args.new_name, datetime.now(UTC))
    found = installation.find(Shell(logs / "preflight.log"), settings, **target)
    request: dict[str, Any] = {**names, "at": args.at, "lineage": args.lineage}
    # Pods of an earlier release do not know this key.
    if args.allow_publication:
        request["allow_publication"] = True
    return partial_restore.PartialRestore(found, request, console, logs / "restore.log").run()


def _synth_options(args: argparse.Namespace) -> tuple[str, ...]:
    sets = [word for one in getattr(args, "set", ()) for word in ("--set", one)]
    return (*sets, *(("--allow-unsafe-timing",) if getattr(args, "allow_unsafe_timing", False) else ()))


def _with_image_settings(args: argparse.Namespace, settings: Settings) -> Settings:
    """Validate the user's settings, and copy those that determine the images. Raises ValueError."""
    sets = list(getattr(args, "set", ()))
    if not sets and not settings.files:
        return settings
    if getattr(args, "allow_unsafe_timing", False):
        sets.append("timing.allow_unsafe=true")
    preset = settings.preset if args.command == "up" else None
    platform = packages.platform_settings(preset, settings.files, sets)
    if args.command == "up" and platform.namespace != settings.namespace:
        raise ValueError(
            f"namespace is {platform.namespace}, but `up` installs only into {settings.namespace}, where the other "
            f"commands expect it: add --set namespace={settings.namespace}"
        )
    targets = [target for target in builder.INPUTS if target != "todo" or platform.todo.enabled]
    names = tuple(map(platform.image, targets)) if args.command == "images" else ()
    return replace(
        settings,
        major=platform.postgres.version,
        packages=platform.postgres.packages,
        names=names,
        platform=platform.images.platform,
    )


def _images(args: argparse.Namespace, settings: Settings, console: Console) -> int:
    if args.tags == "content" and not args.registry:
        raise ValueError("--tags content needs --registry; for kind, `up` builds and tags the images itself")
    steps = publish.steps(settings, sources.choose(settings), args.registry, args.tags, settings.platform)
    return 0 if run_steps(steps, settings.logs, console) else 1


def _up(settings: Settings, console: Console) -> int:
    steps = selected(up_steps.steps(settings, sources.choose(settings)), settings.until)
    if not run_steps(steps, settings.logs, console):
        return 1
    if settings.until is None:
        status.print_next_steps(settings, console)
    return 0


if __name__ == "__main__":
    sys.exit(main())
