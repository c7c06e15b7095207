"""The command line of `kube-flask import`."""

from __future__ import annotations

import argparse
import re
import sys
import tempfile
from collections.abc import Sequence
from dataclasses import replace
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
        description="Write my.yaml from a release of Bitnami's postgresql-ha chart, and list what can stop the "
        "migration, and what became of each value. No password is written or printed, and no cluster is changed.",
        allow_abbrev=False,
    )
    add = found.add_argument
    add(
        "files",
        nargs="*",
        type=Path,
        metavar="FILE",
        help="values of the chart or of a parent chart, an Argo CD Application, a Flux HelmRelease, or the output of "
        "`helm template`; later files override earlier ones",
    )
    add(
        "--release",
        default="",
        metavar="NAME",
        help="the release's name; without FILE, read it from the cluster",
    )
    add("-n", "--namespace", default="", metavar="NAME", help="the release's namespace")
    add("--key", metavar="KEY", help="the dotted key of the chart's values, if it is not found; . is the top")
    add(
        "--chart-version",
        type=_version,
        default="",
        metavar="VERSION",
        help="the version of postgresql-ha, if the files do not give it; `helm list` shows it",
    )
    add("--all", action="store_true", help="also list the values that need no setting")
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


def _version(text: str) -> str:
    if text and not re.fullmatch(r"\d{1,2}(\.\d{1,3}){0,2}", text):
        raise argparse.ArgumentTypeError("write a version such as 14.3.7")
    return text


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
    lines = typed(report(draft, warnings, next_steps(draft, file), lists_all=args.all)) + (
        "" if is_stdout else f"\n\nimport: wrote {file}"
    )
    print(
        lines.encode(stream.encoding or "utf-8", "backslashreplace").decode(stream.encoding or "utf-8"),
        file=stream,
    )
    return 0


def _release(args: argparse.Namespace) -> Release:
    if args.files:
        found = release_in(args.files, args.release, args.namespace, args.key)
    else:
        found = live.live_release(live.connect(args.kubeconfig, args.context), args.release, args.namespace)
    return replace(found, version=args.chart_version or found.version)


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
