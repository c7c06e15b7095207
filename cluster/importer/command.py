"""The command line of `kube-flask import`."""

from __future__ import annotations

import argparse
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path

import yaml

from cluster.importer import live
from cluster.importer.draft import Draft
from cluster.importer.files import release_in
from cluster.importer.next_steps import next_steps
from cluster.importer.release import Release
from cluster.importer.report import report
from cluster.importer.translate import translate
from synth.output import write
from synth.settings.default_file import MY_YAML
from synth.settings.load import MAPPING, from_mapping
from synth.settings.sources import UsageError
from synth.toolchain import ToolchainError
from synth.typed import typed

__all__ = ["main"]

INFORMATION = "derived from "
"""Lines of synth that ask for nothing in a new deployment."""
HEADING = "# Imported from Bitnami's postgresql-ha chart. `kube-flask settings` lists all settings.\n"


def parser(program: str) -> argparse.ArgumentParser:
    """Return the parser of the arguments."""
    found = argparse.ArgumentParser(
        prog=program,
        description="Write my.yaml from a release of Bitnami's postgresql-ha chart, and list each of its values as "
        "translated, unnecessary or unsupported. No password is written or printed, and no cluster is changed.",
        allow_abbrev=False,
    )
    add = found.add_argument
    add(
        "files",
        nargs="*",
        type=Path,
        metavar="FILE",
        help="values of the chart or of a parent chart, an Argo CD Application or a Flux HelmRelease; "
        "later files override earlier ones",
    )
    add(
        "--release",
        default="",
        metavar="NAME",
        help="the release's name; without FILE, read it from the cluster",
    )
    add("-n", "--namespace", default="", metavar="NAME", help="the release's namespace")
    add("--key", metavar="KEY", help="the dotted key of the chart's values, if it is not found; . is the top")
    add("--context", metavar="NAME", help="the kubeconfig context; needed if there are several")
    add("--kubeconfig", type=Path, metavar="FILE", help="the kubeconfig file")
    add(
        "--out",
        type=Path,
        default=MY_YAML,
        metavar="FILE",
        help="the file to write (default: my.yaml); - is stdout",
    )
    add("--force", action="store_true", help="replace that file if it exists")
    return found


def main(argv: Sequence[str] | None = None, program: str = "kube-flask import") -> int:
    """Run the command. Return 2 if it wrote nothing."""
    arguments = parser(program)
    args = arguments.parse_intermixed_args(argv)
    if not (args.files or args.release):
        arguments.error("name a values file, or a running release with --release")
    if args.files and (args.context or args.kubeconfig):
        arguments.error(
            "no cluster is read if you name a file; remove the file, or --context and --kubeconfig"
        )
    is_stdout = str(args.out) == "-"
    try:
        if args.out.exists() and not (args.force or is_stdout):
            raise UsageError(f"{args.out} exists; choose another file with --out, or replace it with --force")
        draft = translate(_release(args))
        warnings = _synthesized(draft)
        content = HEADING + yaml.safe_dump(draft.settings(), sort_keys=False, width=120)
        if is_stdout:
            sys.stdout.write(content)
        else:
            _write(args.out, content, "w" if args.force else "x")
    except (UsageError, ToolchainError) as error:
        print(typed(f"import: {error}"), file=sys.stderr)
        return 2
    file = MY_YAML if is_stdout else args.out
    stream = sys.stderr if is_stdout else sys.stdout
    lines = typed(report(draft, warnings, next_steps(draft, file))) + (
        "" if is_stdout else f"\n\nimport: wrote {file}"
    )
    print(
        lines.encode(stream.encoding or "utf-8", "backslashreplace").decode(stream.encoding or "utf-8"),
        file=stream,
    )
    return 0


def _release(args: argparse.Namespace) -> Release:
    if args.files:
        return release_in(args.files, args.release, args.namespace, args.key)
    return live.live_release(live.connect(args.kubeconfig, args.context), args.release, args.namespace)


def _synthesized(draft: Draft) -> list[str]:
    """Generate the manifests, which alone shows that the patches fit, and return synth's warnings."""
    warnings: list[str] = []
    with tempfile.TemporaryDirectory(prefix="kube-flask-import-") as folder:
        try:
            write(from_mapping(draft.settings(), warnings.append), Path(folder), warnings.append)
        except UsageError as error:
            if not (patches := [name for name in draft.entries if name.startswith("patches.")]):
                raise
            for name in [one for one in patches if f"patches.{one.split('.')[1]}" in str(error)] or patches:
                draft.refuse(name, str(error))
            return _synthesized(draft)
    return [one.removeprefix(f"{MAPPING}: ") for one in warnings if not one.startswith(INFORMATION)]


def _write(file: Path, content: str, mode: str) -> None:
    try:
        with file.open(mode, encoding="utf-8") as opened:
            opened.write(content)
    except OSError as error:
        raise UsageError(f"{file} cannot be written ({error.strerror})") from None
