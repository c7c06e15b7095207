"""The `kube-flask` command. It passes each subcommand to the package that implements it."""

from __future__ import annotations

import argparse
import importlib
import re
import signal
import sys
from collections.abc import Sequence
from importlib import metadata

from kube_flask.unpacked import CacheError, folder

__all__ = ["main", "parser"]

CLUSTER, SYNTH = "kube_flask.cluster_commands", "kube_flask.synth.__main__"


def parser() -> argparse.ArgumentParser:
    """Return the parser for the first argument. Each subcommand's module parses the remaining ones itself."""
    top = argparse.ArgumentParser(
        prog="kube-flask",
        description="Highly available PostgreSQL on Kubernetes, with automatic failover and a chaos test suite.",
        epilog="The commands read ./my.yaml unless an option names other settings. "
        "Run `kube-flask COMMAND --help` for a command's options.",
        allow_abbrev=False,
    )
    version = metadata.version("kube-flask") if _installed("kube-flask") else "from a checkout"
    top.add_argument("--version", action="version", version=f"kube-flask {version}")
    commands = top.add_subparsers(title="commands", dest="command", metavar="COMMAND", required=True)

    def add(name: str, module: str, summary: str) -> None:
        commands.add_parser(name, help=summary).set_defaults(module=module)

    add("init", "kube_flask.init", "write my.yaml and cdk8s.yaml into this folder")
    add(
        "import",
        "kube_flask.commands.import_.command",
        "write my.yaml from a release of Bitnami's postgresql-ha chart",
    )
    add("deploy", CLUSTER, "install or update kube-flask on your own cluster")
    add("up", CLUSTER, "create a kind or GKE cluster and deploy kube-flask on it")
    add("status", CLUSTER, "show the cluster's health and which instance is primary")
    add("psql", "kube_flask.commands.psql", "open a superuser's psql session on the primary, on any cluster")
    add(
        "sessions",
        "kube_flask.commands.sessions.command",
        "show who uses the connections and who blocks whom; end a session",
    )
    add(
        "report",
        "kube_flask.commands.report.command",
        "write a redacted archive with the status and logs, for a bug report",
    )
    add("down", CLUSTER, "delete the cluster that `up` created")
    add("grow", CLUSTER, "enlarge the volumes or change their StorageClass, on any cluster")
    add("rotate", CLUSTER, "rotate passwords and tokens online, on any cluster")
    add("restore", CLUSTER, "restore one table or database beside the live data, or test the backups")
    add("site", CLUSTER, "show the active and the standby site, switch between them, or take over")
    add("synth", SYNTH, "generate the Kubernetes manifests in dist/, or a Helm chart")
    add("images", CLUSTER, "build and push the images that the manifests use")
    add("settings", "kube_flask.synth.reference", "list every setting with its default and purpose")
    add("chaos", "kube_flask.chaos.cli", "inject faults into a database and check what its clients saw")
    return top


def main(arguments: Sequence[str] | None = None) -> int:
    """Run one command and return its exit code. Raises SystemExit for --help, --version and usage errors."""
    command, *rest = (sys.argv[1:] if arguments is None else arguments) or ["--help"]
    module = parser().parse_args([command]).module
    try:
        sys.path.insert(0, str(folder()))
    except CacheError as error:
        print(f"kube-flask: {error}", file=sys.stderr)
        return 2
    if packages := missing_packages(command):
        install = f"{sys.executable} -m pip install 'kube-flask[{command}]'"
        advice = f"{command} needs {', '.join(packages)}; run `{install}`"
        # Only `chaos` has an extra.
        _parse_chaos_arguments(rest, advice)
        print(f"kube-flask: {advice}", file=sys.stderr)
        return 2
    try:
        return _run(module, command, rest)
    except KeyboardInterrupt:
        # A command that changes something handles Ctrl-C itself, but only after its modules have been imported.
        print(f"kube-flask {command}: interrupted", file=sys.stderr)
        return 128 + signal.SIGINT


def _run(module: str, command: str, rest: Sequence[str]) -> int:
    run = importlib.import_module(module).main
    if module == CLUSTER:
        return int(run([command, *rest], "kube-flask", reads_my_yaml=True))
    if module == SYNTH:
        return int(run(rest, "kube-flask synth", reads_my_yaml=True))
    return int(run(rest, f"kube-flask {command}"))


def _parse_chaos_arguments(arguments: Sequence[str], description: str) -> None:
    """Raise SystemExit for --help and usage errors. Unlike the commands, their parser needs no optional package."""
    definitions = importlib.import_module("kube_flask.chaos.arguments")
    chaos = argparse.ArgumentParser(
        prog="kube-flask chaos", description=description, epilog=definitions.EPILOG
    )
    definitions.add_commands(chaos)
    chaos.parse_args(arguments)


def missing_packages(extra: str) -> list[str]:
    """Return the packages of an optional dependency group that are not installed."""
    if not _installed("kube-flask"):
        # The command runs from a checkout, whose virtual environment has all optional dependencies.
        return []
    wanted = [
        text for text in metadata.requires("kube-flask") or () if re.search(rf"extra == .{extra}\W", text)
    ]
    names = [re.split(r"[^A-Za-z0-9_.-]", text, maxsplit=1)[0] for text in wanted]
    return [name for name in names if not _installed(name)]


def _installed(name: str) -> bool:
    try:
        metadata.version(name)
    except metadata.PackageNotFoundError:
        return False
    return True


if __name__ == "__main__":
    sys.exit(main())
