"""The command line of `make prove`."""

from __future__ import annotations

import argparse
import math
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from functools import cache, partial
from pathlib import Path

from rich.console import Console

from e2e.support.results import ResultsError, release_of, save
from kube_flask.base.signals import interrupted_by_signals
from kube_flask.chaos.bench import records, report
from kube_flask.chaos.bench.session import RECORDS
from kube_flask.chaos.code_hash import code_hash
from kube_flask.chaos.experiment import load, names
from kube_flask.chaos.files import write_atomically
from kube_flask.chaos.origin import Origin, has_commits_since, measured_on
from kube_flask.chaos.progress import FOUND, INVALID, PASSED, UNUSABLE, Progress
from kube_flask.chaos.report import results_page
from kube_flask.chaos.report.results import ReportError, number
from kube_flask.chaos.settings import SettingsError, from_environment, locked
from kube_flask.synth.settings import RELEASE
from prove import summary
from prove.evidence import TESTS, Recorded, Run
from prove.plan import LONG, PARTS, Item, Plan
from prove.runner import Runner

INTERRUPTED = 130
COLLECT_S = 600
MAX_WITHOUT_RESULT = 3
"""Stop after this many items in a row that gave no result, because then the machine is at fault."""
FOLDERS = ("e2e", "app", "ha", "chaos", "synth", "kube_flask", "prove", "docs/tests")


def parser() -> argparse.ArgumentParser:
    """Return the argument parser."""
    top = argparse.ArgumentParser(
        prog="make prove ARGS='...'",
        usage="make prove ARGS='[--minutes N] [--again] [--list | --report] [NAME ...]'",
        description="Run what results/ lacks for this release, and repeat what failed on an earlier commit. "
        "This may delete the kind cluster's data.",
        epilog="exit codes: 0 nothing has failed or was skipped, 1 something has, 2 bad input or no usable cluster, "
        "3 an item gave no result, 130 interrupted",
    )
    add = top.add_argument
    add(
        "names",
        nargs="*",
        metavar="NAME",
        help=f"a part ({', '.join(PARTS)}), or text in an item's or test's name",
    )
    add(
        "--minutes",
        type=float,
        default=math.inf,
        metavar="N",
        help="start only what should end within N minutes",
    )
    add(
        "--again",
        action="store_true",
        help="run only what has failed or was skipped; the earlier runs stay listed",
    )
    only = top.add_mutually_exclusive_group().add_argument
    only(
        "--list",
        action="store_true",
        help="show what would run and for how long; needs no cluster, writes nothing",
    )
    only("--report", action="store_true", help="regenerate the pages and show what is left; needs no cluster")
    return top


def long_tests(root: Path) -> list[str]:
    """Return the node IDs of the long tests. Raises SettingsError."""
    command = [sys.executable, "-m", "pytest", *FOLDERS, *LONG, "--collect-only", "-q"]
    done = subprocess.run(command, cwd=root, capture_output=True, text=True, timeout=COLLECT_S, check=False)
    if done.returncode:
        # The list of the collected tests ends at the first empty line.
        errors = done.stdout.split("\n\n", 1)[-1]
        raise SettingsError(
            f"{errors}{done.stderr}pytest cannot collect the long tests; fix the error above."
        )
    return [line for line in done.stdout.splitlines() if "::" in line]


def publish(root: Path, tests: Sequence[str]) -> None:
    """Add the runs of `make bench` that have a code hash to results/, and regenerate all pages from results/."""
    local = records.read(root / "build" / "bench" / RECORDS)
    report.publish([one for one in local if one.setup.code], root)
    results_page.publish([], {name: load(name) for name in names()}, root)
    drop_removed_tests(root, tests)
    write_atomically(root / summary.PAGE, summary.page(Recorded.read(root), tests))


def drop_removed_tests(root: Path, tests: Sequence[str]) -> None:
    """Remove earlier releases' rows of tests that no longer exist, because no new row will replace them."""
    recorded = Recorded.read(root)
    newest = number(recorded.newest_release())
    rows = [row for row in recorded.tests if row["test"] in tests or number(release_of(row)) >= newest]
    if rows != recorded.tests:
        save(root / TESTS, rows)


