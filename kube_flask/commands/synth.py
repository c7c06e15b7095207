"""`kube-flask synth`: runs the cdk8s app, by default with the settings in ./my.yaml."""

import argparse

from kube_flask.synth import __main__ as app
from kube_flask.synth.settings.default_file import settings_files

__all__ = ["define", "run"]


def define(parser: argparse.ArgumentParser) -> None:
    """Add the options."""
    app.define(parser)
    parser.epilog = "Without --settings and --preset, the settings are those of ./my.yaml."


def run(args: argparse.Namespace) -> int:
    """Write the manifests, and return the exit code."""
    args.settings = settings_files("synth", args.settings, args.preset)
    return app.run(args)
