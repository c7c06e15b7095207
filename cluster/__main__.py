"""`python -m cluster up | down | status | images | grow | rotate`."""

import argparse
import fcntl
import os
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path

from rich.console import Console

from cluster.gke import cli as gke
from cluster.images import builder, packages, publish
from cluster.kind import status, up
from cluster.offline import sources
from cluster.operations import grow_volumes, rotate_passwords
from cluster.settings import IMAGE_SOURCES, PRESETS, Settings, cache_dir, for_preset
from cluster.shell import StepFailed
from cluster.steps import run_steps, selected
from kube_flask.typed import typed

INTERRUPTED = 130
"""As a shell tells of SIGINT."""


def parser(program: str = "python -m cluster") -> argparse.ArgumentParser:
    """Return the command line."""
    top = argparse.ArgumentParser(
        prog=program, description="A cluster with the platform on it: kind here, or GKE."
    )
    commands = top.add_subparsers(dest="command", required=True)
    made = {
        "up": commands.add_parser("up", help="bring everything up; safe to run again at any time"),
        "images": commands.add_parser("images", help="build (and push) the images that dist/ names"),
        "status": commands.add_parser("status", help="show what stands"),
        "down": commands.add_parser("down", help="delete the cluster and its data"),
        "grow": commands.add_parser(
            "grow",
            help="enlarge the PostgreSQL instances' volumes, on any cluster",
            description="Enlarge the volumes of a running platform, whose pods go on. Where more than one cluster or "
            "platform may be meant, it must be named.",
        ),
        "rotate": commands.add_parser(
            "rotate",
            help="new passwords and tokens while clients go on, on any cluster",
            description="Give the platform's own passwords and tokens new values, or with --role move an application "
            "to its role's twin. Where more than one cluster or platform may be meant, it must be named.",
        ),
    }
    for name in ("up", "images"):
        made[name].add_argument(
            "--images", choices=IMAGE_SOURCES, default="auto", help="where node and base images come from"
        )
        made[name].add_argument(
            "--settings",
            action="append",
            default=[],
            type=Path,
            metavar="FILE",
            help="as synth has it: a file with settings of the platform; of several the later one wins",
        )
        made[name].add_argument(
            "--set",
            action="append",
            default=[],
            metavar="SETTING=VALUE",
            help="as synth has it: one setting, such as timing=safe",
        )
    for name in ("up", "status", "down"):
        made[name].add_argument(
            "--preset",
            choices=PRESETS,
            default="kind",
            help="kind: four nodes; single-node: one (default: kind)",
        )
        made[name].add_argument("--on", choices=("kind", "gke"), default="kind", help="where; default kind")
        gke.add_options(made[name], name)
    made["up"].add_argument(
        "--allow-unsafe-timing",
        action="store_true",
        help="as synth has it: take --set timing=bitnami, only to measure a baseline",
    )
    made["up"].add_argument("--until", metavar="STEP", help="stop after this step")
    made["images"].add_argument("--registry", metavar="HOST/PATH", help="name the images so, and push them")
    made["images"].add_argument(
        "--tags",
        choices=publish.TAGS,
        default="release",
        help="with --registry: tags of dist/, or of the content",
    )
    made["images"].add_argument(
        "--update",
        action="store_true",
        help="with today's packages of Debian, PostgreSQL's fixes among them, and tags of their own",
    )
    made["grow"].add_argument("size", metavar="SIZE", help="of each volume, such as 20Gi")
    made["rotate"].add_argument("--role", metavar="NAME", help="an application's role that has a twin")
    made["rotate"].add_argument(
        "--finish",
        action="store_true",
        help="with --role, once the application was restarted: end its former login",
    )
    for name in ("grow", "rotate"):
        made[name].add_argument(
            "--kubeconfig",
            type=Path,
            metavar="FILE",
            help="default: KUBECONFIG, as kubectl, and the clusters of `up`",
        )
        made[name].add_argument("--context", metavar="NAME", help="the cluster, where there are several")
        made[name].add_argument("--namespace", metavar="NAME", help="the platform, where there are several")
    return top


