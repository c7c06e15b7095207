"""Every test runs in a tier, and every long test with a feature. The tiers are read from dry runs of the Makefile."""

import argparse
import os
import re
import shlex
import subprocess
import tomllib
from collections import defaultdict
from dataclasses import dataclass
from functools import cache
from pathlib import Path

import pytest

from e2e.test_experiments import IN_CI
from kube_flask.base.tests.collecting import every_test

ROOT = Path(__file__).parents[2]
CONFIG = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["pytest"]["ini_options"]
FEATURES = [line.partition(":")[0] for line in CONFIG["markers"] if ": feature: " in line]
NOT_OURS = ("build", "node_modules")
THESE = "prove/tests/test_tiers.py::"

# Collecting every test of the repository takes 20 s, which `make unit` cannot spare. `make test` runs this module.
pytestmark = pytest.mark.full


@dataclass(frozen=True)
class Case:
    """A collected test."""

    name: str
    marks: frozenset[str]
    runs_on_kind: bool


@pytest.fixture(scope="module")
def cases():
    ours = (one for one in ROOT.iterdir() if one.name[0] != "." and one.name not in NOT_OURS)
    folders = sorted(str(one) for one in ours if any(one.rglob("test_*.py")))
    return {
        Case(
            item.nodeid,
            frozenset(mark.name for mark in item.iter_markers()),
            "kind" in item.get_closest_marker("only_on", pytest.mark.only_on("kind").mark).args,
        )
        for item in every_test(*folders, *map(str, ROOT.glob("test_*.py")))
    }


def dry_run(*arguments):
    # A dry run still executes the lines that call make. `echo` prints such a call instead.
    command = ["make", "--dry-run", "MAKE=echo calls", *arguments]
    # Without the variables of the make that runs this test, such as ARGS.
    environment = {"PATH": os.environ["PATH"]}
    return subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True, check=False)


def pytest_commands(*arguments):
    """Yield the arguments of each pytest command that make would run."""
    done = dry_run(*arguments)
    assert done.returncode == 0, done.stderr
    for line in done.stdout.splitlines():
        if " -m pytest " in line:
            yield shlex.split(re.sub(r"\$\(\(.*?\)\)", "N", line.partition(" -m pytest ")[2]))
        elif line.startswith("calls "):
            goals = [word for word in line.split()[1:] if not word.startswith("-")]
            yield from pytest_commands(*goals, *(word for word in arguments if "=" in word))


@cache
def matches(expression, marks):
    """Evaluate a mark expression, whose syntax is a subset of Python's."""
    return eval(expression, {}, defaultdict(bool, dict.fromkeys(marks, True)))


def run_by(cases, *arguments):
    """Return the tests that make runs with these arguments."""
    parser = argparse.ArgumentParser()
    parser.add_argument("paths", nargs="+")
    parser.add_argument("-m", default=CONFIG["addopts"][CONFIG["addopts"].index("-m") + 1])
    parser.add_argument("--ignore", action="append", default=[])
    parser.add_argument("--dist", "--numprocesses", "--results")
    parser.add_argument("-q", action="store_true")
    found = set()
    for command in pytest_commands(*arguments):
        options = parser.parse_args(command)
        wanted, ignored = (
            tuple(path + end for path in paths for end in ("/", "::"))
            for paths in (options.paths, options.ignore)
        )
        found |= {
            case
            for case in cases
            if case.name.startswith(wanted) and not case.name.startswith(ignored)
            if case.runs_on_kind and matches(options.m, case.marks)
        }
    return found


def names(cases):
    return sorted(case.name for case in cases)


@pytest.mark.parametrize("cores", [2, 4])
def test_every_test_runs_in_a_tier(cases, cores):
    tiers = [run_by(cases, target, f"CORES={cores}") for target in ("test", "unit-full", "e2e-full")]
    assert names(cases.difference(*tiers)) == []


def test_every_long_test_runs_with_a_feature(cases):
    long = run_by(cases, "unit-full") | run_by(cases, "e2e-full")
    by_feature = {feature: run_by(long, "e2e-full", f"FEATURE={feature}") for feature in FEATURES}
    assert [feature for feature, tests in by_feature.items() if not tests] == []
    without_feature = long.difference(*by_feature.values())
    assert names(without_feature) == names(run_by(cases, "endurance")), (
        "add a feature mark from pyproject.toml to the module's pytestmark"
    )


def test_the_only_long_tests_of_make_test_are_these_and_those_against_privilege_escalation(cases):
    long = {case for case in run_by(cases, "test") if case.marks & {"full", "deep"}}
    privileges = {case for case in cases if {"full", "privileges"} <= case.marks}
    assert privileges
    assert names(long) == names(privileges | {case for case in cases if case.name.startswith(THESE)})


def test_make_test_runs_a_few_experiments_and_kube_flask_deploy(cases):
    tests = names(run_by(cases, "test"))
    experiments = [name for name in tests if name.startswith("e2e/test_experiments.py")]
    assert {name.partition("[")[2].removesuffix("]") for name in experiments} == IN_CI
    assert any(name.startswith("e2e/test_deploy.py::test_kube_flask_deploy") for name in tests)


@pytest.mark.parametrize("target", ["unit-full", "e2e-full"])
@pytest.mark.parametrize("feature", ["bakup", "full", "backup site"])
def test_an_unknown_feature_is_refused_before_anything_runs(target, feature):
    done = dry_run(target, f"FEATURE={feature}")
    assert (done.returncode, done.stdout) == (2, "")
    [error] = done.stderr.splitlines()
    assert f'there is no feature "{feature}"; choose one of: {" ".join(FEATURES)}' in error
