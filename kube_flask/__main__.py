"""`kube-flask up | down | status | grow | rotate | images | synth | settings | chaos`."""

from __future__ import annotations

import importlib
import re
import sys
from collections.abc import Sequence
from importlib import metadata

from kube_flask.unpacked import CacheError, folder

__all__ = ["main"]

USAGE = """\
usage: kube-flask COMMAND [--help]

PostgreSQL with automatic failover on Kubernetes, and a suite that breaks it on purpose.

  up        a cluster with the platform on it, ready to use: kind on this machine, or GKE
  status    what stands, and who is the primary
  down      delete the cluster and its data
  grow      enlarge the database's volumes while it runs, on any cluster
  rotate    new passwords and tokens, the platform's or an application's, on any cluster
  synth     write the manifests to dist/, for `kubectl apply --server-side -f dist`
  images    build the images that the manifests name, and push them
  settings  every setting with its default and its reason
  chaos     break a database on purpose and judge what its clients saw
"""
COMMANDS = {
    "up": "cluster.__main__",
    "status": "cluster.__main__",
    "down": "cluster.__main__",
    "grow": "cluster.__main__",
    "rotate": "cluster.__main__",
    "images": "cluster.__main__",
    "synth": "synth.__main__",
    "settings": "synth.reference",
    "chaos": "chaos.cli",
}
"""Module whose `main` does it."""


def main(arguments: Sequence[str] | None = None) -> int:
    """Run one command and return its exit code."""
    command, *rest = (sys.argv[1:] if arguments is None else arguments) or ["--help"]
    if command in ("-h", "--help"):
        print(USAGE, end="")
        return 0
    if command == "--version":
        version = metadata.version("kube-flask") if _installed("kube-flask") else "from a checkout"
        print(f"kube-flask {version}")
        return 0
    if command not in COMMANDS:
        print(f"kube-flask: {command} is no command; there are {', '.join(COMMANDS)}", file=sys.stderr)
        return 2
    if lacking := missing(command):
        print(
            f"kube-flask: {command} needs {', '.join(lacking)}; "
            f"run `{sys.executable} -m pip install 'kube-flask[{command}]'`",
            file=sys.stderr,
        )
        return 2
    try:
        sys.path.insert(0, str(folder()))
    except CacheError as error:
        print(f"kube-flask: {error}", file=sys.stderr)
        return 2
    run = importlib.import_module(COMMANDS[command]).main
    if COMMANDS[command] == "cluster.__main__":
        return int(run([command, *rest], "kube-flask"))
    return int(run(rest, f"kube-flask {command}"))


def missing(extra: str) -> list[str]:
    """Return the packages of an extra that are not installed."""
    if not _installed("kube-flask"):
        # A checkout, whose environment has all of them.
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
