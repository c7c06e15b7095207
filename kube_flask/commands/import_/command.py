"""The command line of `kube-flask import`."""

from __future__ import annotations

import argparse
import re
import shlex
import sys
import tempfile
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

import yaml

from kube_flask.commands.import_ import live, step_actions
from kube_flask.commands.import_.anti_affinity import repelled
from kube_flask.commands.import_.delivery import Delivery, repository
from kube_flask.commands.import_.documents import read_documents
from kube_flask.commands.import_.draft import Draft
from kube_flask.commands.import_.files import chart_folder, release_in
from kube_flask.commands.import_.migration_folder import folder_of, printed, refuse_foreign, write_folder
from kube_flask.commands.import_.old_chart import LocalChart, read_chart
from kube_flask.commands.import_.pg_hba import lost_restrictions
from kube_flask.commands.import_.release import CHART, Release
from kube_flask.commands.import_.report import report
from kube_flask.commands.import_.translate import translate
from kube_flask.commands.import_.values import at, text
from kube_flask.commands.import_.way import ONLINE, PAUSE, explanation
from kube_flask.synth.output import write
from kube_flask.synth.settings.default_file import MY_YAML
from kube_flask.synth.settings.hints import BITNAMI_PAGE
from kube_flask.synth.settings.images import REGISTRY
from kube_flask.synth.settings.load import MAPPING, from_mapping
from kube_flask.synth.settings.sources import UsageError
from kube_flask.typed import typed

__all__ = ["define", "parse", "run"]

INFORMATION = "derived from "
"""Lines of synth that ask for nothing in a new deployment."""
HEADING = "# Imported from Bitnami's postgresql-ha chart. `kube-flask settings` lists all settings.\n"


