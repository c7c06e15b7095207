"""Run many schedules of the simulation, or replay one."""

from __future__ import annotations

import argparse
import os
import sys
import time
from collections import Counter
from concurrent.futures import ProcessPoolExecutor
from dataclasses import replace
from functools import partial

from ha.tests.simulation.patches import simulated_edge
from ha.tests.simulation.planted_bugs import BUGS
from ha.tests.simulation.scenarios import Outcome, simulate

BATCH = 10


def run_batch(bug: str | None, seeds: range) -> list[Outcome]:
    """Run these schedules. Of each trace only the last line is kept, which names a violation."""
    with simulated_edge(BUGS.get(bug)):
        return [replace(outcome, trace=outcome.trace[-1:]) for outcome in map(simulate, seeds)]


def run_many(seeds: range, jobs: int, bug: str | None) -> int:
    """Print each failure and the totals, and return the number of failures."""
    began, failures, simulated_s, counts = time.monotonic(), [], 0.0, Counter[str]()
    with ProcessPoolExecutor(jobs) as processes:
        batches = (seeds[at : at + BATCH] for at in range(0, len(seeds), BATCH))
        for batch in processes.map(partial(run_batch, bug), batches):
            for outcome in batch:
                simulated_s += outcome.simulated_s
                counts += outcome.counts
                if outcome.check:
                    failures.append(outcome.seed)
                    print(f"seed {outcome.seed}, {outcome.scenario}: {outcome.trace[-1][2]}", flush=True)
    print(", ".join(f"{name}: {number}" for name, number in sorted(counts.items())))
    took_s = time.monotonic() - began
    print(
        f"{len(seeds)} schedules, {simulated_s / 3600:.1f} simulated hours in {took_s:.0f} s, {len(failures)} failed"
    )
    if failures:
        print(
            f"Replay the first: python -m ha.tests.simulation --seed {failures[0]}"
            + (f" --plant {bug}" if bug else "")
        )
    return len(failures)


def main() -> int:
    """Return 1 if a schedule has failed."""
    parser = argparse.ArgumentParser("python -m ha.tests.simulation", description=__doc__)
    parser.add_argument("--seed", type=int, help="replay this schedule, and print its trace")
    parser.add_argument("--schedules", type=int, default=1000, help="how many to run (default: %(default)s)")
    parser.add_argument("--first", type=int, default=0, help="the first seed (default: %(default)s)")
    parser.add_argument(
        "--jobs", type=int, default=os.cpu_count(), help="processes (default: one for each core)"
    )
    parser.add_argument("--plant", choices=BUGS, help="plant a bug in the agent")
    options = parser.parse_args()
    if options.seed is None:
        return int(
            run_many(range(options.first, options.first + options.schedules), options.jobs, options.plant) > 0
        )
    with simulated_edge(BUGS.get(options.plant)):
        outcome = simulate(options.seed)
    print(outcome.report())
    return int(bool(outcome.check))


if __name__ == "__main__":
    sys.exit(main())
