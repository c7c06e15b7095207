import json
import math
from pathlib import Path

import pytest

from chaos.report.tests.results import LOST, measured, result
from chaos.report.tests.simulator import failover
from kube_flask.chaos.checkers.judge import judge
from kube_flask.chaos.experiment import Objective, Quantiles
from kube_flask.chaos.history import History
from kube_flask.chaos.report.results import (
    Distribution,
    ReportError,
    add,
    histories,
    lines,
    met,
    result_of,
    seconds,
    verdict_path,
)


@pytest.fixture(scope="module")
def history(tmp_path_factory: pytest.TempPathFactory) -> Path:
    path = tmp_path_factory.mktemp("pod-lost") / "one.jsonl"
    with History(path) as written:
        for event in failover(1, lost=2):
            written.append(event)
    return path


def test_stored_verdict_is_used_unless_again_is_given(history: Path) -> None:
    verdict = judge(failover(1)).to_json() | {"figures": {"write_gap.pgpool": None}, "findings": []}
    beside = verdict_path(history)
    beside.write_text(json.dumps(verdict))
    assert result_of(history).figures == {"write_gap.pgpool": math.inf}
    assert result_of(history, again=True).failed
    beside.unlink()


def test_an_interrupted_run_in_a_folder_does_not_count(history: Path) -> None:
    with pytest.raises(ReportError, match="holds no finished run; `kube-flask chaos run"):
        histories([history.parent])
    assert histories([history]) == [history]


def test_missing_path_is_reported() -> None:
    with pytest.raises(ReportError, match="There is no history nowhere"):
        histories([Path("nowhere")])


@pytest.mark.parametrize("text", ["hello\n", '{"kind": "nonsense"}\n', "[]\n"])
def test_malformed_history_is_reported(text: str, tmp_path: Path) -> None:
    file = tmp_path / "x.jsonl"
    file.write_text(text)
    with pytest.raises(ReportError, match=r"This is not a history: .*x\.jsonl, line 1: .* records one"):
        result_of(file)


def test_malformed_verdict_is_reported(history: Path) -> None:
    beside = verdict_path(history)
    beside.write_text("{}")
    with pytest.raises(ReportError, match=r"is not a verdict \(KeyError: 'run'\); `kube-flask chaos judge"):
        result_of(history)
    beside.unlink()


def test_results_round_trip_through_a_results_file(tmp_path: Path) -> None:
    runs = [
        result(3.0, 1, command="pg_ctl restart", clients=0.5, code="abc"),
        result(math.inf, 2, findings=(LOST,)),
        result(3.0, 3, valid=False, invalid_because=("The generator was late.",)),
    ]
    add(runs, tmp_path / "results/results.jsonl")
    found = lines(tmp_path / "results/results.jsonl")
    assert [(r.series, r.run, r.began, r.valid, r.failed, r.invalid_because) for r in found] == [
        (r.series, r.run, r.began, r.valid, r.failed, r.invalid_because) for r in runs
    ]
    assert found[1].figures["write_gap.pgpool"] == math.inf
    assert "latency_p99.pgpool" not in found[0].figures


def test_malformed_results_file_is_reported(tmp_path: Path) -> None:
    file = tmp_path / "results.jsonl"
    file.write_text('{"run": "x"}\n')
    with pytest.raises(ReportError, match=r"results\.jsonl, line 1 is not a result .*git"):
        lines(file)


@pytest.mark.parametrize(
    ("values", "reached"),
    [
        ([1.0] * 20, "aim"),
        ([3.0] * 20, "must"),
        ([1.0] * 18 + [4.5] * 2, "must"),  # the median meets the aim, but the p95 does not
        ([1.0] * 18 + [9.0] * 2, "missed"),
        ([1.0] * 19 + [9.0], "aim"),  # one of 20 is beyond p95
        ([math.inf] * 20, "missed"),
    ],
)
def test_a_target_is_met_at_both_quantiles(values: list[float], reached: str) -> None:
    target = Objective(must=Quantiles(p50=4, p95=6), aim=Quantiles(p50=2, p95=3))
    assert met(target, Distribution.of(values)) == reached


@pytest.mark.parametrize(("value", "expected"), [(3.26, "3.3 s"), (0.453, "0.45 s"), (math.inf, "never")])
def test_seconds_are_formatted_with_two_digits(value: float, expected: str) -> None:
    assert seconds(value) == expected


def test_statistics_include_only_valid_runs() -> None:
    runs = [result(gap, number=n) for n, gap in enumerate([3.0, 2.0, 9.0])]
    late = result(99.0, number=9, findings=(LOST,), valid=False, invalid_because=("the generator was late",))
    [found] = measured(*runs, late)
    assert (found.n, found.failed, found.broken, found.invalid) == (3, 0, {}, {"the generator was late": 1})
    assert str(found.figures["write_gap.pgpool"]) == "3.0 / 9.0 / 9.0 s"


def test_failed_run_is_included_in_the_statistics_and_listed() -> None:
    [found] = measured(result(number=1), result(math.inf, number=2, findings=(LOST,)))
    assert (found.n, found.failed, found.passed) == (2, 1, 1)
    assert [(run.run, what) for run, what in found.broken["lost"]] == [("chaos-2", LOST)]
    assert found.figures["write_gap.pgpool"].max == math.inf


@pytest.mark.parametrize(
    "other",
    [{"release": "0.2.0"}, {"profile": "safe"}, {"clients": 0.5}, {"cluster": "dsn"}, {"command": "reboot"}],
)
def test_different_conditions_make_a_separate_series(other: dict[str, object]) -> None:
    found = measured(result(8.0), result(8.0, 2), result(2.0, 3, **other))
    assert sorted(each.n for each in found) == [1, 2]


def test_series_reports_the_worst_machine_conditions_of_its_runs() -> None:
    late = {**result().figures, "lateness_p99": 0.03, "pace": 0.2}
    [found] = measured(result(), result(number=2, figures=late))
    assert (found.worst("lateness_p99"), found.worst("steal_max"), found.worst("pace")) == (0.03, 0.01, 0.2)


def test_a_time_that_is_no_step_of_a_failover_follows_the_steps() -> None:
    [found] = measured(result(figures={"until.removed": 1, "until.led": 3, "until.won": 2}))
    assert list(found.figures) == ["until.won", "until.led", "until.removed"]
