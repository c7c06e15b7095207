"""`ha`: node and pool are PID 1 of the images; status, switchover, unlock are for people; the rest is repmgrd's."""

from __future__ import annotations

import argparse
import sys
from collections.abc import Sequence

from ha.base.process import log_to_stdout
from ha.base.settings import Settings, SettingsError

__all__ = ["main"]


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="ha", description=__doc__)
    commands = parser.add_subparsers(dest="command", required=True)
    commands.add_parser("node", help="run the node agent and PostgreSQL")
    commands.add_parser("pool", help="run the pool agent and pgpool")
    commands.add_parser("store", help="keep the backups of kind `volume`")
    status = commands.add_parser("status", help="a table of the nodes and the pools' views")
    status.add_argument("--json", action="store_true", help="print the facts instead of a table")
    status.add_argument("--decisions", action="store_true", help="the nodes' last decisions instead, by time")
    validate = commands.add_parser("validate", help="repmgrd asks whether this node may be promoted")
    validate.add_argument("facts", nargs="*", help="what repmgrd believes; the agent asks the members itself")
    commands.add_parser("promote", help="repmgrd's promote_command")
    switchover = commands.add_parser("switchover", help="hand the primary's role over, as a drain does")
    switchover.add_argument("node", nargs="?", help="to this node; default: whoever holds everything first")
    unlock = commands.add_parser(
        "unlock", help="lead although too few members are left to vote; it can lose data, and asks before"
    )
    unlock.add_argument("--yes", action="store_true", help="do not ask")
    unlock.add_argument(
        "--without",
        action="append",
        default=[],
        metavar="NODE",
        help="give this one up although its agent answers; may be repeated",
    )
    backup = commands.add_parser("backup", help="make a backup now, beside the schedule")
    backup.add_argument(
        "--full", action="store_true", help="one that needs no other; default: what has changed"
    )
    backups = commands.add_parser("backups", help="what there is, and which moments can be restored")
    backups.add_argument(
        "--forget", metavar="LINEAGE", help="remove all that is kept of a former life, for good"
    )
    restore = commands.add_parser("restore", help="take the whole cluster back to a moment; it asks before")
    what = restore.add_mutually_exclusive_group(required=True)
    what.add_argument(
        "--at", metavar="MOMENT", help="latest, a time (UTC unless it has a zone), or a restore point's name"
    )
    what.add_argument("--done", action="store_true", help="remove the data from before the last restore")
    restore.add_argument(
        "--lineage", default="", help="of another life than the present one; see `ha backups`"
    )
    commands.add_parser(
        "prove", help="restore the latest state beside the cluster, and see whether all is there"
    )
    follow = commands.add_parser("follow", help="repmgrd's follow_command")
    follow.add_argument("node_id", type=int, help="repmgr node id of the new primary")
    return parser


def main(argv: Sequence[str] | None = None) -> int:
    """Run one command; settings that cannot be used end with exit code 2 and one sentence."""
    args = _parser().parse_args(argv)
    log_to_stdout()
    try:
        return _run(args, Settings.load())
    except SettingsError as error:
        print(f"ha {args.command}: {error}", file=sys.stderr)
        return 2


def _run(args: argparse.Namespace, settings: Settings) -> int:
    # Each command imports only what it runs: repmgrd waits for the start of its hooks.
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
        case "unlock":
            from ha.commands.unlock import unlock

            return unlock(settings, yes=args.yes, without=args.without)
        case "backup":
            from ha.commands.backup import backup

            return backup(settings, full=args.full)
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
            from ha.backup.serve import main as store

            return store(settings)
        case hook:
            from ha.postgres.repmgr_hooks import call

            return call(settings, hook, {"node_id": args.node_id} if hook == "follow" else None)


if __name__ == "__main__":
    sys.exit(main())
