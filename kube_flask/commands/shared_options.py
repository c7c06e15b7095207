"""The options that `up`, `down`, `status`, `images` and `deploy` share, and the settings that follow from them."""

import argparse
from dataclasses import replace
from pathlib import Path

from rich.console import Console

from kube_flask.base.settings import (
    IMAGE_SOURCES,
    PRESETS,
    Settings,
    default_settings,
    exclusive_lock,
    for_preset,
)
from kube_flask.gke import cli as gke
from kube_flask.synth.settings.default_file import MY_YAML, has_my_yaml
from kube_flask.synth.settings.sources import to_stderr
lazy from kube_flask.images import builder, packages

__all__ = [
    "add_build_options",
    "add_cluster_options",
    "build_settings",
    "kind_settings",
    "run_on_gke",
    "with_image_settings",
]


def add_cluster_options(parser: argparse.ArgumentParser) -> None:
    """Add the options that name a cluster of `up`."""
    parser.add_argument(
        "--on", choices=("kind", "gke"), default="kind", help="where the cluster runs (default: kind)"
    )
    parser.add_argument(
        "--preset",
        choices=PRESETS,
        help="size of the kind cluster; kind: four nodes (default), single-node: one node",
    )


def add_build_options(parser: argparse.ArgumentParser) -> None:
    """Add the options that determine the images."""
    parser.add_argument(
        "--images",
        choices=IMAGE_SOURCES,
        default="auto",
        help="pull the node and base images, or build them from package mirrors "
        "(default: auto, which repeats the last choice, or else pulls if Docker Hub is reachable)",
    )
    parser.add_argument(
        "--settings",
        action="append",
        default=[],
        type=Path,
        metavar="FILE",
        help="a settings file, as for synth; repeatable, and later files override earlier ones "
        "(default: ./my.yaml, unless --preset is given)",
    )
    parser.add_argument(
        "--set",
        action="append",
        default=[],
        metavar="SETTING=VALUE",
        help="one setting, as for synth, such as timing=safe; repeatable",
    )


def build_settings(args: argparse.Namespace) -> Settings:
    """Return the settings that follow from the options of `add_build_options`."""
    sets = [word for assignment in args.set for word in ("--set", assignment)]
    unsafe = ["--allow-unsafe-timing"] if getattr(args, "allow_unsafe_timing", False) else []
    files = tuple(file.resolve() for file in args.settings)
    return replace(default_settings(), images=args.images, synth=(*sets, *unsafe), files=files)


def kind_settings(args: argparse.Namespace, settings: Settings) -> Settings:
    """Return the settings for the kind cluster of --preset. Raises ValueError if an option is for GKE."""
    if option := gke.first_option_given(args):
        raise ValueError(f"{option} requires --on gke")
    return for_preset(settings, args.preset or "kind")


def run_on_gke(args: argparse.Namespace) -> int:
    """Run `up`, `down` or `status` with --on gke, and return the exit code. Raises StepFailed and ValueError."""
    if any(getattr(args, option, None) for option in ("set", "settings", "allow_unsafe_timing")):
        raise ValueError("--set, --settings and --allow-unsafe-timing work only with --on kind")
    if any(getattr(args, option, None) for option in ("kubeconfig", "context", "namespace")):
        raise ValueError("--context, --kubeconfig and --namespace work on any cluster, without --on gke")
    if has_my_yaml() and args.command != "down":
        to_stderr(f"{args.command}: {MY_YAML} is not read with --on gke")
    settings = gke.settings_from_args(args)
    with exclusive_lock(settings):
        return gke.run_command(args, settings, Console(highlight=False))


def with_image_settings(args: argparse.Namespace, settings: Settings) -> Settings:
    """Validate the user's settings, and copy those that determine the images. Raises ValueError."""
    sets = list(args.set)
    if not sets and not settings.files:
        return settings
    if getattr(args, "allow_unsafe_timing", False):
        sets.append("timing.allow_unsafe=true")
    preset = settings.preset if args.command == "up" else args.preset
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
