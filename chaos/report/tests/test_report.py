import argparse
import json
from dataclasses import replace
from pathlib import Path

import pytest

from chaos.report.tests.results import LOST, result
from chaos.report.tests.simulator import failover
from kube_flask.chaos.cli import _parser, main
from kube_flask.chaos.events import Run
from kube_flask.chaos.history import History
from kube_flask.chaos.report import results_page
from kube_flask.chaos.report.results import add, lines
from kube_flask.chaos.report.results_page import report


def arguments_of(*arguments: str) -> argparse.Namespace:
    return _parser("chaos").parse_args(["report", *arguments])


@pytest.fixture
def root(tmp_path: Path) -> Path:
    """An empty repository with the folders that --publish writes to."""
    (tmp_path / "docs").mkdir()
    return tmp_path


@pytest.fixture
def history(root: Path) -> Path:
    path = root / "one.jsonl"
    with History(path) as written:
        for event in failover(1, experiment="pod-lost"):
            written.append(event)
    return path


@pytest.fixture
def _undrawn(monkeypatch: pytest.MonkeyPatch) -> None:
    """Skip the charts, which are slow to draw and covered by one other test."""
    monkeypatch.setattr(results_page, "pictures", lambda *_: [])


def test_publish_writes_the_report_and_the_committed_pages(root: Path, history: Path) -> None:
    assert report(root, arguments_of(str(history), "--out", str(root / "out"), "--publish")) == 0
    assert "pod-lost on postgres-0: longest downtime" in (root / "out/report.html").read_text()
    assert json.loads((root / "out/report.json").read_text())["measured"]
    assert "| 1 of 1 |" in (root / "docs/reference/results.md").read_text()
    assert (root / "docs/images/failover.svg").read_text().startswith("<svg")
    assert [run.series.experiment for run in lines(root / results_page.LINES)] == ["pod-lost"]
    # The pages can be regenerated without any history.
    before = (root / "docs/reference/results.md").read_text()
    (root / "docs/reference/results.md").unlink()
    assert report(root, arguments_of("--publish")) == 0
    assert (root / "docs/reference/results.md").read_text() == before


def test_only_publish_adds_the_recorded_runs_to_the_committed_results(root):
    recorded = root / "build/chaos/results.jsonl"
    add([result(number=1), result(number=2, cluster="dsn")], recorded)
    assert report(root, arguments_of(str(recorded))) == 0
    assert not (root / results_page.LINES).exists()
    for _ in range(2):
        assert report(root, arguments_of("--publish")) == 0
        assert [run.run for run in lines(root / results_page.LINES)] == ["chaos-1"]


def test_publishing_drops_only_the_runs_that_a_later_release_has_replaced(root):
    old = [result(number=n, experiment=name) for n, name in enumerate(("pod-lost", "drain", "node-cut"))]
    new = [
        result(number=4, release="0.2.0", findings=(LOST,)),
        result(number=5, release="0.2.0"),
        result(number=6, release="0.2.0", experiment="drain", valid=False),
    ]
    add([*old, *new], root / results_page.LINES)
    assert report(root, arguments_of("--publish")) == 0
    assert [run.run for run in lines(root / results_page.LINES)] == [run.run for run in (*old[1:], *new)]


def test_a_results_file_at_the_old_location_loads_as_an_argument(root):
    old = root / "docs/results.jsonl"
    add([result(number=1), result(number=2, findings=(LOST,))], old)
    assert report(root, arguments_of(str(old), "--publish")) == 1
    assert "1 of 2" in (root / "build/chaos/report/report.html").read_text()
    assert lines(root / results_page.LINES) == lines(old)


def test_bad_input_gives_a_one_line_error(root: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["report", str(root / "docs")]) == 2
    assert capsys.readouterr().err.count("\n") == 1


@pytest.mark.usefixtures("_undrawn")
def test_failed_run_exits_with_1(root: Path) -> None:
    path = root / "two.jsonl"
    with History(path) as written:
        for event in failover(1, lost=3):
            written.append(event)
    assert report(root, arguments_of(str(path), "--out", str(root / "out"))) == 1


@pytest.mark.usefixtures("_undrawn")
def test_runs_on_other_targets_are_reported_but_not_published(root: Path) -> None:
    run, *events = failover(1)
    assert isinstance(run, Run)
    path = root / "elsewhere.jsonl"
    with History(path) as written:
        for event in [replace(run, target="dsn", command="reboot"), *events]:
            written.append(event)
    report(root, arguments_of(str(path), "--out", str(root / "out"), "--publish"))
    page = (root / "out/report.html").read_text()
    assert "<code>reboot</code>" in page
    assert "Not measured yet" not in page
    assert lines(root / results_page.LINES) == []
    assert not (root / "docs/images/failover.svg").exists()
