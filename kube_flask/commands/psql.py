"""`kube-flask psql`: a psql session on the primary or on a named instance, as a superuser or as another role."""

import argparse
import os
import re
import sys
from collections.abc import Sequence
from dataclasses import replace

from kube_flask.base.shell import StepFailed
from kube_flask.installation import choice, stoppable
from kube_flask.installation.command_line import note
from kube_flask.installation.instances import Instance, choose, current_primary, probe_all, role_of
from kube_flask.installation.pods import list_pods
from kube_flask.installation.superuser import FOR_LOGIN, FOR_SUPERUSER, options

__all__ = ["define", "parse", "psql_program", "run", "warnings"]

ENVIRONMENT = {
    # psql's home folder is the data volume, and its history can contain passwords.
    "PSQL_HISTORY": "/dev/null",
    # In a terminal psql takes its client encoding from the locale, which the image does not set.
    "LC_CTYPE": "C.UTF-8",
}
PARAMETERS = {
    # pg_catalog then comes first. A database's owner could otherwise put its own functions and views before it.
    "search_path": "public",
    # Without this check, a statement runs to its end and commits although psql has exited.
    "client_connection_check_interval": "100ms",
}
IN_TERMINAL = {"idle_in_transaction_session_timeout": "10min", "idle_session_timeout": "1h"}
"""If the laptop disconnects, a psql with a terminal stays in the pod. It must not keep its locks and its slot."""
ACTION = re.compile(r"-[abeEnqsSAHtxXz0wW1]*[cf]|--(com|fil)")
"""Matches psql's options --command and --file."""
AS_ROLE = ("python3", "-m", "ha.commands.psql_as_role")


def define(parser: argparse.ArgumentParser) -> None:
    """Add the options."""
    parser.description = (
        "Open a superuser's psql session on the current primary, also when the connection limit is full. "
        "Standard input, the arguments after --, and psql's exit code pass through. psql runs in the pod, so pass "
        "a local script on standard input. For a dump, use `kube-flask load`."
    )
    where = parser.add_mutually_exclusive_group()
    where.add_argument("--instance", metavar="NAME", help="the instance's pod (default: the primary)")
    where.add_argument("--role", help="have only this role's rights, and create objects as it")
    parser.add_argument("--database", metavar="DB", help="the database (default: postgres)")
    choice.add_options(parser)
    parser.usage = parser.format_usage().removeprefix("usage: ").rstrip() + " [-- PSQL-ARGUMENTS]"


def parse(parser: argparse.ArgumentParser, arguments: Sequence[str]) -> argparse.Namespace:
    """Parse the arguments up to --, and keep the others for psql."""
    end = arguments.index("--") if "--" in arguments else len(arguments)
    args, unknown = parser.parse_known_args(arguments[:end])
    if unknown:
        parser.error(f"unrecognized arguments: {' '.join(unknown)}; put psql's own arguments after --")
    # An unset shell variable must not give a script a superuser's rights.
    if args.role == "":
        parser.error("argument --role: the name is empty")
    args.psql_arguments = arguments[end + 1 :]
    return args


def run(args: argparse.Namespace) -> int:
    """Run psql, and return its exit code. Raises StepFailed if there is no instance to connect to."""
    invocation, arguments = choice.invocation(args, changes=True), args.psql_arguments
    instances = probe_all(list_pods(invocation), args.instance)
    again = ("psql", "--database", args.database) if args.database else ("psql",)
    if args.role and current_primary(instances) is None:
        raise StepFailed("--role needs a primary, and none was found", invocation.command("status"))
    instance = choose(instances, args.instance, invocation, again)
    # After a Ctrl-C from its own terminal, psql goes on with its next -c or -f.
    has_several_actions = sum(bool(ACTION.match(word)) for word in arguments) > 1
    terminal = sys.stdin.isatty() and sys.stdout.isatty() and not has_several_actions
    if terminal:
        note(f"{instance.name} ({role_of(instance, instances)})")
    for warning in warnings(instance, instances, args.role):
        note(f"warning: {warning}")
    pod = instance.login.pod
    program = psql_program(instance, args.database, arguments, terminal=terminal, role=args.role)
    if not terminal:
        return stoppable.run(pod, program)
    command = pod.command(*program, terminal=True)
    os.execvp(command[0], command)


def psql_program(
    instance: Instance,
    database: str | None,
    arguments: Sequence[str],
    *,
    terminal: bool,
    role: str | None = None,
) -> list[str]:
    """Return the program that runs psql in the instance's pod."""
    default = "postgres" if instance.has_database_postgres else instance.login.database
    login = replace(instance.login, database=database or default)
    parameters = FOR_LOGIN | PARAMETERS | (IN_TERMINAL if terminal else {})
    if not role:
        # These are sent only if needed, because they would refuse a login with psql's own -U or \connect.
        privileged = FOR_SUPERUSER | {"session_authorization": login.role}
        parameters |= {name: value for name, value in privileged.items() if name in instance.user_defaults}
        # The parameter also switches off the triggers for DDL, which an audit may rely on.
        parameters |= {"event_triggers": "off"} if instance.has_login_trigger else {}
    wrapper = (*AS_ROLE, role) if role else ()
    return login.psql(*arguments, wrapper=wrapper, **ENVIRONMENT, PGOPTIONS=options(parameters))


def warnings(instance: Instance, instances: Sequence[Instance], role: str | None = None) -> list[str]:
    """Return what the operator must know before working in this session."""
    found = []
    if not instance.is_standby and instance != current_primary(instances):
        found.append(f"{instance.name} is not the elected primary, so what you write there will be discarded")
    if not instance.is_open:
        found.append(f"{instance.name} admits no clients, and may show rows that were never acknowledged")
    if role:
        return found
    if instance.has_login_trigger:
        found.append("a login trigger could refuse this session, so it runs with event_triggers = off")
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
