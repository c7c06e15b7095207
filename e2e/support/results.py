"""Stores test results as JSON: one row per run of a test, with its measurements, start time and code hash."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable, Sequence
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest

from chaos.files import write_atomically
from e2e.support.documented import ROOT

__all__ = ["Recorder", "ResultsError", "Row", "add", "kept", "merged"]

Row = dict[str, Any]
WHY_LENGTH = 300


class ResultsError(ValueError):
    """A results file is unreadable. The message names the file."""


class Recorder:
    """A pytest plugin that saves each test's row as soon as the test has ended."""

    def __init__(self, path: Path, version: Callable[[], str], code: Callable[[], str] = str) -> None:
        self._path, self._version, self._code = path, version, code
        self._reports: list[pytest.TestReport] = []

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        """Collect the reports of a test's setup, call and teardown, and save them after the last."""
        self._reports.append(report)
        if report.when == "teardown":
            self._save()

    def pytest_sessionfinish(self) -> None:
        """Save a test that was interrupted in its teardown if it had failed. Other interrupted tests get no row."""
        if any(report.failed for report in self._reports):
            self._save()

    def _save(self) -> None:
        add(self._path, row(self._reports, self._version(), self._code()))
        self._reports = []


def add(path: Path, new: Row) -> None:
    """Add a row to a results file. Raises ResultsError."""
    write_atomically(path, json.dumps(merged(kept(path), new), indent=2) + "\n")


def row(reports: Sequence[pytest.TestReport], version: str, code: str) -> Row:
    """Combine the reports of one test. It has passed only if its setup, call and teardown all have."""
    worst = min(reports, key=lambda report: ("failed", "skipped", "passed").index(report.outcome))
    optional = {"code": code, "why": _why(worst)[:WHY_LENGTH]}
    return {
        "test": worst.nodeid,
        "outcome": worst.outcome,
        "at": f"{datetime.fromtimestamp(reports[0].start, UTC):%Y-%m-%d %H:%M}",
        "version": version,
        "seconds": round(sum(report.duration for report in reports if report.when == "call"), 1),
        **dict(reports[-1].user_properties),
        "seconds_with_fixtures": round(sum(report.duration for report in reports), 1),
        **{name: value for name, value in optional.items() if value},
    }


def _why(report: pytest.TestReport) -> str:
    """Return the reason for a skip, or the first line of a failure without the checkout's path."""
    if isinstance(report.longrepr, tuple):
        return report.longrepr[2].removeprefix("Skipped: ")
    crash = getattr(report.longrepr, "reprcrash", None)
    return str(crash.message).partition("\n")[0].replace(f"{ROOT}/", "") if crash else ""


def merged(old: Iterable[Row], new: Row) -> list[Row]:
    """Add a row, and sort by test. It replaces only an earlier row without a code hash, so no failure is hidden."""
    others = [one for one in old if one["test"] != new["test"] or "code" in one]
    return sorted([*others, new], key=lambda one: one["test"])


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
