"""`kube-flask psql`: a superuser's psql session on the primary, or on a named instance."""

import argparse
import os
import sys
from collections.abc import Sequence
from dataclasses import replace
from typing import NoReturn

from kube_flask.installation import choice
from kube_flask.installation.command_line import Invocation, note
from kube_flask.installation.instances import Instance, choose, current_primary, probe_all, role_of
from kube_flask.installation.pods import list_pods

__all__ = ["define", "parse", "psql_command", "run", "warnings"]

ENVIRONMENT = {
    # psql's home folder is the data volume, and its history can contain passwords.
    "PSQL_HISTORY": "/dev/null",
    # In a terminal psql takes its client encoding from the locale, which the image does not set.
    "LC_CTYPE": "C.UTF-8",
}
OPTIONS = "-c search_path=public"
"""pg_catalog then comes first. A database's owner could otherwise put its own functions and views before it."""
IN_TERMINAL = "-c idle_in_transaction_session_timeout=10min -c idle_session_timeout=1h"
"""If the laptop disconnects, a psql with a terminal stays in the pod. It must not keep its locks and its slot."""


def define(parser: argparse.ArgumentParser) -> None:
    """Add the options."""
    parser.description = (
        "Open a superuser's psql session on the current primary, also when the connection limit is full. "
        "Standard input, the arguments after --, and psql's exit code pass through. psql runs in the pod, so pass "
        "a local script on standard input."
    )
    parser.add_argument("--instance", metavar="NAME", help="the instance's pod (default: the primary)")
    parser.add_argument("--database", metavar="DB", help="the database (default: postgres)")
    choice.add_options(parser)
    parser.usage = parser.format_usage().removeprefix("usage: ").rstrip() + " [-- PSQL-ARGUMENTS]"


def parse(parser: argparse.ArgumentParser, arguments: Sequence[str]) -> argparse.Namespace:
    """Parse the arguments up to --, and keep the others for psql."""
    end = arguments.index("--") if "--" in arguments else len(arguments)
    args, unknown = parser.parse_known_args(arguments[:end])
    if unknown:
        parser.error(f"unrecognized arguments: {' '.join(unknown)}; put psql's own arguments after --")
    args.psql_arguments = arguments[end + 1 :]
    return args


def run(args: argparse.Namespace) -> int:
    """Replace this process with psql. Raises StepFailed if there is no instance to connect to."""
    _open(choice.invocation(args, changes=True), args, args.psql_arguments)


def _open(invocation: Invocation, args: argparse.Namespace, arguments: Sequence[str]) -> NoReturn:
    instances = probe_all(list_pods(invocation), args.instance)
    again = ("psql", "--database", args.database) if args.database else ("psql",)
    instance = choose(instances, args.instance, invocation, again)
    terminal = sys.stdin.isatty() and sys.stdout.isatty()
    if terminal:
        note(f"{instance.name} ({role_of(instance, instances)})")
    for warning in warnings(instance, instances):
        note(f"warning: {warning}")
    command = psql_command(instance, args.database, arguments, terminal=terminal)
    os.execvp(command[0], command)


def psql_command(
    instance: Instance, database: str | None, arguments: Sequence[str], *, terminal: bool
) -> list[str]:
    """Return the kubectl command that runs psql in the instance's pod."""
    default = "postgres" if instance.has_database_postgres else instance.login.database
    login = replace(instance.login, database=database or default)
    variables = ENVIRONMENT | {"PGOPTIONS": f"{OPTIONS} {IN_TERMINAL}" if terminal else OPTIONS}
    return login.pod.command(*login.psql(*arguments, **variables), terminal=terminal)


def warnings(instance: Instance, instances: Sequence[Instance]) -> list[str]:
    """Return what the operator must know before working in this session."""
    found = []
    if not instance.is_standby and instance != current_primary(instances):
        found.append(f"{instance.name} is not the elected primary, so what you write there will be discarded")
    if not instance.is_open:
        found.append(f"{instance.name} admits no clients, and may show rows that were never acknowledged")
    if instance.login.as_walsender:
        found.append(
            "every connection slot is in use, so this session takes one of max_wal_senders, "
            "which the standbys need too; close it soon"
        )
    elif instance.free_slots < instance.reserved_slots:
        found.append(
            "the connection limit is full, so this session takes a reserved slot; "
            f"the agents need the other {instance.free_slots}, so open no more sessions than you must"
        )
    return found
