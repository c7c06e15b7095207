"""What `make prove` consists of, what is left of it, and how long that takes. It runs nothing."""

from __future__ import annotations

import math
import statistics
from collections.abc import Callable, Hashable, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from functools import cache, cached_property
from itertools import accumulate, groupby, pairwise, product

from kube_flask.chaos.bench import plan as bench
from kube_flask.chaos.campaign import SOAK
from kube_flask.chaos.experiment import SHARE_TESTED, load, names
from kube_flask.chaos.mutants.table import MUTANTS
from kube_flask.chaos.report.results_page import MIN_RUNS_FOR_MEDIAN, known
from prove.evidence import SEED, SHARE, TESTS, Evidence, Recorded

PARTS = ("tests", "mutants", "experiments", "soak", "bench")
SOAK_MINUTES = 120
LEFT_OUT = ("quiet-hour",)
"""It only prolongs `quiet`, and e2e/test_tls.py also writes for an hour without a fault."""
START_S, PATRONI_S, ROUND_S = 15.0, 90.0, 90.0
"""Seconds for starting a command, for installing and removing Patroni, and by which a soak's last round overruns."""
UNIT_TEST_S, TEST_S, MUTANT_S, RESTORING_MUTANT_S, RUN_S = 10.0, 90.0, 150.0, 600.0, 60.0
"""Guesses for what has no recorded duration."""
FIXTURES_S = 5.0
"""Added to a test's duration if that was recorded without its fixtures."""
PAUSE_S = 900.0
"""Two records that are further apart were not measured one after the other."""
LONG = ("-m", "(full or deep) and not install")
"""Selects the long end-to-end tests and the slow unit tests."""
PYTEST = ("pytest", *LONG, "e2e/support")
"""The folder has no tests. It makes pytest load e2e/conftest.py, and with it --results, for a test outside e2e/ too."""


@dataclass(frozen=True)
class Step:
    """The smallest amount of work that is started: a test, a run, a benchmark's round, or a minute of the soak."""

    seconds: float
    name: str = ""
    is_guess: bool = False


@dataclass(frozen=True)
class Item:
    """A test module, a mutant, an experiment, the soak or a benchmark stage, with the steps that are left."""

    part: str
    name: str
    evidence: Sequence[Evidence]
    steps: Sequence[Step]
    command: Callable[[Sequence[Step]], Sequence[str]]
    """Given the first few steps, returns the arguments of `python -m` that run them."""
    start_s: float = START_S

    @property
    def seconds(self) -> float:
        """The estimated time of all steps."""
        return self.start_s + sum(step.seconds for step in self.steps) if self.steps else 0.0

    def within(self, seconds: float) -> Item:
        """Return the item with only the steps that fit into this time."""
        ends = accumulate(step.seconds for step in self.steps)
        return replace(self, steps=self.steps[: sum(self.start_s + end <= seconds for end in ends)])

    def matching(self, words: Sequence[str]) -> Item:
        """Return the item with all steps if a word is its part or is in its name, else with the tests that match."""
        if not words or any(word == self.part if word in PARTS else word in self.name for word in words):
            return self
        inner = [word for word in words if word not in PARTS]
        return replace(self, steps=[step for step in self.steps if any(word in step.name for word in inner)])


