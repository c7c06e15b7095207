"""Formats the state of `make prove`, for the console and for results/README.md."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from pathlib import Path

from e2e.support.results import release_of
from kube_flask.chaos.bench.tables import table
from kube_flask.chaos.code_hash import REGENERATE
from kube_flask.chaos.origin import measured_on
from prove.evidence import Evidence, Recorded
from prove.plan import PARTS, Item, Plan

PAGE = Path("results", "README.md")
STATES = ("passed", "failed", "skipped", "left")


def minutes(items: Sequence[Item]) -> str:
    """Format the estimated time of the items' steps."""
    return f"{sum(item.seconds for item in items) / 60:.0f} min"


def counts(items: Sequence[Item]) -> str:
    """Return the table of how many tests, mutants, series and soak rounds are in each state."""
    rows = []
    for part in (*PARTS, "all"):
        own = [item for item in items if part in (item.part, "all")]
        states = Counter[str](one.state for item in own for one in item.evidence if one.needed)
        guessed = sum(step.seconds for item in own for step in item.steps if step.is_guess)
        time = minutes(own) + (f", {guessed / 60:.0f} of them guessed" if guessed else "")
        rows.append((part, *(str(states[state]) for state in STATES), time))
    return table(("part", *STATES, "time left"), rows)


def blemishes(plan: Plan) -> list[str]:
    """Return a line for everything that has a failed, skipped or invalid run, even if it has passed since."""
    return [
        f"- {part}, `{one.name}`: {_history(one)}"
        for part, one in plan.all_evidence()
        if any(run.outcome != "passed" for run in one.runs)
    ]


def older_failures(plan: Plan) -> list[str]:
    """Return a line for each test whose last result is a failure in another release."""
    ran = sorted(
        (row for row in plan.recorded.tests if row["outcome"] != "skipped"), key=lambda row: row["at"]
    )
    return [
        f"- tests, `{test}`: **failed on release {release_of(row)}, and has not run since.**"
        for test, row in {row["test"]: row for row in ran}.items()
        if test in plan.tests and row["outcome"] == "failed" and release_of(row) != plan.release
    ]


def _history(evidence: Evidence) -> str:
    runs = Counter(" on ".join(filter(None, (run.outcome, run.origin.label))) for run in evidence.runs)
    reasons = dict.fromkeys(" ".join(run.why.replace("`", "'").split()) for run in evidence.runs if run.why)
    words = {"failed": "**failed.** ", "skipped": "**skipped, which is not a pass.** "}
    is_mended = evidence.state == "passed" and "failed" in evidence.counted
    verdict = "**passed after a failure.** " if is_mended else words.get(evidence.state, "")
    history = ", ".join(f"{number} {outcome}" for outcome, number in runs.items())
    return f"{verdict}Runs: {history}.{''.join(f' `{reason}`' for reason in reasons)}"


def origins(plan: Plan) -> str:
    """Return the table of how many runs each commit and processor contributed to each part."""
    runs = Counter((run.origin, part) for part, one in plan.all_evidence() for run in one.runs)
    rows = [
        (measured_on(plan.release, [origin]), *(str(runs[origin, part]) for part in PARTS))
        for origin in dict.fromkeys(origin for origin, _ in runs)
    ]
    return table(("runs measured on", *PARTS), rows)


def report(plan: Plan, states: str) -> str:
    """Return a table of states, the table of commits, and the list of all runs that did not pass."""
    return "\n\n".join(
        filter(None, (states, origins(plan), "\n".join(blemishes(plan) + older_failures(plan))))
    )


def page(recorded: Recorded, tests: Sequence[str]) -> str:
    """Return results/README.md: the results of the newest measured release."""
    plan = Plan(recorded, recorded.newest_release(), tests)
    found = Counter[tuple[str, str]](
        (part, one.state) for part, one in plan.all_evidence() if one.needed and one.runs
    )
    states = table(
        ("part", *STATES[:3], "incomplete"),
        [(part, *(str(found[part, s]) for s in STATES)) for part in PARTS],
    )
    return f"""# Results of `make prove`

[`make prove`](../prove/README.md) records its runs in this folder, and `{REGENERATE}` generates this page.
The figures are in [Results](../docs/reference/results.md) and the [benchmark](../docs/how-to/benchmark.md).
[What this folder keeps](../prove/README.md#what-results-keeps) says where older results are.

## Release {plan.release or "none"}

The first table counts the tests, [mutants](mutants.md), series of runs and soak rounds that have run.
`make prove ARGS=--list` shows what has not.
Every failed, skipped or invalid run is listed below the tables; a mutant's invalid runs are in its outcome.

{report(plan, states)}
"""
