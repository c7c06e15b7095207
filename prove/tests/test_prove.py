"""What is left, what counts as failed, and how an interruption ends a command."""

import subprocess
import sys
from argparse import Namespace
from dataclasses import replace
from types import SimpleNamespace

import pytest

from chaos.bench.tests.made import SETUP, runs
from chaos.report.tests.results import LOST, result
from e2e.support.results import add
from kube_flask.chaos.cli import _parser
from kube_flask.chaos.mutants.run import MutantResult
from kube_flask.chaos.origin import Origin
from kube_flask.chaos.progress import SILENT
from prove import runner, summary
from prove.__main__ import _conclude, work
from prove.evidence import Evidence, Recorded, Run, _judged
from prove.plan import Plan

WORDS = {"p": "passed", "f": "failed", "s": "skipped", "i": "invalid"}
TESTS = ["a.py::x", "a.py::y", "b.py::z"]


NEW, OLD = "0.1.0", "0.0.9"
FIXED = "f" * 40
"""A commit after which the sources have changed."""


def row(test, outcome, release=NEW, **more):
    row = {"test": test, "outcome": outcome, "release": release, "code": "new", "commit": "c" * 40}
    return row | {"seconds": 595, "at": "2026"} | more


def plan_of(recorded, again=False):
    return Plan(recorded, NEW, TESTS, again, "new", FIXED.__eq__)


def commands(recorded, *names, again=False):
    items = [one.matching(names) for one in plan_of(recorded, again).items()]
    found = [one.command(one.steps) for one in items if one.steps]
    parser = _parser("chaos")
    assert all(parser.parse_args(words[1:]) for words in found if words[0] == "chaos")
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


