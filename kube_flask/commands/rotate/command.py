"""`kube-flask rotate`: rotates passwords and tokens online."""

import argparse
import shlex

from rich.console import Console

from kube_flask.base.settings import default_settings
from kube_flask.base.shell import StepFailed
from kube_flask.commands import RESUME
from kube_flask.commands.rotate.rotate_passwords import rotate
from kube_flask.installation import choice

__all__ = ["define", "run"]


def define(parser: argparse.ArgumentParser) -> None:
    """Add the options."""
    parser.description = (
        "Rotate kube-flask's internal passwords and tokens while clients keep working. With --role, switch an "
        "application to the other of its two alternating roles (the setting twin_of), with a new password."
    )
    parser.add_argument("--role", metavar="NAME", help="an application's role that has a twin role")
    parser.add_argument(
        "--finish",
        action="store_true",
        help="with --role, after restarting the application: invalidate its old password and terminate those sessions",
    )
    choice.add_options(parser)
    parser.set_defaults(after_interrupt=RESUME)


def run(args: argparse.Namespace) -> int:
    """Rotate the passwords, and return the exit code."""
    if args.role == "" or (args.finish and args.role is None):
        raise StepFailed(
            "name the application's role with --role NAME; rotating the internal passwords needs no --finish"
        )
    installation = choice.choose(args, changes=True)
    options = "".join(f" {shlex.quote(word)}" for word in choice.given_options(args))
    console, logs = Console(highlight=False), default_settings().logs / "rotate"
    return rotate(installation, args.role, console, logs, finish=args.finish, target_options=options)
