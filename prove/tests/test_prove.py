"""What is left, what counts as failed, and how an interruption ends a command."""

import subprocess
import sys
from argparse import Namespace
from dataclasses import replace
from types import SimpleNamespace

import pytest

from chaos.bench.tests.made import SETUP, runs
from chaos.cli import _parser
from chaos.progress import SILENT
from chaos.report.tests.results import LOST, result
from e2e.support.results import add
from prove import runner, summary
from prove.__main__ import _conclude, work
from prove.evidence import Evidence, Recorded, Run, _judged
from prove.plan import Plan

WORDS = {"p": "passed", "f": "failed", "s": "skipped", "i": "invalid"}
TESTS = ["a.py::x", "a.py::y", "b.py::z"]


def row(test, outcome, code="new"):
    return {"test": test, "outcome": outcome, "code": code, "seconds": 595, "at": "2026"}


def commands(recorded, *names, again=False):
    items = [one.matching(names) for one in Plan(recorded, "new", TESTS, again).items()]
    found = [one.command(one.steps) for one in items if one.steps]
    assert all(_parser("chaos").parse_args(words[1:]) for words in found if words[0] == "chaos")
    return " ".join(word for words in found for word in words)


@pytest.mark.parametrize(
    ("letters", "needed", "expected"),
    [
        ("i", 1, ("left", 1, 0)),
        ("s", 1, ("skipped", 0, 1)),
        ("fs", 1, ("failed", 0, 1)),
        ("fp", 1, ("passed", 0, 0)),
        ("pfp", 5, ("failed", 2, 4)),
    ],
)
def test_state_and_missing_runs(letters, needed, expected):
    one = Evidence("x", [Run(WORDS[letter]) for letter in letters], needed)
    assert (one.state, one.missing(again=False), one.missing(again=True)) == expected


def test_each_part_resumes_after_the_runs_of_this_code():
    own = {"code": "new", "clients": 0.5}
    soak = [
        result(experiment="soak", seed=1001 + n, seconds=600, findings=(LOST,) * n, **own) for n in (0, 1)
    ]
    elsewhere = replace(SETUP, code="new", processor="other")
    recorded = Recorded(
        tests=[row("a.py::x", "failed"), row("a.py::y", "passed", "old"), row("b.py::z", "passed")],
        experiments=[result(**own), result(code="old"), *soak],
        bench=[
            one
            for who in ("kube-flask", "Patroni")
            for one in runs("pod-lost", who, [1] * 20, setup=elsewhere)
        ],
    )
    assert "support a.py::y --results" in commands(recorded, "tests")
    assert "--repeats=5" in commands(recorded, "pod-lost")
    assert commands(recorded, "soak").endswith("--first=3 --minutes=100")
    assert "--faults postmaster-killed node-drained node-killed node-cut --runs=10" in commands(
        recorded, "bench"
    )
    again = commands(recorded, again=True)
    assert "support a.py::x --results=results/e2e-full.json chaos soak" in again
    assert again.endswith("--first=2 --rounds=1")


def test_a_failure_stays_on_the_page_after_a_pass_a_rename_and_a_new_commit():
    rows = [row("gone.py::x", "failed"), row("gone.py::x", "passed"), row("a.py::y", "skipped")]
    page = summary.page(Recorded(tests=rows), "newer", TESTS)
    assert "`gone.py::x`: **passed after a failure.** Runs: 1 failed, 1 passed." in page
    assert "`a.py::y`: **skipped, which is not a pass.**" in page