def work(
    left: Callable[[], Sequence[Item]], runner: Runner, args: argparse.Namespace, progress: Progress
) -> int:
    """Run items until none is left that fits into the time. Return INVALID if one made no progress."""
    until, exit_code, stuck = time.monotonic() + 60 * args.minutes, PASSED, 0
    finished: set[tuple[str, str]] = set()

    def following() -> Item | None:
        fitting = (
            one.within(until - time.monotonic()) for one in left() if (one.part, one.name) not in finished
        )
        return next((one for one in fitting if one.steps), None)

    def runs_of(item: Item) -> list[Run]:
        evidence = (one for other in left() if other.part == item.part for one in other.evidence)
        return [run for one in evidence for run in one.runs if run.outcome != "invalid"]

    while stuck < MAX_WITHOUT_RESULT and following():
        runner.prepare()
        # Preparing the cluster has used up time.
        if not (item := following()):
            break
        before = runs_of(item)
        progress.step(
            f"{item.part}: {item.name}, about {summary.minutes([item])} of {summary.minutes(left())} left"
        )
        has_hung = runner.run(item)
        stuck = stuck + 1 if has_hung or runs_of(item) == before else 0
        if stuck:
            runner.require_new_cluster()
            progress.step(f"{item.name} {'hung' if has_hung else 'gave no result'}, and stays left")
            exit_code = INVALID
        if stuck or args.again:
            finished.add((item.part, item.name))
    return exit_code


def _prove(args: argparse.Namespace, progress: Progress) -> int:
    settings = from_environment()
    root = settings.cluster.root
    progress.step(f"{measured_on(RELEASE, [Origin.of_checkout(root)])}; collecting the long tests")
    tests = long_tests(root)

    def plan(*, again: bool = False) -> Plan:
        changed = cache(partial(has_commits_since, root))
        return Plan(Recorded.read(root), RELEASE, tests, again, code_hash(root), changed)

    def left() -> list[Item]:
        return [item.matching(args.names) for item in plan(again=args.again).items()]

    _check_names(args.names, plan())
    exit_code = PASSED
    if args.list:
        _list(left(), 60 * args.minutes)
    else:
        lock = settings.cluster.cache / "prove.lock"
        with locked(
            lock, SettingsError("`make prove` is already running; `ARGS=--list` shows what is left.")
        ):
            publish(root, tests)
            if not args.report:
                progress.step(f"this may delete the kind cluster {settings.cluster.name} and all its data")
                try:
                    exit_code = work(left, Runner(settings, progress), args, progress)
                finally:
                    publish(root, tests)
    verdict = _conclude(plan())
    return PASSED if args.list or args.report else verdict or exit_code


def _check_names(words: Sequence[str], plan: Plan) -> None:
    """Raise SettingsError for a word that could never select anything."""
    known = [*plan.tests, *(item.name for item in plan.items())]
    for word in words:
        if word not in PARTS and not any(word in name for name in known):
            raise SettingsError(
                f"No part, item or test is named {word}; `make prove ARGS=--list` shows them."
            )


def _list(items: Sequence[Item], seconds: float) -> None:
    for item in items:
        if (fitting := item.within(seconds)).steps:
            seconds -= fitting.seconds
            print(f"{fitting.seconds / 60:6.1f} min  {item.part}: {item.name}")


def _conclude(plan: Plan) -> int:
    """Print the state and the next command. Return FOUND if anything has failed or was skipped."""
    items = plan.items()
    is_red = plan.is_red()
    print(f"\nrelease {plan.release}\n{summary.report(plan, summary.counts(items))}\n")
    if is_red:
        print(
            "next: `make prove` repeats its failed and skipped runs after a commit, and `ARGS=--again` at once"
        )
    if any(item.steps for item in items):
        print("next: commit results/, docs/ and README.md; `make prove` continues, on any machine")
    elif not is_red:
        print("Complete, and everything has passed. next: commit results/, docs/ and README.md")
    return FOUND if is_red else PASSED


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the command and return its exit code."""
    top = parser()
    args = top.parse_intermixed_args(arguments)
    if not args.minutes > 0:
        top.error("--minutes must be greater than 0")
    try:
        with interrupted_by_signals():
            return _prove(args, Progress(Console(highlight=False)))
    except (ReportError, ResultsError, SettingsError, subprocess.TimeoutExpired) as error:
        print(error, file=sys.stderr)
        return UNUSABLE
    except KeyboardInterrupt:
        print("Interrupted. Finished runs are in results/, and `make prove` continues.", file=sys.stderr)
        return INTERRUPTED


if __name__ == "__main__":
    sys.exit(main())
