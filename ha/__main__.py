"""The `ha` command: agents that run as PID 1 of the images, commands for operators, and hooks for repmgrd."""

from __future__ import annotations

import argparse
import sys
from collections.abc import Sequence

from ha.arguments import parser
from ha.base.environment import drop_login_variables
from ha.base.logs import choose_log_level, log_to
from ha.base.pod_guard import this_pod
from ha.base.settings import Settings, SettingsError
from ha.commands.interrupts import INTERRUPTED
from ha.commands.where_to_run import admit

__all__ = ["main"]


def main(argv: Sequence[str] | None = None) -> int:
    """Run one command. Invalid settings and the wrong pod give a one-line error message and exit code 2."""
    typed = sys.argv[1:] if argv is None else argv
    args = parser().parse_args(typed)
    drop_login_variables()
    prints_json = args.command == "site" or getattr(args, "json", False)
    log_to(sys.stderr if prints_json else sys.stdout)
    if args.command in ("node", "pool"):
        choose_log_level()
    try:
        return _run(args, admit(this_pod(), args, typed))
    except SettingsError as error:
        print(f"ha {args.command}: {error}", file=sys.stderr)
        return 2
    except KeyboardInterrupt:
        # A command that changes something handles Ctrl-C itself, but only after its modules have been imported.
        print(f"ha {args.command}: interrupted", file=sys.stderr)
        return INTERRUPTED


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

            waivers = {
                name: getattr(args, name) for name in ("no_way_back", "trust_functions", "recompute_later")
            }
            return upgrade(settings, check=args.check, yes=args.yes, waivers=waivers)
        case "move":
            from ha.commands.move import move

            return move(
                settings,
                args.action,
                wait=args.wait,
                disconnect=args.disconnect,
                without_copy=args.without_copy,
                as_json=args.json,
                yes=args.yes,
            )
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

            return backup(settings, full=args.full, wait=args.wait, name=args.name)
        case "backups":
            from ha.commands.backup import backups, forget

            return forget(settings, args.forget, yes=args.yes) if args.forget else backups(settings)
        case "restore":
            from ha.commands.restore import done, restore

            if args.done:
                return done(settings, yes=args.yes)
            return restore(settings, args.at, args.lineage, yes=args.yes, wait=args.wait)
        case "prove":
            from ha.commands.restore_test import main as prove

            return prove(settings)
        case "store":
            from ha.backup.s3.s3_server_main import main as store

            return store(settings)
        case hook:
            from ha.postgres.repmgr_hooks import call

            return call(settings, hook, {"node_id": args.node_id} if hook == "follow" else None)


if __name__ == "__main__":
    sys.exit(main())
