"""`kube-flask settings`: prints the reference of all settings."""

import argparse

from kube_flask.synth.reference import page

__all__ = ["define", "run"]


def define(parser: argparse.ArgumentParser) -> None:
    """Describe the command, which has no options."""
    parser.description = "Print the reference of all settings as Markdown."


def run(args: argparse.Namespace) -> int:
    """Print the page."""
    print(page(), end="")
    return 0