def define(parser: argparse.ArgumentParser) -> None:
    """Add the options."""
    parser.description = (
        "Write my.yaml and the folder migration/ from a release of Bitnami's postgresql-ha chart. "
        "Print what can stop the migration, what became of each value, and the steps. No cluster is changed."
    )
    parser.allow_abbrev = False
    add = parser.add_argument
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
    add(
        "--chart",
        type=Path,
        metavar="PATH",
        help="a folder or .tgz with the installed chart, which is postgresql-ha or its parent (default: the chart of a "
        "values.yaml; else step 1 downloads postgresql-ha)",
    )
    add(
        "--way",
        choices=(PAUSE, ONLINE),
        help="how the data is copied (default: the way that import recommends)",
    )
    add("--registry", type=_registry, metavar="HOST/PATH", help="the registry for kube-flask's images")
    add(
        "--gitops",
        action="store_true",
        help="Argo CD or Flux delivers your parent chart; implied by an Application or a HelmRelease",
    )
    add(
        "--drop-pg-hba-conditions",
        action="store_true",
        help="go on although the settings admit logins that the release's pg_hba.conf or pool_hba.conf refuses",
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
    step_actions.add_arguments(parser)


def _version(text: str) -> str:
    if text and not re.fullmatch(r"\d{1,2}(\.\d{1,3}){0,2}", text):
        raise argparse.ArgumentTypeError("write a version such as 14.3.7")
    return text


def _registry(name: str) -> str:
    if not REGISTRY.fullmatch(name):
        raise argparse.ArgumentTypeError("write host[:port]/path in lower case, without a tag")
    return name


def parse(parser: argparse.ArgumentParser, arguments: Sequence[str]) -> argparse.Namespace:
    """Parse the arguments, among which files and options may alternate."""
    args = parser.parse_intermixed_args(arguments)
    if not (args.files or args.release or args.apply or args.undo):
        parser.error("name a values file, or a running release with --release")
    return args


def run(args: argparse.Namespace) -> int:
    """Import the release. Return 1 if --check found a change. Raises UsageError if nothing was written."""
    if (status := step_actions.run(args)) is not None:
        return status
    lines = _import(args)
    stream = sys.stderr if str(args.out) == "-" else sys.stdout
    encoding = stream.encoding or "utf-8"
    print(typed(lines).encode(encoding, "backslashreplace").decode(encoding), file=stream)
    return 0


def _import(args: argparse.Namespace) -> str:
    """Write the files, and return the report."""
    is_stdout = str(args.out) == "-"
    if args.out.exists() and not (args.force or is_stdout):
        raise UsageError(f"{args.out} exists; choose another file with --out, or replace it with --force")
    delivery = _delivery(args, MY_YAML if is_stdout else args.out)
    draft = delivery.draft
    warnings = _synthesized(draft)
    content = HEADING + yaml.safe_dump(draft.settings(), sort_keys=False, width=120)
    steps, written = _without_steps(delivery, is_stdout=is_stdout), [f"wrote {args.out}"] * (not is_stdout)
    if not (steps or args.force):
        refuse_foreign(delivery.folder)
    if is_stdout:
        sys.stdout.write(content)
    else:
        _write(args.out, content, "w" if args.force else "x")
    if not steps:
        written = [f"wrote {args.out} and {delivery.folder}/", *write_folder(delivery)]
        steps = printed(delivery)
    way = (
        explanation(draft.release, PAUSE if draft.value("move.pause") else ONLINE)
        if draft.value("move")
        else []
    )
    lines = report(draft, [*delivery.notes(), *warnings], steps, way=way, lists_all=args.all)
    return lines + "\n" * bool(written) + "".join(f"\nimport: {one}" for one in written)


def _without_steps(delivery: Delivery, *, is_stdout: bool) -> list[str]:
    """Return what to do instead, if the steps cannot be written."""
    if not delivery.draft.value("move"):
        deploy = shlex.join(["kube-flask", "deploy", "--settings", str(delivery.settings)])
        return [f"Deploy with `{deploy}`, and see {BITNAMI_PAGE} for the data."]
    if obstacle := delivery.obstacle:
        return [f"{obstacle}.", "Then run import again with --force, which writes the steps."]
    return ["Run import without `--out -`, which writes and prints the steps."] * is_stdout


def _delivery(args: argparse.Namespace, settings: Path) -> Delivery:
    if not settings.name:
        raise UsageError(f"{settings} cannot be written (it is a folder)")
    folder, path = folder_of(settings), args.chart or chart_folder(args.files)
    local = read_chart(path, folder) if path else None
    draft = translate(_release(args, local), args.way)
    if (lost := lost_restrictions(draft)) and not args.drop_pg_hba_conditions:
        raise UsageError(
            "the settings could admit logins that the release refuses:"
            + "".join(f"\n  {one}" for one in lost)
            + "\nRun import again with --drop-pg-hba-conditions. Then restrict addresses with network.clients or "
            "pgpool.source_ranges, TLS with tls.mode, and roles with postgres.pg_hba"
        )
    if args.registry:
        draft.set("images.registry", args.registry)
    git = repository() if draft.release.declared else None
    cluster = args.context or "", str(args.kubeconfig or "")
    return Delivery(draft, settings, folder, args.files, local, git, args.gitops, *cluster)


def _release(args: argparse.Namespace, local: LocalChart | None) -> Release:
    if args.files:
        found = release_in(args.files, args.release, args.namespace, args.key, local if args.chart else None)
    else:
        found = live.live_release(live.connect(args.kubeconfig, args.context), args.release, args.namespace)
    if args.key and not (found.key or found.values_file or found.declared):
        found = replace(found, key=args.key.strip("."))
    found = replace(found, version=args.chart_version or found.version)
    if args.chart and local:
        _require_installed(found, local)
    return found


def _require_installed(release: Release, local: LocalChart) -> None:
    """Refuse a chart that is evidently not the installed one."""
    name, version = (text(at(local.document("Chart.yaml"), key)) for key in ("name", "version"))
    if not local.is_parent and release.key:
        raise UsageError(f"--chart {local.path}: the values are those of a parent chart; name that chart")
    if not release.key and name != CHART:
        raise UsageError(
            f"--chart {local.path}: is the chart {name}, but the values are those of {CHART} alone"
        )
    wanted = [release.version, release.declared.version if release.declared else ""]
    for one in wanted if not release.key else ():
        if re.fullmatch(r"\d+\.\d+\.\d+", one) and one != version:
            raise UsageError(f"--chart {local.path}: has the version {version}, but {one} is installed")


def _synthesized(draft: Draft) -> list[str]:
    """Generate the manifests, which alone shows that the patches fit, and return the warnings about them."""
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
        files = sorted(Path(folder).rglob("*.yaml"))
        warnings += repelled(draft.release, (one for file in files for one in read_documents(file)))
    return [one.removeprefix(f"{MAPPING}: ") for one in warnings if not one.startswith(INFORMATION)]


def _write(file: Path, content: str, mode: str) -> None:
    try:
        with file.open(mode, encoding="utf-8") as opened:
            opened.write(content)
    except OSError as error:
        raise UsageError(f"{file} cannot be written ({error.strerror})") from None
