"""The subcommands and options of `kube-flask chaos`, and the rules for which options may be combined.

The target is the system under test. A history is the log of all events of one run.
"""

from __future__ import annotations

import argparse
import math
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import get_args

from kube_flask.chaos.bench import plan
from kube_flask.chaos.experiment import LoadKind, names
from kube_flask.chaos.mutants.table import MUTANTS
from kube_flask.chaos.pairs.plan import CONDITIONS, EVENTS
from kube_flask.chaos.settings import SettingsError

EPILOG = "exit codes: 0 passed, 1 failed, 2 bad input or unusable target, 3 invalid run, 130 interrupted"
ON_ANY_TARGET = ("run", "saturated", "soak", "replay", "heal")
DISRUPTIVE = (*ON_ANY_TARGET, "pairs")
"""The commands that act on a target. Only one of them may run on a machine at a time."""
RESTORE = "restore"
"""The point-in-time recovery experiment. It needs a second cluster, so it has its own runner."""
GKE_OPTIONS = ("project", "region", "name", "kubectl", "yes", "dry_run")
LOGIN_OPTIONS = ("user", "database", "secret")


def _checked[T](
    convert: Callable[[str], T], is_valid: Callable[[T], bool], expected: str
) -> Callable[[str], T]:
    """Return an argparse type whose error message says what is expected."""

    def parse(text: str) -> T:
        with suppress(ValueError):
            if is_valid(value := convert(text)):
                return value
        raise argparse.ArgumentTypeError(f"{text!r} must be {expected}")

    return parse


_count = _checked(int, lambda number: number >= 1, "a whole number, at least 1")
_name = _checked(str, lambda text: bool(text.strip()), "a name")
_share = _checked(float, lambda number: 0 < number <= 1, "a number above 0, at most 1")
_positive = _checked(float, lambda number: 0 < number < math.inf, "a number above 0")


def add_commands(parser: argparse.ArgumentParser) -> None:
    """Add every subcommand with its options."""
    commands = parser.add_subparsers(dest="command", required=True, metavar="COMMAND")

    def command(name: str, summary: str) -> argparse.ArgumentParser:
        return commands.add_parser(name, help=summary, description=summary, epilog=EPILOG)

    _add_run(command("run", "run an experiment and print its verdict"))
    _add_saturated(
        command(
            "saturated",
            "overload the database with pgbench and check that no failover happens; skips finished runs",
        )
    )
    _add_soak(command("soak", "inject random faults, one to three at a time, for a given number of minutes"))
    _add_pairs(
        command(
            "pairs", "check that ordinary events during harmless conditions do not delay clients, on kind"
        )
    )
    _add_judge(command("judge", "check recorded histories again and print their verdicts"))
    replay = command("replay", "inject the faults of a recorded history again, with the same timing")
    replay.add_argument("history", type=Path, metavar="HISTORY", help="the .jsonl file of an earlier run")
    _add_report(command("report", "write an HTML and a JSON report of recorded runs"))
    command("heal", "undo every fault that an earlier run left behind")
    disks = command(
        "disks",
        "move the kind cluster's volumes onto loop devices, or back; saves a restart between series with disk faults",
    )
    disks.add_argument("action", choices=["attach", "detach"], help="`kube-flask chaos heal` also detaches")
    _add_mutants(
        command("mutants", "disable one safety mechanism at a time and verify that a checker detects it")
    )
    _add_bench(
        command(
            "bench", "measure recovery, downtime and overhead beside Patroni on kind; skips finished runs"
        )
    )
    for name in ON_ANY_TARGET:
        _add_target(commands.choices[name])


