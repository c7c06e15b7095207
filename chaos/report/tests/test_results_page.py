from pathlib import Path

import pytest

from chaos.experiment import load, names
from chaos.report.results import Measured, Result, lines, summarise
from chaos.report.results_page import (
    COMMANDS,
    LINES,
    MIN_RUNS_FOR_MEDIAN,
    Promise,
    current,
    known,
    newest,
    page,
)
from chaos.report.tests.results import EXPERIMENTS, LOST, measured, result

POD = Promise(experiment="pod-lost")
ROOT = Path(__file__).parents[3]
AGAIN = "`kube-flask chaos report --publish` writes it"


def row(*results: Result) -> list[str]:
    text = page(measured(*results), [POD], EXPERIMENTS)
    table = text[text.index("| promise") : text.index("## Sessions")]
    return [cell.strip() for cell in table.splitlines()[2].strip("|").split("|")]


def test_row_shows_passed_runs_and_downtime() -> None:
    runs = (result(gap, number=n) for n, gap in enumerate([2.0, 3.0, 9.0]))
    assert row(*runs) == [
        "A pod may vanish.",
        "0.1.0, fast, 0%",
        "3 of 3",
        "3.0 / 9.0 s",
        "",
        "",
        "`kube-flask chaos run pod-lost --repeats 20`",
    ]


def test_row_highlights_failed_runs() -> None:
    assert row(result(), result(number=2, findings=(LOST,)))[2] == "**1 of 2** (lost)"


@pytest.mark.parametrize("other", [{"cluster": "dsn"}, {"profile": "bitnami"}, {"valid": False}])
def test_other_targets_the_baseline_profile_and_invalid_runs_are_not_listed(other: dict[str, object]) -> None:
    text = page(measured(result(**other)), [POD], EXPERIMENTS)
    assert "A pod may vanish." not in text
    assert "These experiments have no current figures: pod-lost." in text


def test_the_newest_series_is_published() -> None:
    old, new = result(8.0, number=1, release="0.1.0+abc"), result(2.0, number=2, release="0.2.0")
    assert newest(measured(new, old))["pod-lost"].series.release == "0.2.0"
    text = page(measured(new, old), [POD], EXPERIMENTS)
    assert "| A pod may vanish. | 0.2.0, fast, 0% |" in text
    assert "0.1.0" not in text


@pytest.mark.parametrize(
    ("runs", "is_shown"), [(MIN_RUNS_FOR_MEDIAN - 1, False), (MIN_RUNS_FOR_MEDIAN, True)]
)
def test_a_few_runs_of_an_old_release_are_not_shown(runs: int, is_shown: bool) -> None:
    old = [result(number=n, experiment="drain", release="0.1.0") for n in range(runs)]
    assert ("drain" in current(measured(result(release="0.2.0"), *old))) == is_shown


def test_an_old_release_that_is_measured_again_is_not_published() -> None:
    new, again = result(2.0, number=1, release="0.10.0"), result(8.0, number=2, release="0.9.0+abc")
    assert newest(measured(new, again))["pod-lost"].series.release == "0.10.0"


def test_results_of_tests_have_their_own_table() -> None:
    promise = Promise(promise="It is served.", tests=("a.py",), release="0.0.9", measured="6 of 6")
    assert "| It is served. | 0.0.9 | 6 of 6 | `pytest a.py` |" in page([], [promise], EXPERIMENTS)


def test_experiment_missing_from_promises_yaml_is_still_listed() -> None:
    assert "A pod may vanish." in page(measured(result()), [], EXPERIMENTS)


@pytest.mark.parametrize("promise", known(), ids=lambda promise: promise.experiment or promise.promise)
def test_every_promise_names_an_existing_experiment_or_test(promise: Promise) -> None:
    assert promise.experiment in {*names(), *COMMANDS, ""}
    assert promise.experiment or promise.tests or promise.command
    assert [test for test in promise.tests if not Path(ROOT / test.partition(" ")[0]).exists()] == []


@pytest.fixture(scope="module")
def committed() -> list[Measured]:
    return summarise(lines(ROOT / LINES), {name: load(name) for name in names()})


def test_committed_results_page_is_up_to_date(committed: list[Measured]) -> None:
    experiments = {name: load(name) for name in names()}
    assert (ROOT / "docs/reference/results.md").read_text() == page(committed, known(), experiments), AGAIN


def test_only_runs_on_kind_are_published(committed: list[Measured]) -> None:
    assert {each.series.cluster for each in committed} == {"kind"}
