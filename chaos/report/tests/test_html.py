import json
import re

import pytest

from chaos.report.tests.results import LOST, measured, result
from kube_flask.chaos.report.html import as_json, render
from kube_flask.chaos.report.results import Result


def shown(*results: Result) -> str:
    return render(measured(*results), [], {}, "2026-11-24")


def test_page_is_self_contained() -> None:
    page = shown(result())
    assert not re.search(r'(src|href)="(?!#)', page.replace("xlink:href", "href"))
    assert "@import" not in page
    assert "<script" not in page


def test_failed_experiments_come_first_and_findings_are_escaped() -> None:
    page = shown(result(experiment="a"), result(number=2, experiment="b", findings=(LOST,)))
    assert "1 of 2 experiments failed" in page
    assert "&lt;b&gt;v1&lt;/b&gt; is not on postgres-0" in page
    assert page.index("b: <span") < page.index("a: passed")


def test_summary_counts_passed_experiments_and_runs() -> None:
    assert "The experiment passed in all 2 runs" in shown(result(), result(number=2))
    assert "All 2 experiments passed in all 2 runs" in shown(result(experiment="a"), result(experiment="b"))


def test_invalid_runs_are_listed_but_do_not_pass() -> None:
    page = shown(result(valid=False, invalid_because=("the generator was late",)))
    assert "Nothing was measured yet: none of 1 runs is valid" in page
    assert "no valid run" in page
    assert "Invalid: the generator was late (1)" in page


def test_few_runs_are_marked() -> None:
    assert '1 of 1 <span class="soft">few</span>' in shown(result())
    assert "20 of 20</td>" in shown(*(result(number=n) for n in range(20)))


def test_each_inject_command_and_durability_setting_is_listed() -> None:
    commands = ["pg_ctl stop -m fast", "pg_ctl stop -m immediate"]
    page = shown(*(result(number=n, cluster="dsn", command=c) for n, c in enumerate(commands)))
    assert all(page.count(f"<code>{command}</code>") == 2 for command in commands)
    page = shown(*(result(number=n, durability=f"synchronous_commit={n}") for n in range(2)))
    assert "All 2 experiments passed" in page
    assert all(f"durability synchronous_commit={n}" in page for n in range(2))


def test_failure_in_an_older_release_is_listed_but_not_in_the_summary() -> None:
    page = shown(result(number=1, findings=(LOST,)), result(number=2, release="0.2.0"))
    assert "release 0.1.0" in page
    assert "The experiment passed" in page


def test_the_json_has_every_run_and_figure() -> None:
    text = as_json(measured(result(), result(float("inf"), 2, release="0.2.0")), "2026-11-24")
    raw = json.loads(text, parse_constant=lambda word: pytest.fail(word))
    [now], [old] = raw["measured"], raw["older"]
    assert (now["version"], now["figures"]["write_gap.pgpool"]["max"], old["version"]) == (
        "0.2.0",
        None,
        "0.1.0",
    )
    assert [run["valid"] for run in old["runs"]] == [True]
    assert "latency_p99.pgpool" in old["figures"]
    assert '"write_gap.pgpool": {"n": 1, "median": 3.0, "p95": 3.0, "max": 3.0}' in text