def _add_target(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument_group("target").add_argument
    add("--on", choices=["kind", "gke"], help="the cluster of `kube-flask up` to test (default: kind)")
    add(
        "--user",
        type=_name,
        metavar="ROLE",
        help="on kind and gke: the role that the clients log in as (default: todo)",
    )
    add("--database", type=_name, metavar="DB", help="the database to use (default: the role's name)")
    add(
        "--secret",
        type=_name,
        metavar="S",
        help="the Secret whose key `password` holds the role's password (default: db-ROLE)",
    )
    add(
        "--dsn",
        metavar="postgresql://USER@HOST:PORT/DB",
        help="test any PostgreSQL; separate several hosts with commas; the password may come from PGPASSWORD",
    )
    add(
        "--inject",
        metavar="CMD",
        help="with --dsn: shell command that injects the fault; shown in the report",
    )
    add("--heal", metavar="CMD", help="with --dsn: shell command that undoes the fault")
    add(
        "--ready",
        metavar="CMD",
        help="with --dsn: shell command that exits with 0 when the database is healthy, e.g. when all "
        "standbys stream (default: all hosts answer and one accepts writes)",
    )
    add("--no-sessions", action="store_true", help="with --dsn: no client keeps a connection open")
    add("--project", metavar="P", help="with --on gke: the Google Cloud project ID")
    add("--region", metavar="R", help="with --on gke: the region that was given to `kube-flask up`")
    add("--name", help="with --on gke: the cluster's name")
    add("--kubectl", type=Path, metavar="PATH", help="with --on gke: use this kubectl, not the bundled one")
    add("--yes", action="store_true", help="with --on gke: inject faults without asking for confirmation")
    add("--dry-run", action="store_true", help="with --on gke: print every command and change nothing")


def _add_share(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--share",
        type=_share,
        default=1.0,
        metavar="X",
        help="run only this fraction of the experiment's clients, for a small machine; shown in the report",
    )


def _add_publish(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--publish",
        action="store_true",
        help="record each run in results/results.jsonl, as `make prove` does",
    )


def _add_run(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add("experiment", help=f"a .yaml file, or one of {', '.join(sorted([*names(), RESTORE]))}")
    add(
        "--repeats",
        type=_count,
        metavar="N",
        help="run until this code has N valid runs, published ones included (default: run once)",
    )
    add("--hold", type=_positive, metavar="S", help="override the seconds until each fault is healed")
    add("--bound", type=_positive, metavar="S", help="override the longest allowed downtime, in seconds")
    add(
        "--load",
        choices=get_args(LoadKind),
        help="override the background load that is running when the first fault is injected",
    )
    add("--load-mb", type=_count, metavar="MB", help="override the table size of a bulk load")
    _add_publish(parser)
    _add_share(parser)


def _add_saturated(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add(
        "--clients",
        type=_count,
        nargs="+",
        metavar="N",
        help="numbers of pgbench clients (default: 8 and 64 with the timing profile `fast`, otherwise 64)",
    )
    routes = ["direct", "pgpool"]
    add(
        "--through",
        choices=routes,
        nargs="+",
        default=routes,
        help="how pgbench connects (default: both, in turn)",
    )
    add(
        "--seconds",
        type=_count,
        metavar="N",
        help="length of each run; its first half is read-only (default: 600)",
    )
    _add_share(parser)


def _add_soak(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add("--minutes", type=_positive, default=30.0, metavar="N", help="how long to run (default: 30)")
    add("--seed", type=int, default=1, metavar="S", help="the same seed gives the same faults (default: 1)")
    add("--first", type=_count, default=1, metavar="N", help="start with this round (default: 1)")
    add("--rounds", type=_count, metavar="N", help="run at most this many rounds (default: no limit)")
    add(
        "--single",
        action="store_true",
        help="one fault per round, every kind equally often; each round starts when the cluster is healthy",
    )
    add("--stop", action="store_true", help="stop at the first round that does not pass")
    _add_publish(parser)
    _add_share(parser)


def _add_pairs(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "pairs",
        nargs="*",
        metavar="PAIR",
        help=f"a condition ({', '.join(CONDITIONS)}), an event ({', '.join(EVENTS)}), "
        "or both, as in paused+reload (default: all pairs)",
    )
    parser.add_argument(
        "--seed", type=int, default=1, metavar="S", help="the same seed gives the same order (default: 1)"
    )
    parser.set_defaults(dsn=None, heal=None)


def _add_judge(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add("histories", type=Path, nargs="+", metavar="HISTORY", help="the .jsonl file of an earlier run")
    add("--json", action="store_true", help="print each verdict as one line of JSON")


def _add_report(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add(
        "histories",
        type=Path,
        nargs="*",
        metavar="HISTORY",
        help="history files, folders of them, or results.jsonl files (default: all runs in build/chaos)",
    )
    add(
        "--out",
        type=Path,
        metavar="FOLDER",
        help="folder for report.html and report.json (default: build/chaos/report)",
    )
    add("--again", action="store_true", help="check every history again instead of using its stored verdict")
    add(
        "--publish",
        action="store_true",
        help="also add the runs on kind to results/results.jsonl, and regenerate "
        "docs/reference/results.md from that file",
    )


def _add_mutants(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add("names", nargs="*", metavar="NAME", help=f"default: all of {', '.join(MUTANTS)}")
    add("--list", action="store_true", help="list the mutants without running them")
    add("--ci", action="store_true", help="run only the three of `make mutants`, and do not update results/")


def _add_bench(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add(
        "--runs",
        type=_count,
        default=plan.RUNS,
        metavar="N",
        help=f"valid runs of each fault on each platform (default: {plan.RUNS}); "
        f"the stages overhead, cpu and size use at most {plan.FEW_RUNS}",
    )
    add(
        "--patroni-runs",
        type=_checked(int, lambda number: number >= 0, "a whole number, at least 0"),
        default=plan.FEW_RUNS,
        metavar="N",
        help=f"the most runs of each fault on Patroni in the stage recovery (default: {plan.FEW_RUNS})",
    )
    add(
        "--stages",
        choices=plan.STAGES,
        nargs="+",
        default=list(plan.DEFAULT_STAGES),
        help=f"what to measure (default: {' '.join(plan.DEFAULT_STAGES)})",
    )
    add(
        "--faults",
        choices=list(plan.CASES),
        nargs="+",
        default=list(plan.CASES),
        metavar="FAULT",
        help=f"the faults of the stages recovery and downtime (default: {' '.join(plan.CASES)})",
    )
    add(
        "--gigabytes",
        type=_count,
        nargs="+",
        default=list(plan.GIGABYTES),
        metavar="GB",
        help=f"the amounts of data of the stage size (default: {' '.join(map(str, plan.GIGABYTES))})",
    )
    add(
        "--report",
        action="store_true",
        help="measure nothing; write the tables and the chart from the records",
    )
    add(
        "--publish",
        action="store_true",
        help="also add each run to results/bench.jsonl, and regenerate the manual's and the README's results",
    )


def check_target_options(args: argparse.Namespace) -> None:
    """Raise SettingsError for target options that cannot be combined."""
    given = {name for name, value in vars(args).items() if value}

    def first_given(options: tuple[str, ...]) -> str:
        return next((f"--{name.replace('_', '-')}" for name in options if name in given), "")

    gke_option, login_option = first_given(GKE_OPTIONS), first_given(LOGIN_OPTIONS)
    if gke_option and args.on != "gke":
        raise SettingsError(f"{gke_option} needs --on gke; add that, or leave it out.")
    if not args.dsn and given & {"inject", "heal"}:
        raise SettingsError("--inject and --heal need --dsn; on kind the experiment defines the faults.")
    if not args.dsn and given & {"ready", "no_sessions"}:
        raise SettingsError("--ready and --no-sessions need --dsn; leave them out.")
    if args.dsn and login_option:
        raise SettingsError(
            f"{login_option} is for kind and gke; with --dsn, put the user and database in the DSN."
        )
    if args.dsn and args.on:
        raise SettingsError("--on and --dsn exclude each other; give one of them.")
    if args.heal and not args.inject and args.command != "heal":
        raise SettingsError("--heal without --inject has nothing to undo; give --inject CMD too.")
