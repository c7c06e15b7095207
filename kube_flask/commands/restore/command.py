"""`kube-flask restore`: restores a table, a database, the whole cluster or deleted Secrets, or tests the backups."""

import argparse
from datetime import UTC, datetime
from typing import Any

from rich.console import Console

from kube_flask.base.settings import default_settings
from kube_flask.commands.restore import restore_names
from kube_flask.commands.restore.deleted_secrets import restore_secrets
from kube_flask.commands.restore.partial_restore import PartialRestore
from kube_flask.commands.restore.restore_test import RestoreTest
from kube_flask.installation import choice
from kube_flask.installation.ha_command import add_yes_option, flags, run_ha

__all__ = ["define", "run"]

GOES_WITH = {
    "--table": ("--at", "--as", "--lineage", "--allow-publication"),
    "--database": ("--at", "--as", "--lineage", "--allow-publication"),
    "--done": ("--in-place", "--yes"),
    "--in-place": ("--at", "--lineage", "--yes", "--no-wait"),
    "--test": (),
    "--secrets": (),
}
"""The tasks, and the further options of each."""


def define(parser: argparse.ArgumentParser) -> None:
    """Add the options."""
    parser.description = "Restore from the backups. Only --in-place replaces live data."
    what = parser.add_argument_group("what to do (choose one)")
    what.add_argument(
        "--table",
        metavar="DATABASE.[SCHEMA.]TABLE",
        help="load one table, such as shop.orders, into a new schema; "
        "names keep their case, and one with a dot needs double quotes",
    )
    what.add_argument("--database", metavar="NAME", help="load one database under a new name")
    what.add_argument(
        "--in-place",
        action="store_true",
        help="roll the whole cluster back, after a confirmation; prints the command that undoes it",
    )
    what.add_argument(
        "--done", action="store_true", help="delete the data that --in-place or an agent has set aside"
    )
    what.add_argument("--test", action="store_true", help="run a restore test now, and wait for its result")
    what.add_argument(
        "--secrets", action="store_true", help="create deleted Secrets again, from the running pods"
    )
    parser.add_argument(
        "--at",
        metavar="TARGET",
        help="the recovery target: a time (UTC unless it has a zone), a backup's name or label, "
        "the name of a restore point, or latest",
    )
    parser.add_argument(
        "--as", metavar="NAME", help="the new schema or database (default: [DATABASE_]restored_DATE_TIME)"
    )
    parser.add_argument(
        "--lineage", help="restore from this lineage instead of the current one; see `kube-flask backups`"
    )
    parser.add_argument(
        "--allow-publication",
        action="store_true",
        help="load the table even if a publication FOR ALL TABLES sends its rows to subscribers",
    )
    parser.add_argument("--no-wait", action="store_true", help="return once a restore in place has started")
    add_yes_option(parser)
    choice.add_options(parser)
    parser.set_defaults(after_interrupt="run the same command again to start over")


def run(args: argparse.Namespace) -> int:
    """Do the chosen task, and return the exit code."""
    console, logs = Console(highlight=False), default_settings().logs / "restore"
    match _task(args):
        case "--in-place":
            options = flags(at=args.at, lineage=args.lineage, wait=not args.no_wait, yes=args.yes)
            return run_ha(choice.invocation(args, changes=True), ["restore", *options], asks=not args.yes)
        case "--done":
            words = ["restore", "--done", "--yes" if args.yes else "--ask"]
            return run_ha(choice.invocation(args, changes=True), words, asks=not args.yes)
        case "--secrets":
            return restore_secrets(choice.invocation(args, changes=True))
        case "--test":
            return RestoreTest(choice.choose(args, changes=True), console, logs / "test.log").run()
        case _:
            request: dict[str, Any] = {
                **restore_names.names(args.table, args.database, vars(args)["as"], datetime.now(UTC)),
                "at": args.at,
                "lineage": args.lineage or "",
                "allow_publication": args.allow_publication,
            }
            invocation = choice.invocation(args, changes=True)
            return PartialRestore(invocation, request, console, logs / "restore.log").run()


def _task(args: argparse.Namespace) -> str:
    """Return the option that names the task. Raises argparse.ArgumentError."""
    known = dict.fromkeys(option for task, others in GOES_WITH.items() for option in (task, *others))
    given = [option for option in known if vars(args)[option[2:].replace("-", "_")] not in (None, False)]
    if (task := next((one for one in GOES_WITH if one in given), None)) is None:
        raise argparse.ArgumentError(None, f"choose one of {', '.join(GOES_WITH)}")
    if others := [option for option in given if option not in (task, *GOES_WITH[task])]:
        raise argparse.ArgumentError(None, f"{task} does not go with {', '.join(others)}")
    if "--at" in GOES_WITH[task] and args.at is None:
        raise argparse.ArgumentError(None, f"{task} needs --at")
    return task
