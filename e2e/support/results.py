"""Stores test results as JSON: one row per test, with its measurements, start time and platform version."""

from __future__ import annotations

import json
from collections.abc import Iterable
from datetime import UTC, datetime
from pathlib import Path

import pytest

__all__ = ["ResultsError", "Row", "kept", "merged", "rows", "write"]

Row = dict[str, object]


class ResultsError(ValueError):
    """A results file is unreadable. The message names the file."""


def rows(reports: Iterable[pytest.TestReport], version: str) -> list[Row]:
    """Convert reports to rows: one for each test call, and one for each failed setup or teardown."""
    return [
        {
            "test": report.nodeid,
            "outcome": report.outcome,
            "at": f"{datetime.fromtimestamp(report.start, UTC):%Y-%m-%d %H:%M}",
            "version": version,
            "seconds": round(report.duration, 1),
            **dict(report.user_properties),
        }
        for report in reports
        if report.when == "call" or report.failed
    ]


def merged(old: Iterable[Row], new: Iterable[Row]) -> list[Row]:
    """Return the latest row of each test, sorted by name, so that the long suite can be run in parts."""
    last = {str(row["test"]): row for row in (*old, *new)}
    return [last[test] for test in sorted(last)]


def kept(path: Path) -> list[Row]:
    """Read the rows of a results file, or none if the file does not exist. Raises ResultsError."""
    if not path.exists():
        return []
    try:
        found = json.loads(path.read_text())
    except ValueError as error:
        raise ResultsError(f"{path} is not JSON ({error}); remove it, or get it back from git.") from None
    if not isinstance(found, list) or not all(isinstance(row, dict) and "test" in row for row in found):
        raise ResultsError(f"{path} is not a list of results with a test's name each; get it back from git.")
    return found


def write(path: Path, results: list[Row]) -> None:
    """Write the rows as indented JSON, which keeps diffs readable."""
    path.parent.mkdir(exist_ok=True)
    path.write_text(json.dumps(results, indent=2) + "\n")