@contextmanager
def only_one(settings: Settings) -> Iterator[None]:
    """Hold the machine's bring-up lock.

    Raises:
        SystemExit: another bring-up holds it.

    """
    settings.cache.mkdir(parents=True, exist_ok=True)
    with (settings.cache / "lock").open("a") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            sys.exit("another `kube-flask` is at work on this machine; wait for it")
        yield


def main(arguments: Sequence[str] | None = None, program: str = "python -m cluster") -> int:
    """Run one command and return its exit code; `program` is its name in the usage."""
    told = parser(program).parse_args(arguments)
    console = Console(highlight=False)
    try:
        if getattr(told, "on", "kind") == "gke":
            if _synth(told) or getattr(told, "settings", None):
                raise ValueError(
                    "--set, --settings and --allow-unsafe-timing belong to --on kind; leave them out"
                )
            gke_settings = gke.made(told)
            with only_one(gke_settings):
                return gke.act(told, gke_settings, console)
        if sentence := gke.misplaced(told):
            raise ValueError(sentence)
        plain = Settings(
            root=Path(__file__).resolve().parent.parent,
            cache=cache_dir(os.environ),
            images=getattr(told, "images", "auto"),
            until=getattr(told, "until", None),
            synth=_synth(told),
            updated=f"{datetime.now(UTC):%Y%m%d%H%M}" if getattr(told, "update", False) else "",
            files=tuple(file.resolve() for file in getattr(told, "settings", ())),
        )
        if told.command in ("grow", "rotate"):
            aim = {"kubeconfig": told.kubeconfig, "context": told.context, "namespace": told.namespace}
            if told.command == "rotate":
                return rotate_passwords.run(plain, console, told.role, finish=told.finish, **aim)
            return grow_volumes.run(plain, console, told.size, **aim)
        settings = _asked(told, for_preset(plain, getattr(told, "preset", "kind")))
        if told.command == "status":
            return status.show(settings, console)
        with only_one(settings):
            return _act(told, settings, console)
    except KeyboardInterrupt:
        console.print("interrupted; the same command goes on from here")
        return INTERRUPTED
    except (StepFailed, ValueError) as error:
        advice = getattr(error, "advice", "")
        sys.exit(typed(f"{error}" + (f"\ntry: {advice}" if advice else "")))


def _synth(told: argparse.Namespace) -> tuple[str, ...]:
    sets = [word for one in getattr(told, "set", ()) for word in ("--set", one)]
    return (*sets, *(("--allow-unsafe-timing",) if getattr(told, "allow_unsafe_timing", False) else ()))


def _asked(told: argparse.Namespace, settings: Settings) -> Settings:
    """Return the settings with what those of the platform say of images. Raises ValueError."""
    sets = list(getattr(told, "set", ()))
    if not sets and not settings.files:
        return settings
    if getattr(told, "allow_unsafe_timing", False):
        sets.append("timing.allow_unsafe=true")
    platform = packages.asked(settings.preset if told.command == "up" else None, settings.files, sets)
    if told.command == "up" and platform.namespace != settings.namespace:
        raise ValueError(
            f"namespace is {platform.namespace}; the platform of `up` is in {settings.namespace}, where the other "
            f"commands look for it: add --set namespace={settings.namespace}"
        )
    names = tuple(platform.image(target) for target in builder.INPUTS) if told.command == "images" else ()
    return replace(settings, packages=platform.postgres.packages, names=names)


def _act(told: argparse.Namespace, settings: Settings, console: Console) -> int:
    if told.command == "down":
        return status.down(settings, console)
    if told.command == "images" and told.tags == "content" and not told.registry:
        raise ValueError(
            "--tags content needs --registry; the tags of kind's own images are not for a registry"
        )
    source = sources.choose(settings)
    if told.command == "images":
        return (
            0
            if run_steps(publish.steps(settings, source, told.registry, told.tags), settings.logs, console)
            else 1
        )
    succeeded = run_steps(selected(up.steps(settings, source), settings.until), settings.logs, console)
    if succeeded and settings.until is None:
        status.farewell(settings, console)
    return 0 if succeeded else 1


if __name__ == "__main__":
    sys.exit(main())
