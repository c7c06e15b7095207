"""`kube-flask move`: shows or controls a migration from another PostgreSQL server."""

import argparse

from kube_flask.installation import choice
from kube_flask.installation.ha_command import add_yes_option, flags, run_ha

__all__ = ["define", "run"]


def define(parser: argparse.ArgumentParser) -> None:
    """Add the options."""
    parser.description = "Show or control the migration that the setting `move` starts."
    parser.add_argument(
        "action",
        nargs="?",
        choices=("restart", "switch", "reopen", "stop", "start", "compare"),
        help="restart: set wal_level on a source with repmgr, without a failover; "
        "switch: cut over; reopen: go back to the source, with later writes; "
        "stop: undo the move on both sides; start: copy again; compare: compare again",
    )
    parser.add_argument("--wait", action="store_true", help="show progress until the switch is possible")
    parser.add_argument("--disconnect", action="store_true", help="go on although clients bypass the poolers")
    parser.add_argument("--without-copy", action="store_true", help="reopen, but leave later writes here")
    parser.add_argument("--json", action="store_true", help="print JSON instead of text")
    add_yes_option(parser)
    choice.add_options(parser)


def run(args: argparse.Namespace) -> int:
    """Run `ha move`, and return its exit code."""
    asks = args.action in ("stop", "reopen", "start") and not args.yes
    options = flags(
        wait=args.wait,
        disconnect=args.disconnect,
        without_copy=args.without_copy,
        json=args.json,
        yes=args.yes,
        ask=asks,
    )
    action = [args.action] if args.action else []
    return run_ha(choice.invocation(args, changes=bool(action)), ["move", *action, *options], asks=asks)
