"""The command-line options that select a cluster, and an installation on it."""

import argparse
from pathlib import Path

__all__ = ["add_installation_options", "add_kubeconfig_option", "add_location_options"]


def add_installation_options(command: argparse.ArgumentParser) -> None:
    """Add --kubeconfig, --context, --namespace and --name."""
    add_location_options(command)
    command.add_argument(
        "--name",
        help="the setting `name`, or '' for none; required if the namespace has several installations",
    )


def add_kubeconfig_option(command: argparse.ArgumentParser) -> None:
    """Add --kubeconfig."""
    command.add_argument(
        "--kubeconfig",
        type=Path,
        metavar="FILE",
        help="kubeconfig to use (default: kubectl's own, and those of the clusters that `up` created)",
    )


def add_location_options(command: argparse.ArgumentParser) -> None:
    """Add --kubeconfig, --context and --namespace."""
    add_kubeconfig_option(command)
    command.add_argument(
        "--context",
        metavar="NAME",
        help="kubeconfig context; required if there are several, because the current context is ignored",
    )
    command.add_argument(
        "--namespace",
        metavar="NAME",
        help="required if kube-flask is installed in several namespaces (default: that of ./my.yaml)",
    )
