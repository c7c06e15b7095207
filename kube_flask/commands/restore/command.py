"""`kube-flask restore`: restores a table or a database beside the live data, or tests the backups."""

import argparse
from datetime import UTC, datetime
from typing import Any

from rich.console import Console

from kube_flask.base.settings import default_settings
from kube_flask.commands.restore import partial_restore, restore_names
from kube_flask.commands.restore.restore_test import RestoreTest
from kube_flask.installation import choice

__all__ = ["define", "run"]


def define(parser: argparse.ArgumentParser) -> None:
    """Add the options."""
    parser.description = (
        "Restore a backup in a scratch pod, and load one table into a new schema, or one database under a new name. "
        "Nothing is overwritten. To roll the whole cluster back instead, run `ha restore` in a PostgreSQL pod. "
        "With --test, restore the latest state in a scratch pod, check every table, and exit with 1 if that fails."
    )
    what = parser.add_mutually_exclusive_group(required=True)
    what.add_argument(
        "--table",
        metavar="DATABASE.[SCHEMA.]TABLE",
        help="the table, such as shop.orders; names keep their case, and one with a dot needs double quotes",
    )
    what.add_argument("--database", metavar="NAME", help="the database")
    what.add_argument("--test", action="store_true", help="run a restore test now, and wait for its result")
    parser.add_argument(
        "--at",
        metavar="TARGET",
        help="the recovery target, required without --test: a time (UTC unless it has a zone), "
        "the name of a restore point, or latest",
    )
    parser.add_argument(
        "--as",
        dest="new_name",
        metavar="NAME",
        help="the new schema or database (default: restored_DATE_TIME or DATABASE_restored_DATE_TIME)",
    )
    parser.add_argument(
        "--lineage", default="", help="restore from this lineage instead of the current one; see `ha backups`"
    )
    parser.add_argument(
        "--allow-publication",
        action="store_true",
        help="load the table even if a publication FOR ALL TABLES sends its rows to subscribers",
    )
    choice.add_options(parser)
    parser.set_defaults(after_interrupt="run the same command again to start over")


def run(args: argparse.Namespace) -> int:
    """Restore, and return the exit code."""
    console, logs = Console(highlight=False), default_settings().logs / "restore"
    if args.test:
        if args.at is not None or args.new_name is not None or args.lineage or args.allow_publication:
            raise argparse.ArgumentError(
                None, "--test does not go with --at, --as, --lineage or --allow-publication"
            )
        return RestoreTest(choice.choose(args, changes=True), console, logs / "test.log").run()
    if args.at is None:
        raise argparse.ArgumentError(None, "the following arguments are required: --at")
    names = restore_names.names(args.table, args.database, args.new_name, datetime.now(UTC))
    request: dict[str, Any] = {
        **names,
        "at": args.at,
        "lineage": args.lineage,
        "allow_publication": args.allow_publication,
    }
    installation = choice.choose(args, changes=True)
    return partial_restore.PartialRestore(installation, request, console, logs / "restore.log").run()
