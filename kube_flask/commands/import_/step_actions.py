"""The options of `kube-flask import` that its printed steps use."""

from __future__ import annotations

import argparse
import sys
from pathlib import Path

import yaml

from kube_flask.base.kubectl import Kubectl
from kube_flask.commands.import_ import live, step_files
from kube_flask.commands.import_.files import values_in
from kube_flask.commands.import_.upgrade_check import changes
from kube_flask.commands.import_.yaml_edit import ValuesDumper
from kube_flask.synth.settings.hints import BITNAMI_PAGE

__all__ = ["add_arguments", "run"]


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Add the options, of which a command can have one."""
    add = parser.add_argument_group("within the printed steps").add_mutually_exclusive_group().add_argument
    add("--apply", nargs="+", type=Path, metavar="STEP", help="edit your files as these files of a step say")
    add("--undo", nargs="+", type=Path, metavar="STEP", help="take those edits back")
    add(
        "--check",
        action="store_true",
        help="read an upgrade's manifests from stdin, and exit with 1 if they would change the old instances",
    )
    add(
        "--values",
        action="store_true",
        help="print the values that the files give, with their passwords, for helm",
    )


def run(args: argparse.Namespace) -> int | None:
    """Run the chosen action and return its exit code; None if there is none. Raises UsageError."""
    if args.check:
        return _check(args)
    if args.values:

        def fetch(kind: str, name: str, namespace: str) -> dict[str, str]:
            return live.data(_kubectl(args), kind, name, namespace or args.namespace)

        yaml.dump(values_in(args.files, args.release, fetch), sys.stdout, ValuesDumper)
        return 0
    for step in args.apply or args.undo or ():
        for line in (step_files.apply if args.apply else step_files.undo)(step):
            print(f"import: {line}")
    return 0 if args.apply or args.undo else None


def _kubectl(args: argparse.Namespace) -> Kubectl:
    """Return a kubectl that defaults to the current context, as the helm command in the same pipe does."""
    return Kubectl(kubeconfig=args.kubeconfig, context=args.context)


def _check(args: argparse.Namespace) -> int:
    rendered = "" if sys.stdin.isatty() else sys.stdin.buffer.read().decode(errors="replace")
    found = changes(_kubectl(args), rendered, args.release, args.namespace)
    if not found:
        print("import: the upgrade leaves the old instances as they are")
        return 0
    lines = [
        "import: do not upgrade, because these would change, and a restart can leave two primaries:",
        *(f"  {one}" for one in found),
        f"Use the chart and values that are installed; see {BITNAMI_PAGE}#if-the-check-stops-you.",
    ]
    print("\n".join(lines), file=sys.stderr)
    return 1
