"""The command line of `ha`. Which subcommand runs in which pod is in ha/commands/where_to_run.py."""

from __future__ import annotations

import argparse

__all__ = ["INTERNAL", "parser"]

type Subparsers = argparse._SubParsersAction[argparse.ArgumentParser]
INTERNAL = {
    "node": "entry point of a PostgreSQL pod: the instance agent",
    "pool": "entry point of a pooler pod: its agent, pgpool and PgBouncer",
    "store": "entry point of the backup repository (`backup.kind: volume`)",
    "prove": "entry point of the restore-test Job",
    "site": "for `kube-flask site`: report this site's state, or order a step",
    "validate": "repmgrd's hook: check whether this instance may be promoted",
    "promote": "repmgrd's hook: promote this instance after `validate`",
    "follow": "repmgrd's hook: wait until this standby follows a new primary",
}
"""The subcommands that `ha --help` lists apart from the operator's."""


def parser() -> argparse.ArgumentParser:
    """Return the parser of all subcommands."""
    internal = "\n".join(f"    {name:<12}{text}" for name, text in INTERNAL.items())
    top = argparse.ArgumentParser(
        prog="ha",
        description="Inspect and operate a highly available PostgreSQL cluster from one of its pods.",
        epilog=f"entry points and hooks, which only the platform runs:\n{internal}\n\n"
        "To start a restore test, run `kube-flask restore --test` outside the pod.",
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    commands = top.add_subparsers(
        title="commands for operators", dest="command", required=True, metavar="COMMAND"
    )
    _add_cluster_commands(commands)
    _add_backup_commands(commands)
    _add_move_command(commands)
    _add_internal_commands(commands)
    return top


def _add_yes(command: argparse.ArgumentParser) -> None:
    command.add_argument("--yes", action="store_true", help="do not ask for the namespace as a confirmation")
    # `kube-flask` passes this where release 0.16 would delete data without asking. That release refuses the option.
    command.add_argument("--ask", dest="yes", action="store_false", default=False, help=argparse.SUPPRESS)


def _add_cluster_commands(commands: Subparsers) -> None:
    status = commands.add_parser("status", help="show the state of all instances and pooler pods")
    status.add_argument("--json", action="store_true", help="print JSON instead of a table")
    status.add_argument(
        "--decisions", action="store_true", help="print the agents' recent decisions instead, oldest first"
    )
    switchover = commands.add_parser("switchover", help="promote a standby in a planned switchover")
    switchover.add_argument(
        "node",
        nargs="?",
        metavar="INSTANCE",
        help="the standby to promote (default: the one that lags least)",
    )
    _add_upgrade_command(commands)
    reconnect = commands.add_parser(
        "reconnect", help="recycle PgBouncer's server connections, each after its current transaction"
    )
    reconnect.add_argument("database", nargs="?", metavar="DATABASE", help="default: all databases")
    secrets = commands.add_parser(
        "secrets", help="print deleted Secrets with the values that the pods still have"
    )
    secrets.add_argument(
        "action",
        choices=("export", "recover"),
        help="export: print a pooler pod's passwords; recover: read those in a PostgreSQL pod, and print the Secrets",
    )
    unlock = commands.add_parser(
        "unlock", help="promote this instance without a quorum; can lose data, and asks for confirmation"
    )
    _add_yes(unlock)
    unlock.add_argument(
        "--without",
        action="append",
        default=[],
        metavar="INSTANCE",
        help="treat this instance as failed although its agent responds; may be repeated",
    )


def _add_upgrade_command(commands: Subparsers) -> None:
    upgrade = commands.add_parser(
        "upgrade", help="upgrade the data to the major version of postgres.version; asks for confirmation"
    )
    upgrade.add_argument("--check", action="store_true", help="only check, and estimate the downtime")
    _add_yes(upgrade)
    upgrade.add_argument("--no-way-back", action="store_true", help="upgrade although there is no backup")
    upgrade.add_argument(
        "--trust-functions",
        action="store_true",
        help="upgrade although pg_upgrade may run users' functions as a superuser",
    )
    upgrade.add_argument(
        "--recompute-later",
        action="store_true",
        help="upgrade although searches can miss rows until you recompute the stored values that the check lists",
    )


def _add_backup_commands(commands: Subparsers) -> None:
    backup = commands.add_parser("backup", help="take a backup now, in addition to the scheduled ones")
    backup.add_argument("--full", action="store_true", help="take a full backup (default: incremental)")
    backup.add_argument(
        "--wait",
        action="store_true",
        help="show progress until the backup is complete; exit with 1 if it fails",
    )
    backup.add_argument("--name", help="a name that `restore --at` accepts; implies --wait")
    backups = commands.add_parser("backups", help="list the backups and the time ranges that can be restored")
    backups.add_argument(
        "--forget",
        metavar="LINEAGE",
        help="permanently delete the backups and WAL of a former lineage (a restore or `ha unlock` starts a new one)",
    )
    _add_yes(backups)
    restore = commands.add_parser(
        "restore", help="point-in-time recovery of the whole cluster, in place; asks for confirmation"
    )
    what = restore.add_mutually_exclusive_group(required=True)
    what.add_argument(
        "--at",
        metavar="TARGET",
        help="the recovery target: latest, a time (UTC unless it has a zone), a backup's name or label, "
        "or the name of a restore point",
    )
    what.add_argument(
        "--done", action="store_true", help="delete the data that a restore or an agent has set aside"
    )
    restore.add_argument(
        "--lineage", default="", help="restore from this lineage instead of the current one; see `ha backups`"
    )
    restore.add_argument("--wait", action="store_true", help="show progress until the restore is complete")
    _add_yes(restore)


def _add_move_command(commands: Subparsers) -> None:
    move = commands.add_parser("move", help="show or control the migration that the setting `move` starts")
    move.add_argument(
        "action",
        nargs="?",
        choices=("restart", "switch", "reopen", "stop", "start", "compare"),
        help="restart: set wal_level on a source with repmgr, without a failover;"
        " switch: cut over; reopen: go back to the source, with later writes;"
        " stop: undo the move on both sides; start: copy again; compare: compare again",
    )
    move.add_argument("--wait", action="store_true", help="show progress until the switch is possible")
    move.add_argument("--disconnect", action="store_true", help="go on although clients bypass the poolers")
    move.add_argument("--without-copy", action="store_true", help="reopen, but leave later writes here")
    _add_yes(move)
    move.add_argument("--json", action="store_true", help="print JSON instead of text")


def _add_internal_commands(commands: Subparsers) -> None:
    # Without `help`, argparse leaves a subcommand out of its own list.
    added = {name: commands.add_parser(name, description=text) for name, text in INTERNAL.items()}
    site = added["site"]
    site.add_argument("action", choices=("status", "archive", "hurry", "switch", "take-over"))
    site.add_argument("--to", default="", metavar="SITE", help="with switch: the site that takes over")
    site.add_argument(
        "--without-repository", action="store_true", help="with take-over: write the marker later"
    )
    added["validate"].add_argument(
        "facts", nargs="*", help="repmgrd's view; ignored, as the agent holds its own election"
    )
    added["follow"].add_argument("node_id", type=int, help="repmgr node id of the new primary")
