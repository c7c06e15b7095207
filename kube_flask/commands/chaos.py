"""`kube-flask chaos`: runs the chaos suite, which needs the packages of the extra `chaos`."""

import argparse
import sys
from importlib.util import find_spec

from kube_flask.chaos import arguments
from kube_flask.synth.settings.sources import UsageError

__all__ = ["define", "run"]

EXTRA = {
    "psycopg2": "psycopg2-binary",
    "lightkube": "lightkube",
    "jinja2": "jinja2",
    "matplotlib": "matplotlib",
}
"""The modules of the extra, and their packages."""


def define(parser: argparse.ArgumentParser) -> None:
    """Add the subcommands. Unlike running them, this needs no optional package."""
    parser.description = (
        _missing_packages() or "Inject faults into a database, and check what its clients saw."
    )
    parser.epilog = arguments.EPILOG
    arguments.add_commands(parser)


def run(args: argparse.Namespace) -> int:
    """Run a subcommand, and return its exit code. Raises UsageError if a package is missing."""
    if missing := _missing_packages():
        raise UsageError(missing)
    from kube_flask.chaos import cli

    return cli.run(args)


def _missing_packages() -> str:
    packages = ", ".join(package for module, package in EXTRA.items() if find_spec(module) is None)
    return packages and f"needs {packages}; run `{sys.executable} -m pip install 'kube-flask[chaos]'`"
