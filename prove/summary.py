"""Formats the state of `make prove`, for the console and for results/README.md."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from pathlib import Path

from chaos.bench.tables import table
from chaos.code_hash import REGENERATE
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
    """Return a line for each test whose last result is a failure on other code."""
    ran = sorted(
        (row for row in plan.recorded.tests if row["outcome"] != "skipped"), key=lambda row: row["at"]
    )
    return [
        f"- tests, `{test}`: **failed on other code, and has not run since.**"
        for test, row in {row["test"]: row for row in ran}.items()
        if test in plan.tests and row["outcome"] == "failed" and row.get("code") != plan.code
    ]


def _history(evidence: Evidence) -> str:
    runs = Counter(run.outcome for run in evidence.runs)
    reasons = dict.fromkeys(" ".join(run.why.replace("`", "'").split()) for run in evidence.runs if run.why)
    words = {"failed": "**failed.** ", "skipped": "**skipped, which is not a pass.** "}
    is_mended = evidence.state == "passed" and "failed" in runs
    verdict = "**passed after a failure.** " if is_mended else words.get(evidence.state, "")
    history = ", ".join(f"{number} {outcome}" for outcome, number in runs.items())
    return f"{verdict}Runs: {history}.{''.join(f' `{reason}`' for reason in reasons)}"


def report(plan: Plan) -> str:
    """Return the table of states, and the list of all runs that did not pass."""
    return "\n\n".join(
        filter(None, (counts(plan.items()), "\n".join(blemishes(plan) + older_failures(plan))))
    )


def page(recorded: Recorded, code: str, tests: Sequence[str]) -> str:
    """Return results/README.md: the state of the code hash `code`, and of the last measured one if that differs."""
    newest = recorded.newest_code()
    older = f"\n## Last measured code: `{newest}`\n\n{report(Plan(recorded, newest, tests))}\n"
    return f"""# Results of `make prove`

[`make prove`](../prove/README.md) records every run in this folder, and `{REGENERATE}` generates this page.
The figures are in [Results](../docs/reference/results.md) and the [benchmark](../docs/how-to/benchmark.md).
The table counts only the planned tests, [mutants](mutants.md), series of runs and soak rounds.
Every failed, skipped or invalid run of that code is listed below it; a mutant's invalid runs are in its outcome.

## Current code when this page was generated: `{code}`

{report(Plan(recorded, code, tests))}
{"" if newest in ("", code) else older}"""
