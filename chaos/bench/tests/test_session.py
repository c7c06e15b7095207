"""The benchmark alternates between the platforms, resumes, and repeats invalid runs."""

import shlex
from dataclasses import replace

import pytest

from chaos.bench.tests.made import SETUP, session_in
from kube_flask.chaos.bench import records
from kube_flask.chaos.bench.plan import command_line
from kube_flask.chaos.bench.session import RECORDS, Outcome
from kube_flask.chaos.cli import _parser
from kube_flask.chaos.progress import RunError
from kube_flask.chaos.report.results import ReportError

VALID, INVALID = Outcome({"downtime": 1}, ""), Outcome({}, "", invalid_because=("Too busy.",))


def repeat(session, outcomes, runs=2):
    called, left = [], iter(outcomes)

    def measure(case, subject):
        if (outcome := next(left, None)) is None:
            raise KeyboardInterrupt
        called.append(subject)
        return outcome

    session.repeat("downtime", runs, ["pod-lost"], ["a", "b"], measure)
    return "".join(called)


def test_an_interrupted_benchmark_resumes_with_the_missing_runs(tmp_path):
    with pytest.raises(KeyboardInterrupt):
        repeat(session_in(tmp_path), [VALID])
    assert repeat(session_in(tmp_path), [VALID] * 9) == "bba"
    assert repeat(session_in(tmp_path), []) == ""


@pytest.mark.parametrize(("code", "again"), [("", "abba"), ("abc", "")])
def test_runs_of_another_build_count_only_with_the_same_code_hash(tmp_path, code, again):
    repeat(session_in(tmp_path, replace(SETUP, code=code)), [VALID] * 4)
    assert repeat(session_in(tmp_path, replace(SETUP, code=code, image="other")), [VALID] * 9) == again


def test_an_invalid_run_is_recorded_and_repeated(tmp_path):
    assert repeat(session_in(tmp_path), [INVALID, VALID, VALID], runs=1) == "aab"
    assert [bool(one.invalid_because) for one in records.read(tmp_path / RECORDS)] == [True, False, False]


def test_three_invalid_runs_in_a_row_stop_the_benchmark(tmp_path):
    with pytest.raises(RunError, match="Too busy"):
        repeat(session_in(tmp_path), [INVALID] * 3)
    assert repeat(session_in(tmp_path), [VALID] * 9) == "abba"


@pytest.mark.parametrize("line", ["{", "[]", '{"stage": "downtime"}'])
def test_a_malformed_record_is_named(tmp_path, line):
    (tmp_path / RECORDS).write_text(f"{line}\n")
    with pytest.raises(ReportError, match="line 1 is not a benchmark record"):
        records.read(tmp_path / RECORDS)


@pytest.mark.parametrize(
    ("given", "shown"),
    [
        ("--publish", "make bench"),
        ("--faults node-cut --runs 3", "make bench ARGS='--runs 3 --faults node-cut'"),
        ("--stages size --gigabytes 1 4", "kube-flask chaos bench --stages size --gigabytes 1 4"),
    ],
)
def test_the_recorded_command_repeats_the_measurement(given, shown):
    assert command_line(_parser("chaos").parse_args(["bench", *shlex.split(given)])) == shown
