"""The one rule that chooses a command's installation: the options, then ./my.yaml, then the only one there is."""

import argparse
from contextlib import suppress
from pathlib import Path

from kube_flask.base.settings import default_settings
from kube_flask.base.shell import Shell
from kube_flask.installation import contexts, installation
from kube_flask.installation.command_line import Invocation, note
from kube_flask.installation.installation import Installation
from kube_flask.synth.settings.default_file import MY_YAML, NAMESPACE, has_my_yaml
from kube_flask.synth.settings.sources import UsageError
lazy from kube_flask.synth.settings import Settings
lazy from kube_flask.synth.settings.files import read

__all__ = [
    "add_cluster_options",
    "add_namespace_option",
    "add_options",
    "choose",
    "choose_for_settings",
    "given_options",
    "invocation",
    "options_for",
]

OPTIONS = ("kubeconfig", "context", "namespace", "name")


def add_options(parser: argparse.ArgumentParser) -> None:
    """Add --kubeconfig, --context, --namespace and --name."""
    add_cluster_options(parser)
    add_namespace_option(parser)
    parser.add_argument(
        "--name",
        help="the setting `name`, or '' for none; required if the namespace has several installations",
    )


def add_cluster_options(parser: argparse.ArgumentParser) -> None:
    """Add --kubeconfig and --context, for a command whose settings name the namespace."""
    parser.add_argument(
        "--kubeconfig",
        type=Path,
        metavar="FILE",
        help="kubeconfig to use (default: kubectl's own, and those of the clusters that `up` created)",
    )
    parser.add_argument(
        "--context",
        metavar="NAME",
        help="kubeconfig context; required if there are several, because the current context is ignored",
    )


def add_namespace_option(parser: argparse.ArgumentParser) -> None:
    """Add --namespace."""
    parser.add_argument(
        "--namespace",
        type=_namespace,
        metavar="NAME",
        help="the installation's namespace (default: that of ./my.yaml, else the only one that has an installation)",
    )


def choose(args: argparse.Namespace, *, changes: bool, with_volumes: bool = False) -> Installation:
    """Return the existing installation that a command acts on. If the command `changes` it, print which one it is.

    with_volumes: the volumes that `uninstall` has kept also count as an installation.

    Raises:
        StepFailed: no installation matches, or more than one does.
        UsageError: my.yaml would choose, and cannot be read.

    """
    namespace, name = args.namespace, args.name
    uses_my_yaml = namespace is None and name is None and has_my_yaml()
    if uses_my_yaml:
        namespace, name = _named_by_my_yaml()
    try:
        found = installation.find(
            _shell(),
            default_settings(),
            args.kubeconfig,
            args.context,
            namespace,
            name,
            with_volumes=with_volumes,
        )
    except installation.NotInstalled as error:
        if uses_my_yaml:
            error.advice = f"--namespace NAME; without it, {MY_YAML} in this folder chooses the installation"
        raise
    if changes:
        _announce(args, found)
    return found


def choose_for_settings(args: argparse.Namespace, settings: Settings) -> Installation:
    """Return and print the installation that these settings describe, which need not exist. Raises StepFailed."""
    defaults = default_settings()
    context = contexts.select(contexts.discover(_shell(), defaults, args.kubeconfig), args.context)
    found = Installation(
        contexts.kubectl_program(defaults, context), settings.namespace, str(context), settings.name
    )
    _announce(args, found)
    return found


def invocation(args: argparse.Namespace, *, changes: bool, with_volumes: bool = False) -> Invocation:
    """Like `choose`, and add the command's log and the options that suggested commands must repeat."""
    found = choose(args, changes=changes, with_volumes=with_volumes)
    return Invocation(found, Shell(default_settings().logs / f"{args.command}.log"), given_options(args))


def given_options(args: argparse.Namespace) -> tuple[str, ...]:
    """Return the words with which the user has named the installation."""
    given = {option: value for option in OPTIONS if (value := getattr(args, option, None)) is not None}
    return tuple(word for option, value in given.items() for word in (f"--{option}", str(value)))


def options_for(args: argparse.Namespace, found: Installation) -> tuple[str, ...]:
    """Return the words that make a later command in this folder choose `found`, which settings have named."""
    own = {"namespace": found.namespace, "name": found.name or None}
    with suppress(UsageError):
        if has_my_yaml() and _named_by_my_yaml() == (found.namespace, found.name):
            own = dict.fromkeys(own)
    return given_options(argparse.Namespace(**vars(args) | own))


def _namespace(text: str) -> str:
    # An unset shell variable must not widen the search to all namespaces.
    if not text:
        raise argparse.ArgumentTypeError("the name is empty")
    return text


def _shell() -> Shell:
    return Shell(default_settings().logs / "choice.log")


def _announce(args: argparse.Namespace, found: Installation) -> None:
    note(f"{args.command}: {found}")


def _named_by_my_yaml() -> tuple[str, str]:
    """Read only the namespace and the name, so that a mistake in another setting blocks no repair."""
    try:
        written = read(MY_YAML)
    except UsageError as error:
        raise UsageError(f"{error}; to ignore the file, pass --namespace") from None

    def text_of(setting: str, default: str) -> str:
        value = written.get(setting, default)
        if not isinstance(value, str) or (setting == "namespace" and not value):
            raise UsageError(
                f"{MY_YAML}: {setting} is {value!r}; write a name in quotes, or pass --namespace"
            )
        return str(value)

    return text_of("namespace", NAMESPACE), text_of("name", "")
