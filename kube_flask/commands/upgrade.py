"""`kube-flask upgrade`: upgrades the data to a new major version of PostgreSQL."""

import argparse

from kube_flask.installation import choice
from kube_flask.installation.ha_command import add_yes_option, flags, run_ha

__all__ = ["define", "run"]


def define(parser: argparse.ArgumentParser) -> None:
    """Add the options."""
    parser.description = (
        "Upgrade the data to the major version of the setting postgres.version, after a check and a confirmation. "
        "To upgrade kube-flask itself, run `kube-flask deploy`."
    )
    parser.add_argument("--check", action="store_true", help="only check, and estimate the downtime")
    parser.add_argument("--no-way-back", action="store_true", help="upgrade although there is no backup")
    parser.add_argument(
        "--trust-functions",
        action="store_true",
        help="upgrade although pg_upgrade may run users' functions as a superuser",
    )
    parser.add_argument(
        "--recompute-later",
        action="store_true",
        help="upgrade although searches can miss rows until you recompute the stored values that the check lists",
    )
    add_yes_option(parser)
    choice.add_options(parser)


def run(args: argparse.Namespace) -> int:
    """Run `ha upgrade`, and return its exit code."""
    options = flags(
        check=args.check,
        no_way_back=args.no_way_back,
        trust_functions=args.trust_functions,
        recompute_later=args.recompute_later,
        yes=args.yes,
    )
    invocation = choice.invocation(args, changes=not args.check)
    return run_ha(invocation, ["upgrade", *options], asks=not (args.check or args.yes))