@dataclass(frozen=True)
class Plan:
    """Derives the items from a release's results. With `again`, their steps only repeat what failed or was skipped."""

    recorded: Recorded
    """The results of all releases. Those of other releases serve only for the estimates."""
    release: str
    tests: Sequence[str]
    """The node IDs of the long tests."""
    again: bool = False
    code: str = ""
    """The checkout's code hash. `chaos run` and `chaos bench` count only its runs towards --repeats and --runs."""
    has_commits_since: Callable[[str], bool] = lambda commit: False
    """Whether the sources have changed since a commit. A failure on that commit may be fixed, and is repeated."""

    @cached_property
    def own(self) -> Recorded:
        """The results that count for the release."""
        return self.recorded.of_release(self.release)

    def items(self) -> list[Item]:
        """Return all items, in the order in which they run."""
        return [*self._tests(), *self._mutants(), *self._experiments(), *self._soak(), *self._bench()]

    def all_evidence(self) -> list[tuple[str, Evidence]]:
        """Return the release's evidence with its part, including that of runs which no item asks for."""
        # A test that has been renamed or removed keeps its failures.
        tests = (row["test"] for row in self.own.tests)
        items = replace(self, tests=list(dict.fromkeys((*self.tests, *tests)))).items()
        found = {(item.part, one.name): one for item in items for one in item.evidence}
        for one in self.own.measurements():
            found.setdefault(("bench", one.name), one)
        planned = {(name, _share(name)) for part, name in found if part == "experiments"}
        others = self.own.other_series(planned)
        return [(part, one) for (part, _), one in found.items()] + [("experiments", one) for one in others]

    def is_red(self) -> bool:
        """Return whether a failure or a skip stands. One that no item can repeat stands until the sources change."""
        planned = {(item.part, one.name) for item in self.items() for one in item.evidence}
        return any(
            (part, one.name) in planned or not self._may_be_fixed(one)
            for part, one in self.all_evidence()
            if one.state in ("failed", "skipped")
        )

    def _may_be_fixed(self, evidence: Evidence) -> bool:
        return bool(evidence.failed_on) and self.has_commits_since(evidence.failed_on)

    def _missing(self, evidence: Evidence) -> int:
        return evidence.missing(again=self.again or self._may_be_fixed(evidence))

    def _steps(self, evidence: Evidence, seconds: float | None, guess: float, name: str = "") -> list[Step]:
        step = Step(guess if seconds is None else seconds, name, seconds is None)
        return [step] * self._missing(evidence)

    def _tests(self) -> Iterator[Item]:
        took = {
            row["test"]: row.get("seconds_with_fixtures", row["seconds"] + FIXTURES_S)
            for row in self.recorded.tests
            if row["outcome"] != "skipped"
        }

        def module(test: str) -> str:
            return test.partition("::")[0]

        def command(steps: Sequence[Step]) -> list[str]:
            return [*PYTEST, *(step.name for step in steps), f"--results={TESTS}"]

        # The unit tests come first, because they find a fault in minutes.
        ordered = sorted(self.tests, key=lambda test: (test.startswith("e2e/"), module(test)))
        for name, tests in groupby(ordered, key=module):
            evidence = [self.own.test(test) for test in tests]
            # Too high a guess splits a module into slices, each of which sets up its fixtures again.
            usual = UNIT_TEST_S if "/tests/" in name else TEST_S
            guess = statistics.median([took[one.name] for one in evidence if one.name in took] or [usual])
            steps = [s for one in evidence for s in self._steps(one, took.get(one.name), guess, one.name)]
            yield Item("tests", name, evidence, steps, command)

    def _mutants(self) -> Iterator[Item]:
        took = {one.mutant: one.took_s for one in self.recorded.mutants if one.word != "error"}
        for name, mutant in MUTANTS.items():
            evidence = self.own.mutant(name)
            steps = self._steps(evidence, took.get(name), RESTORING_MUTANT_S if mutant.restores else MUTANT_S)
            yield Item("mutants", name, [evidence], steps, _always("chaos", "mutants", name))

    def _experiments(self) -> Iterator[Item]:
        """Yield a series of each experiment with published figures, and one light run of every other."""
        ordered = sorted(self.recorded.experiments, key=lambda one: one.began)
        took = _medians((one.series.experiment, one.began, after.began) for one, after in pairwise(ordered))
        as_tests = {_experiment_of(row["test"]): row["seconds"] for row in self.recorded.tests}
        published = _published()
        tested = {name for name in map(_experiment_of, self.tests) if not self.own.series(name, SHARE_TESTED)}
        # `command` is for other database systems.
        others = set(names()) - {*published, *LEFT_OUT, "command", *tested}
        for name in (*published, *sorted(others)):
            share, needed = _share(name), MIN_RUNS_FOR_MEDIAN if name in published else 1
            evidence = self.own.experiment(name, share, needed)
            done = sum(one.valid and one.series.code == self.code for one in self.own.series(name, share))
            run = "chaos", "run", name, f"--share={share}", "--publish"

            def command(steps: Sequence[Step], run: Sequence[str] = run, done: int = done) -> list[str]:
                return [*run, f"--repeats={done + len(steps)}"]

            steps = self._steps(evidence, took.get(name, as_tests.get(name)), _guess(name))
            yield Item("experiments", name, [evidence], steps, command)

    def _soak(self) -> Iterator[Item]:
        soak = "chaos", "soak", f"--seed={SEED}", f"--share={SHARE}", "--publish"
        rounds = self.own.soak_rounds()
        for number, evidence in rounds.items():
            steps = self._steps(evidence, ROUND_S, ROUND_S) if evidence.counted else []
            # A round that was only invalid is not repeated: a further round takes its place.
            shown = replace(evidence, needed=1 if evidence.counted else 0)
            yield Item(
                "soak", evidence.name, [shown], steps, _always(*soak, f"--first={number}", "--rounds=1")
            )
        # A round that was repeated counts once.
        runs = self.own.series(SOAK)
        seconds = {
            one.seed: one.seconds or 0.0 for one in runs if one.valid and (one.seed or 0) // 1000 == SEED
        }
        minutes = 0 if self.again else math.ceil(SOAK_MINUTES - sum(seconds.values()) / 60)

        def command(steps: Sequence[Step]) -> list[str]:
            return [*soak, f"--first={max(rounds, default=0) + 1}", f"--minutes={len(steps)}"]

        yield Item("soak", "further rounds", [], [Step(60.0)] * minutes, command, START_S + ROUND_S)

    def _bench(self) -> Iterator[Item]:
        both = bench.OURS, bench.PATRONI
        for stage, cases in bench.HEADLINE.items():
            yield self._stage(stage, product(cases, both))
        yield self._stage(bench.OVERHEAD, (*product([bench.IDLE], both), *product(bench.LOADS, bench.ROUTES)))
        yield self._stage(bench.CPU, product(bench.CPU_CASES, [bench.OURS]))

    def _stage(self, stage: str, measurements: Iterable[tuple[str, str]]) -> Item:
        """Return a benchmark stage, given its pairs of case and subject. Step N completes run N of all."""
        ordered = sorted(self.recorded.bench, key=lambda one: one.at)
        took = _medians(
            ((one.stage, one.case, one.subject), last.at, one.at) for last, one in pairwise(ordered)
        )
        evidence = {
            key: self.own.measurement(stage, *key, bench.runs_needed(stage, key[0])) for key in measurements
        }
        valid = [
            one
            for one in ordered
            if (one.setup.code, one.stage) == (self.code, stage) and not one.invalid_because
        ]
        rounds: dict[int, float] = {}
        for key, one in evidence.items():
            done = sum((record.case, record.subject) == key for record in valid)
            for number in range(done + 1, done + self._missing(one) + 1):
                rounds[number] = rounds.get(number, 0.0) + took.get((stage, *key), RUN_S)
        cases = dict.fromkeys(case for (case, _), one in evidence.items() if self._missing(one))
        faults = () if stage in bench.UNJUDGED else ("--faults", *cases)

        def command(steps: Sequence[Step]) -> list[str]:
            last = sorted(rounds)[len(steps) - 1]
            runs = f"--runs={last}", f"--patroni-runs={last}"
            return ["chaos", "bench", "--stages", stage, *faults, *runs, "--publish"]

        steps = [Step(rounds[number]) for number in sorted(rounds)]
        return Item("bench", stage, list(evidence.values()), steps, command, START_S + PATRONI_S)


@cache
def _published() -> list[str]:
    return [one.experiment for one in known() if one.experiment not in ("", SOAK)]


def _share(experiment: str) -> float:
    return SHARE if experiment in _published() else SHARE_TESTED


@cache
def _guess(experiment: str) -> float:
    planned = load(experiment)
    return RUN_S + planned.steady_s + max((step.after_s + step.hold_s for step in planned.faults), default=0)


def _experiment_of(test: str) -> str:
    """Return the experiment that a test does nothing but run, or ""."""
    return test.partition("[")[2].removesuffix("]") if test.startswith("e2e/test_experiments.py::") else ""


def _always(*arguments: str) -> Callable[[Sequence[Step]], Sequence[str]]:
    return lambda steps: arguments


def _medians(spans: Iterable[tuple[Hashable, str, str]]) -> dict[Hashable, float]:
    """Return the median length of each key's time spans, which are given as two ISO 8601 times."""
    found: dict[Hashable, list[float]] = {}
    for key, first, last in spans:
        if (
            seconds := (datetime.fromisoformat(last) - datetime.fromisoformat(first)).total_seconds()
        ) < PAUSE_S:
            found.setdefault(key, []).append(seconds)
    return {key: statistics.median(times) for key, times in found.items()}
