"""Recording keeps every failure of a release, and does not pile up other results."""

from functools import reduce

import pytest

from e2e.support.results import kept, merged, save
from kube_flask.chaos.mutants.run import MutantResult, recorded, write
from prove.__main__ import drop_removed_tests
from prove.evidence import TESTS

OUTCOMES = {"p": "passed", "f": "failed", "s": "skipped"}
VERDICTS = {"p": "killed", "f": "survived", "s": "error"}
CASES = [
    ("p9 p9", "p9"),
    ("p9 f9 f9 p9", "f9 f9 p9"),
    ("p9 f9", "p9 f9"),
    ("f9 p9 p10", "p10"),
    ("f9 s10", "f9 s10"),
    ("p10 p9", "p10 p9"),
    ("f9 p9 p10?", "f9 p9 p10?"),
]
"""A word is a result: its outcome, its minor release, and `?` if the cluster had other settings."""


def origin(word):
    return {"version": f"0.{word[1:].rstrip('?')}.0"} | ({} if "?" in word else {"code": "abc"})


def row(word, test="a.py::x"):
    return {"test": test, "outcome": OUTCOMES[word[0]], "why": word, **origin(word)}


@pytest.mark.parametrize(("new", "left"), [*CASES, ("s9 s9", "s9"), ("f9? p9?", "p9?")])
def test_rows_of_a_test(new, left):
    *own, other = reduce(merged, map(row, new.split()), [row("p1", "b.py::y")])
    assert ([one["why"] for one in own], other["why"]) == (left.split(), "p1")


@pytest.mark.parametrize(("new", "left"), CASES)
def test_outcomes_of_a_mutant(tmp_path, new, left):
    for word in new.split():
        write(tmp_path, [MutantResult("async", "", "", VERDICTS[word[0]], word, **origin(word))], docs=True)
    assert [one.why for one in recorded(tmp_path)] == left.split()


def test_a_removed_test_is_dropped_once_a_later_release_has_results(tmp_path):
    rows = [row("f9", "gone.py::x"), row("p9"), row("f10", "renamed.py::x")]
    save(tmp_path / TESTS, rows)
    drop_removed_tests(tmp_path, ["a.py::x"])
    assert kept(tmp_path / TESTS) == rows[1:]
