"""`kube-flask images`: builds and pushes the images that the manifests use."""

import argparse
from dataclasses import replace
from datetime import UTC, datetime

from rich.console import Console

from kube_flask.base.settings import exclusive_lock
from kube_flask.base.steps import run_steps
from kube_flask.commands import RESUME
from kube_flask.commands.shared_options import (
    add_build_options,
    build_settings,
    with_image_settings,
)
from kube_flask.images import publish
from kube_flask.offline import sources
from kube_flask.synth.settings import presets
from kube_flask.synth.settings.default_file import settings_files

__all__ = ["define", "run"]


def define(parser: argparse.ArgumentParser) -> None:
    """Add the options."""
    parser.description = (
        "Build the todo, postgres and pgpool images under the names in dist/ or in your settings. "
        "Push them if --registry or your settings name a registry. With a registry they are built for linux/amd64, "
        "unless images.platform or DOCKER_DEFAULT_PLATFORM says otherwise."
    )
    add_build_options(parser)
    parser.add_argument(
        "--registry", metavar="HOST/PATH", help="tag the images for this registry and push them"
    )
    parser.add_argument(
        "--tags",
        choices=publish.TAGS,
        default="release",
        help="release: the tags in the manifests (default); content: a hash of the sources, requires --registry",
    )
    parser.add_argument(
        "--update",
        action="store_true",
        help="rebuild with the latest Debian packages, including PostgreSQL fixes, and add a timestamp to the tags",
    )
    parser.add_argument("--preset", choices=sorted(presets.PRESETS), help="a preset, as for synth")
    parser.set_defaults(after_interrupt=RESUME)


def run(args: argparse.Namespace) -> int:
    """Build the images, and return the exit code."""
    if args.tags == "content" and not args.registry:
        raise ValueError("--tags content needs --registry; for kind, `up` builds and tags the images itself")
    args.settings = settings_files("images", args.settings, args.preset)
    updated = f"{datetime.now(UTC):%Y%m%d%H%M}" if args.update else ""
    settings = with_image_settings(args, replace(build_settings(args), updated=updated))
    with exclusive_lock(settings):
        steps = publish.steps(settings, sources.choose(settings), args.registry, args.tags, settings.platform)
        return 0 if run_steps(steps, settings.logs, Console(highlight=False)) else 1
