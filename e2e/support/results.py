"""Stores test results as JSON: one row per run of a test, with its measurements, start time and origin."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest

from e2e.support.documented import ROOT
from kube_flask.chaos.files import write_atomically
from kube_flask.chaos.origin import Origin, is_modified
from kube_flask.chaos.report.results import number
from kube_flask.synth.settings import RELEASE

__all__ = ["Recorder", "ResultsError", "Row", "add", "kept", "merged", "origin_keys", "release_of", "save"]

Row = dict[str, Any]
WHY_LENGTH = 300


class ResultsError(ValueError):
    """A results file is unreadable. The message names the file."""


class Recorder:
    """A pytest plugin that saves each test's row as soon as the test has ended."""

    def __init__(self, path: Path, version: Callable[[], str], code: str = "") -> None:
        self._path, self._version, self._code = path, version, code
        self._origin = Origin.of_checkout(ROOT)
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
        # Many tests build or mount the checkout's sources, so an edit during the run is part of what they test.
        if self._origin.commit and not self._origin.modified:
            self._origin = replace(self._origin, modified=is_modified(ROOT, self._origin.commit))
        add(self._path, row(self._reports, self._version(), origin_keys(self._origin, self._code)))
        self._reports = []


def add(path: Path, new: Row) -> None:
    """Add a row to a results file. Raises ResultsError."""
    save(path, merged(kept(path), new))


def save(path: Path, rows: Sequence[Row]) -> None:
    """Replace the rows of a results file."""
    write_atomically(path, json.dumps(rows, indent=2) + "\n")


def origin_keys(origin: Origin, code: str) -> Row:
    """Return the keys that say what a row was measured on. `code` is "" unless the cluster ran the checkout."""
    return {"release": RELEASE, **origin.to_json(), **({"code": code} if code else {})}


def release_of(one: Row) -> str:
    """Return a row's release. Old rows have only `version`, which some tests overwrite with another version."""
    return str(one.get("release") or one.get("version", ""))


def row(reports: Sequence[pytest.TestReport], version: str, origin: Mapping[str, Any]) -> Row:
    """Combine the reports of one test. It has passed only if its setup, call and teardown all have."""
    worst = min(reports, key=lambda report: ("failed", "skipped", "passed").index(report.outcome))
    why = _why(worst)[:WHY_LENGTH]
    return {
        "test": worst.nodeid,
        "outcome": worst.outcome,
        "at": f"{datetime.fromtimestamp(reports[0].start, UTC):%Y-%m-%d %H:%M}",
        "version": version,
        "seconds": round(sum(report.duration for report in reports if report.when == "call"), 1),
        **dict(reports[-1].user_properties),
        "seconds_with_fixtures": round(sum(report.duration for report in reports), 1),
        **origin,
        **({"why": why} if why else {}),
    }


def _why(report: pytest.TestReport) -> str:
    """Return the reason for a skip, or the first line of a failure without the checkout's path."""
    if isinstance(report.longrepr, tuple):
        return report.longrepr[2].removeprefix("Skipped: ")
    crash = getattr(report.longrepr, "reprcrash", None)
    return str(crash.message).partition("\n")[0].replace(f"{ROOT}/", "") if crash else ""


def merged(old: Iterable[Row], new: Row) -> list[Row]:
    """Add a row in place of those that it makes unnecessary, and sort by test."""
    return sorted([*(one for one in old if not _replaces(new, one)), new], key=lambda one: one["test"])


def _replaces(new: Row, old: Row) -> bool:
    """Return whether a row makes an earlier one unnecessary. A failure stays until the test runs in a later release."""
    if old["test"] != new["test"]:
        return False
    if "code" not in old or "code" not in new:
        return "code" not in old
    if release_of(old) == release_of(new):
        return bool(old["outcome"] == new["outcome"] != "failed")
    return new["outcome"] != "skipped" and number(release_of(old)) < number(release_of(new))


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
