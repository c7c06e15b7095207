from collections.abc import Callable
from dataclasses import replace
from datetime import UTC, datetime
from itertools import count
from pathlib import Path
from random import Random
from typing import cast

import pytest

from chaos.checkers.tests.system import good
from kube_flask.chaos.campaign import Campaign, Round, new_history, rounds, table
from kube_flask.chaos.checkers import judge
from kube_flask.chaos.checkers.verdict import Finding, Verdict
from kube_flask.chaos.events import Run
from kube_flask.chaos.experiment import Experiment, FaultStep
from kube_flask.chaos.history import History, stream
from kube_flask.chaos.origin import Origin
from kube_flask.chaos.progress import Progress, RunError
from kube_flask.chaos.report.results import Series, lines, result_of, series_of
from kube_flask.chaos.run import described
from kube_flask.chaos.targets.dsn import DsnTarget

RUN = Run("r", "quiet", "dsn", ("one",), 0, "v", "2026-11-24", 0.0)
GOOD = Verdict(RUN, True, (), (), {"write_gap.ledger": 0.1})
BAD = replace(GOOD, findings=(Finding("lost", "gone", 1, ("r-1",)),))
INVALID = replace(GOOD, valid=False, invalid_because=("The generator was late.",))
NUMBERS = count()


def ending_in(*verdicts: Verdict) -> Callable[[Path], Verdict]:
    left = iter(verdicts)

    def run(path: Path) -> Verdict:
        path.parent.mkdir(parents=True, exist_ok=True)
        path.touch()
        verdict = next(left)
        return replace(verdict, run=replace(verdict.run, run=f"r{next(NUMBERS)}"))

    return run


@pytest.fixture
def campaign(tmp_path: Path) -> Campaign:
    return Campaign(series_of(RUN), tmp_path, tmp_path / "results.jsonl")


def test_repeat_performs_only_the_missing_runs(campaign: Campaign) -> None:
    assert len(list(campaign.repeat(ending_in(GOOD, BAD), 2))) == 2
    assert len(list(campaign.repeat(ending_in(GOOD), 3))) == 1
    assert not list(campaign.repeat(ending_in(), 3))
    assert [run.failed for run in campaign.finished()] == [False, True, False]


def test_every_run_names_its_origin(campaign):
    origin = Origin("a" * 40, True, "Test CPU, 2 cores")
    campaign = replace(campaign, origin=origin)
    [(history, _)] = campaign.repeat(ending_in(GOOD), 1)
    campaign.save_unfinished(history, "The cluster stayed unhealthy.")
    assert [run.origin for run in (result_of(history), *lines(campaign.lines))] == [origin] * 3


def test_published_runs_count_once_and_their_file_is_not_written(campaign, tmp_path):
    list(campaign.repeat(ending_in(GOOD), 1))
    published = tmp_path / "published.jsonl"
    published.write_text(before := campaign.lines.read_text())
    here = replace(campaign, published=published)
    assert len(here.finished()) == 1
    fresh_clone = replace(here, lines=tmp_path / "other.jsonl")
    assert len(list(fresh_clone.repeat(ending_in(GOOD), 2))) == 1
    assert published.read_text() == before
    assert replace(here, series=replace(here.series, code="other")).finished() == []


def test_without_repeats_it_runs_once(campaign: Campaign) -> None:
    list(campaign.repeat(ending_in(GOOD), None))
    assert len(list(campaign.repeat(ending_in(GOOD), None))) == 1
    assert len(campaign.finished()) == 2


def test_invalid_runs_do_not_count(campaign: Campaign) -> None:
    assert [verdict.valid for _, verdict in campaign.repeat(ending_in(INVALID, GOOD), 1)] == [False, True]


def test_consecutive_invalid_runs_abort_the_campaign(campaign: Campaign) -> None:
    with pytest.raises(RunError, match="3 runs in a row were invalid: The generator was late"):
        list(campaign.repeat(ending_in(*[INVALID] * 9), 2))


def test_a_run_that_crashes_is_recorded(campaign):
    with pytest.raises(ZeroDivisionError):
        list(campaign.repeat(lambda _: 1 / 0, 1))
    assert "ZeroDivisionError" in lines(campaign.lines)[0].invalid_because[0]


def test_histories_are_stored_by_experiment_and_release(tmp_path: Path) -> None:
    series = Series("pod-lost", "kind", "sha256:12 ab")
    campaign = Campaign(series, tmp_path, tmp_path / "results.jsonl")
    at = datetime(2026, 11, 24, 3, 4, 5, 678000, UTC)
    assert (
        new_history(campaign.folder, at)
        == tmp_path / "pod-lost" / "sha256_12_ab" / "20261124T030405-678000.jsonl"
    )
    fewer = replace(campaign, series=replace(series, clients=0.25))
    assert fewer.folder == campaign.folder.with_name("sha256_12_ab-0.25")


QUICK = Experiment(name="x", promise="p", workloads={"ledger": 10.0}, steady_s=0.1, bounds={"write_gap": 5})
STEP = FaultStep(kind="command", on="endpoint")


@pytest.fixture
def target(dsn: str, hurried: None, tmp_path: Path) -> DsnTarget:
    # The injection fails if the file `broken` exists.
    return DsnTarget(dsn, inject=f"test ! -e {tmp_path}/broken", heal=f"echo healed >>{tmp_path}/healed")


def soaked(target: DsnTarget, build: Path) -> list[Round]:
    of_it = Campaign(series_of(described(target, QUICK)), build, build / "results.jsonl")
    return list(rounds(target, QUICK, [(3, [STEP]), (4, [STEP])], of_it, 7, Progress()))


def recorded(_: object, experiment: Experiment, path: Path, seed: int, progress: object) -> Verdict:
    """Write a synthetic passing history, so that the verdict does not depend on this machine's speed."""
    run, *events = good(Random(seed), 1)
    with History(path) as history:
        for event in (
            replace(cast(Run, run), run=f"r{seed}", seed=seed, began="2026-01-01T00:00:00+00:00"),
            *events,
        ):
            history.append(event)
    return judge.judge(stream(path))


def test_each_soak_round_has_its_own_history_and_seed(
    target: DsnTarget, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("kube_flask.chaos.campaign.run_experiment", recorded)
    with target:
        done = soaked(target, tmp_path)
    assert [one.verdict and one.verdict.passed for one in done] == [True, True]
    seeds = [cast(Run, next(stream(one.path))).seed for one in done]
    assert seeds == [one.seed for one in lines(tmp_path / "results.jsonl")] == [7003, 7004]
    assert table(done).row_count == 2


@pytest.mark.full
def test_invalid_rounds_are_healed_and_end_the_soak(
    target: DsnTarget, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "broken").touch()
    monkeypatch.setattr("kube_flask.chaos.campaign.MAX_CONSECUTIVE_INVALID", 2)
    with target, pytest.raises(RunError, match="2 rounds in a row were invalid, so the soak test stops"):
        soaked(target, tmp_path)
    assert (tmp_path / "healed").read_text().count("healed") == 3
    assert [one.valid for one in lines(tmp_path / "results.jsonl")] == [False, False]
