"""The `ha` command: agents that run as PID 1 of the images, commands for operators, and hooks for repmgrd."""

from __future__ import annotations

import argparse
import sys
from collections.abc import Sequence
from typing import TypeAlias

from ha.base.logs import choose_log_level, log_to
from ha.base.settings import Settings, SettingsError

__all__ = ["main"]

Subparsers: TypeAlias = "argparse._SubParsersAction[argparse.ArgumentParser]"


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="ha",
        description="Inspect and operate a highly available PostgreSQL cluster from one of its pods.",
    )
    commands = parser.add_subparsers(dest="command", required=True, metavar="COMMAND")
    _add_cluster_commands(commands)
    _add_backup_commands(commands)
    _add_move_command(commands)
    _add_internal_commands(commands)
    return parser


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
    unlock.add_argument("--yes", action="store_true", help="do not ask for confirmation")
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
    upgrade.add_argument("--yes", action="store_true", help="do not ask for confirmation")
    upgrade.add_argument("--no-way-back", action="store_true", help="upgrade although there is no backup")
    upgrade.add_argument(
        "--trust-functions",
        action="store_true",
        help="upgrade although pg_upgrade may run users' functions as a superuser",
    )


def _add_backup_commands(commands: Subparsers) -> None:
    backup = commands.add_parser("backup", help="take a backup now, in addition to the scheduled ones")
    backup.add_argument("--full", action="store_true", help="take a full backup (default: incremental)")
    backup.add_argument(
        "--wait",
        action="store_true",
        help="show progress until the backup is complete; exit with 1 if it fails",
    )
    backups = commands.add_parser("backups", help="list the backups and the time ranges that can be restored")
    backups.add_argument(
        "--forget",
        metavar="LINEAGE",
        help="permanently delete the backups and WAL of a former lineage (a restore or `ha unlock` starts a new one)",
    )
    restore = commands.add_parser(
        "restore", help="point-in-time recovery of the whole cluster, in place; asks for confirmation"
    )
    what = restore.add_mutually_exclusive_group(required=True)
    what.add_argument(
        "--at",
        metavar="TARGET",
        help="the recovery target: latest, a time (UTC unless it has a zone), or the name of a restore point",
    )
    what.add_argument(
        "--done", action="store_true", help="delete the data that a restore or an agent has set aside"
    )
    restore.add_argument(
        "--lineage", default="", help="restore from this lineage instead of the current one; see `ha backups`"
    )
    commands.add_parser(
        "prove", help="restore test: restore the latest state into a separate copy and verify it"
    )


def _add_move_command(commands: Subparsers) -> None:
    move = commands.add_parser("move", help="show or control the migration that the setting `move` starts")
    move.add_argument(
        "action",
        nargs="?",
        choices=("switch", "stop", "start", "compare"),
        help="switch: cut over; stop: undo the move on both sides; start: copy again; compare: compare again",
    )
    move.add_argument("--wait", action="store_true", help="show progress until the switch is possible")
    move.add_argument("--disconnect", action="store_true", help="switch although clients bypass the poolers")
    move.add_argument("--json", action="store_true", help="print JSON instead of text")


def _add_internal_commands(commands: Subparsers) -> None:
    commands.add_parser("node", help="(entry point) run the instance agent and PostgreSQL")
    commands.add_parser("pool", help="(entry point) run the pooler agent, pgpool and PgBouncer")
    commands.add_parser("store", help="(entry point) serve the backup repository for `backup.kind: volume`")
    site = commands.add_parser(
        "site", help="(for `kube-flask site`) report this site's state, or send it an order"
    )
    site.add_argument("action", choices=("status", "archive", "hurry", "switch", "take-over"))
    site.add_argument("--to", default="", metavar="SITE", help="with switch: the site that takes over")
    site.add_argument(
        "--without-repository", action="store_true", help="with take-over: write the marker later"
    )
    validate = commands.add_parser(
        "validate", help="(repmgrd hook) check whether this instance may be promoted"
    )
    validate.add_argument(
        "facts", nargs="*", help="repmgrd's view; ignored, as the agent holds its own election"
    )
    commands.add_parser("promote", help="(repmgrd hook) promote this instance after `validate`")
    follow = commands.add_parser(
        "follow", help="(repmgrd hook) wait until this standby follows a new primary"
    )
    follow.add_argument("node_id", type=int, help="repmgr node id of the new primary")


def main(argv: Sequence[str] | None = None) -> int:
    """Run one command. Invalid settings give a one-line error message and exit code 2."""
    args = _parser().parse_args(argv)
    prints_json = args.command == "site" or getattr(args, "json", False)
    log_to(sys.stderr if prints_json else sys.stdout)
    if args.command in ("node", "pool"):
        choose_log_level()
    try:
        return _run(args, Settings.load())
    except SettingsError as error:
        print(f"ha {args.command}: {error}", file=sys.stderr)
        return 2


def _run(args: argparse.Namespace, settings: Settings) -> int:
    # Import lazily, so that the hooks start fast: repmgrd waits for them during a failover.
    match args.command:
        case "node":
            from ha.node.agent import main as node

            return node(settings)
        case "pool":
            from ha.pgpool.agent import main as pool

            return pool(settings)
        case "status":
            from ha.commands.status import decisions, status

            return (decisions if args.decisions else status)(settings, as_json=args.json)
        case "switchover":
            from ha.commands.switchover import switchover

            return switchover(settings, args.node)
        case "upgrade":
            from ha.commands.upgrade import upgrade

            waivers = {"no_way_back": args.no_way_back, "trust_functions": args.trust_functions}
            return upgrade(settings, check=args.check, yes=args.yes, waivers=waivers)
        case "move":
            from ha.commands.move import move

            return move(settings, args.action, wait=args.wait, disconnect=args.disconnect, as_json=args.json)
        case "site":
            from ha.commands.site import site

            return site(settings, args.action, args.to, without_repository=args.without_repository)
        case "reconnect":
            from ha.commands.reconnect import reconnect

            return reconnect(settings, args.database)
        case "secrets":
            from ha.commands.recover_secrets import export, recover

            return export(settings) if args.action == "export" else recover(settings)
        case "unlock":
            from ha.commands.unlock import unlock

            return unlock(settings, yes=args.yes, without=args.without)
        case "backup":
            from ha.commands.backup import backup

            return backup(settings, full=args.full, wait=args.wait)
        case "backups":
            from ha.commands.backup import backups, forget

            return forget(settings, args.forget) if args.forget else backups(settings)
        case "restore":
            from ha.commands.restore import done, restore

            return done(settings) if args.done else restore(settings, args.at, args.lineage)
        case "prove":
            from ha.commands.restore_test import main as prove

            return prove(settings)
        case "store":
            from ha.backup.s3_server_main import main as store

            return store(settings)
        case hook:
            from ha.postgres.repmgr_hooks import call

            return call(settings, hook, {"node_id": args.node_id} if hook == "follow" else None)


if __name__ == "__main__":
    sys.exit(main())