@pytest.mark.parametrize(("code", "failures"), [("new", 1), ("old", 0)])
def test_a_failure_of_this_code_counts_once_even_outside_the_plan(code, failures):
    series = {}, {"clients": 0.5}, *({"experiment": "soak", "clients": 0.5, "seed": n} for n in (1001, 2001))
    [bench] = runs("pod-lost", "kube-flask", [1], setup=replace(SETUP, code=code))
    for recorded in (
        Recorded(tests=[row("short.py::x", "failed", code)]),
        Recorded(bench=[replace(bench, stage="size", findings=found) for found in (("lost",), ())]),
        *(
            Recorded(experiments=[result(code=code, findings=found, **one) for found in ((LOST,), ())])
            for one in ({}, {"experiment": "power-cut", "clients": 0.05})
        ),
        *(Recorded(experiments=[result(code=code, findings=(LOST,), **one)]) for one in series),
    ):
        plan = Plan(recorded, "new", TESTS)
        assert (_conclude(plan), len(summary.blemishes(plan))) == (failures, failures)


def test_a_failure_on_older_code_is_listed_until_the_test_has_run_again():
    rows = [row("a.py::x", "failed"), row("a.py::y", "failed"), row("a.py::y", "passed")]
    [line] = summary.older_failures(Plan(Recorded(tests=rows), "newer", TESTS))
    assert "a.py::x" in line


def test_a_test_that_hangs_has_failed(tmp_path, monkeypatch):
    def pass_one_and_hang(*_):
        add(tmp_path / runner.TESTS, row("a.py::x", "passed"))
        return 2

    monkeypatch.setattr(runner, "SPARE_S", -1e6)
    monkeypatch.setattr(runner, "run_to_end", pass_one_and_hang)
    settings = SimpleNamespace(cluster=SimpleNamespace(root=tmp_path, cache=tmp_path))
    runner.Runner(settings, "new", SILENT).run(Plan(Recorded(), "new", TESTS).items()[0])
    assert [Recorded.read(tmp_path).test("new", test).state for test in TESTS] == ["passed", "failed", "left"]
    assert runner.Runner(settings, "new", SILENT).run(Plan(Recorded(), "new", []).items()[-1]), "a benchmark"


@pytest.mark.parametrize(("minutes", "started", "exit_code"), [(5, [], 0), (15, ["a.py::x", "a.py::y"], 3)])
def test_only_what_fits_starts_and_an_item_without_a_result_is_not_repeated(minutes, started, exit_code):
    rows, seen = [row(test, "passed", "old") for test in TESTS], []

    def run(item):
        seen.extend(step.name for step in item.steps)
        rows.append(row("a.py::x", "passed", "new" if len(seen) == 1 else ""))

    def left():
        return [one.matching(["a.py"]) for one in Plan(Recorded(tests=rows), "new", TESTS).items()]

    stub = SimpleNamespace(prepare=lambda: None, run=run, require_new_cluster=lambda: None)
    assert (work(left, stub, Namespace(minutes=minutes, again=False), SILENT), seen) == (exit_code, started)


@pytest.mark.skipif(sys.platform != "linux", reason="needs setpriv")
@pytest.mark.parametrize("name", ["TERM", "KILL"])
def test_the_command_cleans_up_however_its_parent_is_stopped(name):
    child = f"trap 'echo healed; exit' INT; kill -{name} $PPID; for i in $(seq 600); do sleep 0.1; done"
    parent = f"""from cluster.signals import interrupted_by_signals; from prove.process import run_to_end
with interrupted_by_signals(): run_to_end(["sh", "-c", {child!r}], ".", 100)"""
    done = subprocess.run([sys.executable, "-c", parent], capture_output=True, text=True, check=False)
    assert done.stdout == "healed\n"


@pytest.mark.parametrize(
    ("found", "outcome"), [("write-gap", "invalid"), ("restored", "failed"), ("convergence", "failed")]
)
def test_a_busy_machine_does_not_excuse_wrong_data(found, outcome):
    assert _judged([found], ["busy"]).outcome == outcome


def test_a_new_test_is_guessed_to_take_as_long_as_the_others_of_its_module():
    first, second, *_ = Plan(Recorded([row("a.py::x", "passed")]), "new", TESTS).items()
    assert [step.seconds for step in (*first.steps, *second.steps)] == [600, 90]
