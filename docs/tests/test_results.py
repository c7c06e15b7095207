"""The pages say what results/ holds. No change to the product fails these tests."""

from pathlib import Path

from kube_flask.chaos.bench import report
from kube_flask.chaos.code_hash import REGENERATE
from kube_flask.chaos.experiment import load, names
from kube_flask.chaos.report import results_page
from prove import summary
from prove.evidence import Recorded
from prove.plan import Plan

ROOT = Path(__file__).parents[2]
RECORDED = Recorded.read(ROOT)
REMEDY = f"run `{REGENERATE}`, which needs no cluster, and commit the result"


def has(page, block):
    return (ROOT / page).read_text() == report.between_markers(ROOT / page, block)


def test_the_readme_shows_the_recorded_runs():
    assert has("README.md", report.headline(RECORDED.bench)), REMEDY


def test_the_benchmark_and_results_pages_show_the_recorded_runs():
    assert has(report.MANUAL, report.manual(RECORDED.bench)), REMEDY
    text = (ROOT / "docs/reference/results.md").read_text()
    experiments = {name: load(name) for name in names()}
    assert text == results_page.page(RECORDED.experiments, results_page.known(), experiments), REMEDY


def test_the_summary_hides_no_failure():
    lines = (ROOT / summary.PAGE).read_text().splitlines()
    assert set(summary.blemishes(Plan(RECORDED, RECORDED.newest_release(), []))) <= set(lines), REMEDY
