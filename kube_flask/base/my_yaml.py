"""Fills in the options of a `kube-flask` command from my.yaml in the current folder."""

import argparse

from kube_flask.synth.settings import Settings
from kube_flask.synth.settings.default_file import MY_YAML, has_my_yaml, settings_files
from kube_flask.synth.settings.files import read
from kube_flask.synth.settings.sources import UsageError, to_stderr

__all__ = ["fill_in"]


def fill_in(args: argparse.Namespace, *, has_kind_cluster: bool) -> None:
    """Set the options that my.yaml implies, unless the user gave one of them, and say so. Raises UsageError."""
    if not has_my_yaml() or args.command in ("down", "site"):
        return
    if getattr(args, "on", "kind") == "gke":
        to_stderr(f"{args.command}: {MY_YAML} is not read with --on gke")
    elif args.command in ("up", "images", "deploy"):
        args.settings = settings_files(args.command, args.settings, getattr(args, "preset", None))
    elif args.namespace is None and args.name is None and not getattr(args, "preset", None):
        is_about_kind = (
            args.command == "status" and has_kind_cluster and not (args.context or args.kubeconfig)
        )
        if not is_about_kind:
            _select_installation(args)


def _select_installation(args: argparse.Namespace) -> None:
    """Read only the two settings that name the installation, so that a mistake in another blocks no repair."""
    try:
        written = read(MY_YAML)
    except UsageError as error:
        raise UsageError(f"{error}; to ignore the file, pass --namespace") from None
    for setting in ("namespace", "name"):
        value = written.get(setting, getattr(Settings, setting))
        if not isinstance(value, str) or (setting == "namespace" and not value):
            raise UsageError(
                f"{MY_YAML}: {setting} is {value!r}; write a name in quotes, or pass --namespace"
            )
        setattr(args, setting, str(value))
    name = f" and the name {args.name}" if args.name else ""
    to_stderr(f"{args.command}: using the namespace {args.namespace}{name}, as in {MY_YAML}")
