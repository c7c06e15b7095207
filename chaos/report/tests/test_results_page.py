from pathlib import Path

import pytest

from chaos.report.tests.results import EXPERIMENTS, LOST, measured, result
from kube_flask.chaos.experiment import names
from kube_flask.chaos.origin import Origin
from kube_flask.chaos.report.results import Result
from kube_flask.chaos.report.results_page import COMMANDS, Promise, known, newest, page

POD = Promise(experiment="pod-lost")
ROOT = Path(__file__).parents[3]


def row(*results: Result) -> list[str]:
    text = page(results, [POD], EXPERIMENTS)
    table = text[text.index("| promise") : text.index("## Sessions")]
    return [cell.strip() for cell in table.splitlines()[2].strip("|").split("|")]


def test_row_shows_passed_runs_and_downtime() -> None:
    runs = (result(gap, number=n) for n, gap in enumerate([2.0, 3.0, 9.0]))
    assert row(*runs) == [
        "A pod may vanish.",
        "release 0.1.0",
        "fast, 0%",
        "3 of 3",
        "3.0 / 9.0 s",
        "",
        "",
        "`kube-flask chaos run pod-lost --repeats 20`",
    ]
    timed = (result(number=n, figures={"pace": pace}) for n, pace in enumerate([0.09, 0.03, 0.04]))
    assert row(*timed)[2] == "fast, 0%, 40 ms"


def test_row_highlights_failed_runs() -> None:
    assert row(result(), result(number=2, findings=(LOST,)))[3] == "**1 of 2** (lost)"
    invalid = result(number=2, valid=False, findings=(LOST,))
    assert row(result(), invalid)[3] == "1 of 1; 1 invalid or unfinished (**lost**)"


def test_a_later_run_with_fewer_clients_does_not_replace_a_series() -> None:
    runs = (result(number=n, code="abc", clients=share) for n, share in enumerate((0.5, 0.5, 0.05)))
    assert row(*runs)[3] == "2 of 2"


@pytest.mark.parametrize("other", [{"cluster": "dsn"}, {"profile": "bitnami"}, {"valid": False}])
def test_other_targets_the_baseline_profile_and_invalid_runs_are_not_listed(other: dict[str, object]) -> None:
    text = page([result(**other)], [POD], EXPERIMENTS)
    assert "A pod may vanish." not in text
    assert "These experiments have no figures yet: pod-lost." in text


def test_an_old_release_that_is_measured_again_is_not_published() -> None:
    new, again = result(2.0, number=1, release="0.10.0"), result(8.0, number=2, release="0.9.0+abc")
    assert newest(measured(new, again))["pod-lost"].series.release == "0.10.0"


def test_a_series_continues_after_a_fix_but_not_with_other_settings() -> None:
    before = result(code="abc", findings=(LOST,), origin=Origin("a" * 40, False, "CPU"))
    after = result(number=2, code="other", origin=Origin("b" * 40, True, "CPU"))
    _, origin, _, passed, *_ = row(before, after, result(number=3))
    assert origin == "release 0.1.0, commits `aaaaaaaa`, `bbbbbbbb` with uncommitted changes (CPU)"
    assert passed == "**1 of 2** (lost)"


@pytest.mark.parametrize("promise", known(), ids=lambda promise: promise.experiment or promise.promise)
def test_every_promise_names_an_existing_experiment_or_test(promise: Promise) -> None:
    assert promise.experiment in {*names(), *COMMANDS, ""}
    assert promise.experiment or promise.tests or promise.command
    assert [test for test in promise.tests if not Path(ROOT / test.partition(" ")[0]).exists()] == []