def test_each_part_resumes_after_the_runs_of_this_release():
    own = {"code": "new", "clients": 0.5}
    soak = [
        result(experiment="soak", seed=1001 + n, seconds=600, findings=(LOST,) * n, **own) for n in (0, 1)
    ]
    elsewhere = replace(SETUP, release=NEW, code="new", processor="other")
    recorded = Recorded(
        tests=[row("a.py::x", "failed"), row("a.py::y", "passed", OLD), row("b.py::z", "passed")],
        experiments=[result(**own), result(code="old", clients=0.5, release=OLD), *soak],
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


def test_a_fix_voids_no_result():
    before = {"code": "before", "clients": 0.5, "origin": Origin(FIXED)}
    setup = replace(SETUP, release=NEW, code="before", commit=FIXED)
    recorded = Recorded(
        tests=[row(test, "passed", code="before", commit=FIXED) for test in TESTS],
        mutants=[MutantResult("async", "", "", "killed", "", version=NEW, code="before", commit=FIXED)],
        experiments=[
            result(**before),
            result(**before),
            result(experiment="soak", seed=1001, seconds=600, **before),
        ],
        bench=[
            one for who in ("kube-flask", "Patroni") for one in runs("pod-lost", who, [1] * 10, setup=setup)
        ],
    )
    assert commands(recorded, "tests", "async") == ""
    # These commands count only the runs of the checkout's code.
    assert "run pod-lost --share=0.5 --publish --repeats=3" in commands(recorded, "pod-lost")
    assert "pod-lost" not in commands(recorded, "bench")
    assert commands(recorded, "soak").endswith("--first=2 --minutes=110")
    assert "| release 0.1.0, commit `ffffffff` | 3 | 1 | 2 | 1 | 0 |" in summary.page(recorded, TESTS)


@pytest.mark.parametrize(("commit", "is_repeated"), [(FIXED, True), ("c" * 40, False), ("", False)])
def test_a_failure_is_repeated_only_after_a_commit(commit, is_repeated):
    failed = {"code": "new", "clients": 0.5, "findings": (LOST,), "origin": Origin(commit)}
    recorded = Recorded(
        tests=[row("b.py::z", "failed", commit=commit)],
        experiments=[*[result(**failed)] * 5, result(experiment="soak", seed=1001, **failed)],
    )
    found = [
        wanted in commands(recorded) for wanted in ("b.py::z", "run pod-lost --", "--first=1 --rounds=1")
    ]
    assert found == [is_repeated] * 3
    assert plan_of(recorded).is_red()


def test_a_failure_that_survives_the_commit_is_not_repeated_for_ever():
    rows = [row("b.py::z", "failed", commit=FIXED), row("b.py::z", "failed")]
    assert commands(Recorded(tests=rows), "b.py") == ""


def test_a_result_with_other_settings_does_not_count():
    assert "b.py::z" in commands(Recorded(tests=[row("b.py::z", "passed", code="")]))


def test_a_failure_stays_on_the_page_after_a_pass_and_a_rename():
    rows = [row("gone.py::x", "failed"), row("gone.py::x", "passed"), row("a.py::y", "skipped")]
    page = summary.page(Recorded(tests=rows), TESTS)
    assert (
        "`gone.py::x`: **passed after a failure.** Runs: 1 failed on `cccccccc`, 1 passed on `cccccccc`."
        in page
    )
    assert "`a.py::y`: **skipped, which is not a pass.**" in page


@pytest.mark.parametrize(("release", "failures"), [(NEW, 1), (OLD, 0)])
def test_a_failure_of_this_release_counts_once_even_outside_the_plan(release, failures):
    series = {}, {"clients": 0.5}, *({"experiment": "soak", "clients": 0.5, "seed": n} for n in (1001, 2001))
    own = {"code": "new", "release": release}
    [bench] = runs("pod-lost", "kube-flask", [1], setup=replace(SETUP, **own))
    for recorded in (
        Recorded(tests=[row("short.py::x", "failed", release)]),
        Recorded(bench=[replace(bench, stage="size", findings=found) for found in (("lost",), ())]),
        *(
            Recorded(experiments=[result(findings=found, **one, **own) for found in ((LOST,), ())])
            for one in ({}, {"experiment": "power-cut", "clients": 0.05})
        ),
        *(Recorded(experiments=[result(findings=(LOST,), **one, **own)]) for one in series),
    ):
        plan = plan_of(recorded)
        assert (_conclude(plan), len(summary.blemishes(plan))) == (failures, failures)


def test_a_removed_test_stays_listed_but_no_longer_sets_the_exit_code():
    plan = plan_of(Recorded(tests=[row("gone.py::x", "failed", commit=FIXED)]))
    assert (_conclude(plan), len(summary.blemishes(plan))) == (0, 1)


def test_a_failure_of_an_earlier_release_is_listed_until_the_test_has_run_again():
    rows = [row("a.py::x", "failed"), row("a.py::y", "failed"), row("a.py::y", "passed")]
    [line] = summary.older_failures(Plan(Recorded(tests=rows), "newer", TESTS))
    assert "a.py::x" in line


def test_a_test_that_hangs_has_failed(tmp_path, monkeypatch):
    def pass_one_and_hang(*_):
        add(tmp_path / runner.TESTS, row("a.py::x", "passed"))
        return 2

    monkeypatch.setattr(runner, "code_hash", lambda root: "new")
    monkeypatch.setattr(runner, "SPARE_S", -1e6)
    monkeypatch.setattr(runner, "run_to_end", pass_one_and_hang)
    settings = SimpleNamespace(cluster=SimpleNamespace(root=tmp_path, cache=tmp_path))
    runner.Runner(settings, SILENT).run(Plan(Recorded(), NEW, TESTS).items()[0])
    assert [Recorded.read(tmp_path).test(test).state for test in TESTS] == ["passed", "failed", "left"]
    assert runner.Runner(settings, SILENT).run(Plan(Recorded(), NEW, []).items()[-1]), "a benchmark"


@pytest.mark.parametrize(("minutes", "started", "exit_code"), [(5, [], 0), (15, ["a.py::x", "a.py::y"], 3)])
def test_only_what_fits_starts_and_an_item_without_a_result_is_not_repeated(minutes, started, exit_code):
    rows, seen = [row(test, "passed", OLD) for test in TESTS], []

    def run(item):
        seen.extend(step.name for step in item.steps)
        rows.append(row("a.py::x", "passed", code="new" if len(seen) == 1 else ""))

    def left():
        return [one.matching(["a.py"]) for one in Plan(Recorded(tests=rows), NEW, TESTS).items()]

    stub = SimpleNamespace(prepare=lambda: None, run=run, require_new_cluster=lambda: None)
    assert (work(left, stub, Namespace(minutes=minutes, again=False), SILENT), seen) == (exit_code, started)


@pytest.mark.skipif(sys.platform != "linux", reason="needs setpriv")
@pytest.mark.parametrize("name", ["TERM", "KILL"])
def test_the_command_cleans_up_however_its_parent_is_stopped(name):
    child = f"trap 'echo healed; exit' INT; kill -{name} $PPID; for i in $(seq 600); do sleep 0.1; done"
    parent = f"""from kube_flask.base.signals import interrupted_by_signals
from prove.process import run_to_end
with interrupted_by_signals(): run_to_end(["sh", "-c", {child!r}], ".", 100)"""
    done = subprocess.run([sys.executable, "-c", parent], capture_output=True, text=True, check=False)
    assert done.stdout == "healed\n"


@pytest.mark.parametrize(
    ("found", "outcome"), [("write-gap", "invalid"), ("restored", "failed"), ("convergence", "failed")]
)
def test_a_busy_machine_does_not_excuse_wrong_data(found, outcome):
    assert _judged([found], ["busy"], Origin()).outcome == outcome


def test_a_new_test_is_guessed_to_take_as_long_as_the_others_of_its_module():
    first, second, *_ = Plan(Recorded([row("a.py::x", "passed")]), NEW, TESTS).items()
    assert [step.seconds for step in (*first.steps, *second.steps)] == [600, 90]
