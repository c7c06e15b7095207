"""`kube-flask chaos mutants`: which mutants the suite notices.

Each is tried in turn: the original with the fault, the mutant without it and with it, then the original is put back.
The results stand in docs/reference/mutants.md for people and in build/chaos/mutants.json for programs.
"""

from __future__ import annotations

import argparse
import json
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import asdict, dataclass, replace
from functools import partial
from pathlib import Path
from typing import Literal

from rich.console import Console
from rich.table import Table

from chaos.campaign import new_history
from chaos.checkers.verdict import Verdict
from chaos.clients.scheduling import prefer_this_process
from chaos.experiment import SHARE_TESTED, Experiment, ExperimentError
from chaos.mutants.deploy import Platform, RestoreError
from chaos.mutants.table import MUTANTS, Mutant, experiment_of
from chaos.progress import FOUND, INVALID, PASSED, Progress, RunError, worst
from chaos.restore_experiment import run_beside
from chaos.run import run_experiment
from chaos.settings import Settings, SettingsError, alone
from chaos.targets.kind import KindTarget
from chaos.targets.target import TargetError, TargetFacts
from cluster.settings import Settings as ClusterSettings

ORIGINAL = "original"
TRIES = 3
"""Runs until one is valid: the machine may be too busy once."""
DOCS = Path("docs/reference/mutants.md")
JSON = Path("build/chaos/mutants.json")
PAGE = Path(__file__).with_name("page.md")
"""What the page says around its rows."""
UNTRIED = "not tried yet"
RETIRED = {"health-check-off": "pgpool's health check is always off"}
"""Names that are still accepted and select nothing, and why."""
STYLES = {"killed": "green", "survived": "bold red", "unclear": "bold red", "error": "bold yellow"}
Word = Literal["killed", "survived", "unclear", "error"]


@dataclass(frozen=True)
class MutantResult:
    """What is known of a mutant.

    killed: red where it must be, and nowhere else. survived: green although its safety was off. unclear: red for
    another reason too, or without the fault, or with the fault alone: that proves nothing. error: it did not run.
    """

    mutant: str
    checker: str
    experiment: str
    word: Word
    why: str
    red: tuple[str, ...] = ()
    """All checkers that were red in the run that decided."""
    version: str = ""
    day: str = ""
    took_s: float = 0.0


def reds(verdict: Verdict) -> tuple[str, ...]:
    """Return the checkers that found something, in the order of the verdict, each once."""
    return tuple(dict.fromkeys(found.checker for found in verdict.findings))


def conclude(mutant: Mutant, runs: Iterator[Verdict]) -> MutantResult:
    """Judge a mutant by the original with the fault, the mutant without it, and the mutant with it.

    Asks for no further run when one shows that the mutant can prove nothing.
    """

    def outcome(word: Word, why: str) -> MutantResult:
        """Tell it of the run that was seen last."""
        version, day = seen.run.version.partition("+")[0], seen.run.began[:10]
        return MutantResult(mutant.name, mutant.red, mutant.experiment, word, why, reds(seen), version, day)

    seen = next(runs)
    if seen.findings:
        return outcome("unclear", f"the original is red with the same fault: {_list(reds(seen))}")
    seen = next(runs)
    if early := set(reds(seen)) - mutant.at_rest:
        return outcome("unclear", f"red before anything was broken: {_list(early)}")
    seen = next(runs)
    too = set(reds(seen)) - {mutant.red}
    if mutant.red not in reds(seen):
        also = f"; red were {_list(too)}" if too else ""
        return outcome("survived", f"{mutant.red} noticed nothing{also}")
    if others := too - mutant.implied - mutant.at_rest:
        return outcome("unclear", f"red for another reason too: {_list(others)}")
    broken = next(f"{one.what} ({one.count})" for one in seen.findings if one.checker == mutant.red)
    return outcome("killed", broken + (f"; red too: {_list(too)}" if too else ""))


def failed(mutant: Mutant, why: str) -> MutantResult:
    """Return the outcome of a mutant that could not be tried."""
    return MutantResult(mutant.name, mutant.red, mutant.experiment, "error", why)


def _list(names: Iterable[str]) -> str:
    return ", ".join(sorted(names))


class Trial:
    """All mutants of one invocation; what the original does in an experiment is asked once."""

    def __init__(self, settings: Settings, progress: Progress) -> None:
        self._settings, self._progress = settings, progress
        self._folder = settings.cluster.root / "build" / "mutants"
        log = self._folder / "deploy.log"
        self._platform = Platform(settings.cluster, log, progress.step)
        self._controls: dict[str, Verdict] = {}

    def outcomes(self, mutants: Iterable[Mutant]) -> Iterator[MutantResult]:
        """Try them; one that cannot be tried is an outcome too. Raises RestoreError when the original is not back."""
        self._platform.restore()
        for mutant in mutants:
            began = time.monotonic()
            try:
                with self._platform.changing() as deploy:
                    outcome = conclude(mutant, self._runs(mutant, deploy))
            except (RunError, TargetError, ExperimentError) as error:
                outcome = failed(mutant, " ".join(str(error).split()))
            yield replace(outcome, took_s=round(time.monotonic() - began, 1))

    def _runs(self, mutant: Mutant, deploy: Callable[[Mutant], None]) -> Iterator[Verdict]:
        """Run what `conclude` asks for, each when it is asked for."""
        experiment = experiment_of(mutant).slowed(SHARE_TESTED)
        yield self._control(mutant, experiment, deploy)
        deploy(mutant)
        yield self._judged(mutant.name, experiment.with_faults((), f"{experiment.name}-at-rest"))
        yield self._judged(mutant.name, experiment, restores=mutant.restores)

    def _control(self, mutant: Mutant, experiment: Experiment, deploy: Callable[[Mutant], None]) -> Verdict:
        """Return what the same fault does to a platform that has this safety."""
        if mutant.beside:
            name = f"{mutant.name}-beside"
            deploy(replace(mutant, name=name, how="only what is beside it", change={}))
            return self._judged(name, experiment, restores=mutant.restores)
        if mutant.experiment not in self._controls:
            self._progress.step(f"the original in {experiment.name}")
            self._controls[mutant.experiment] = self._judged(ORIGINAL, experiment)
        return self._controls[mutant.experiment]

    def _judged(self, name: str, experiment: Experiment, *, restores: bool = False) -> Verdict:
        """Run an experiment on whatever is deployed until it says something. Raises RunError, TargetError."""
        why = ""
        for _ in range(TRIES):
            path = new_history(self._folder / name)
            try:
                with _Named(self._settings.cluster, name) as target:
                    run = partial(run_beside, self._settings.cluster) if restores else run_experiment
                    verdict = run(target, experiment, path, progress=self._progress)
            except RunError as error:
                # On a busy machine a fault may come too late to be one.
                why = str(error).rstrip(".")
            else:
                if verdict.valid:
                    self._progress.note(f"red: {', '.join(reds(verdict)) or 'nothing'}; {path}")
                    return verdict
                why = "; ".join(verdict.invalid_because)
            self._progress.note(f"says nothing: {why}")
        raise RunError(f"{TRIES} runs of {experiment.name} say nothing: {why}.")


class _Named(KindTarget):
    """The target kind, whose release names the mutant, so that its figures are not the platform's."""

    def __init__(self, settings: ClusterSettings, name: str) -> None:
        super().__init__(settings)
        self._suffix = "" if name == ORIGINAL else f"+{name}"

    def facts(self) -> TargetFacts:
        """What runs. Raises TargetError."""
        found = super().facts()
        return replace(found, version=found.version + self._suffix)


def row(mutant: Mutant, outcome: MutantResult | None) -> str:
    """Return the line of one mutant, which may not have been tried yet."""
    columns = (UNTRIED, "", "")
    if outcome:
        columns = (outcome.word, outcome.why, f"{outcome.day}, {outcome.version}".strip(", "))
    cells = (mutant.name, mutant.safety, mutant.experiment, mutant.red, *columns)
    return "| " + " | ".join(cell.replace("|", "/") for cell in cells) + " |"


def rows(text: str) -> dict[str, str]:
    """Return the lines of a written table by mutant."""
    lines = [line for line in text.splitlines() if line.startswith("| ") and "---" not in line]
    return {line.split("|")[1].strip(): line for line in lines[1:]}


def merged(text: str, outcomes: Sequence[MutantResult]) -> str:
    """Return the page with the rows of these outcomes renewed; a mutant that is no more loses its row.

    One that could not be tried keeps its former result.
    """
    old = rows(text)
    judged = [outcome for outcome in outcomes if outcome.word != "error"]
    new = {outcome.mutant: row(MUTANTS[outcome.mutant], outcome) for outcome in judged}
    lines = [new.get(name) or old.get(name) or row(mutant, None) for name, mutant in MUTANTS.items()]
    return PAGE.read_text().replace("ROWS", "\n".join(lines))


def write(root: Path, outcomes: Sequence[MutantResult], *, docs: bool) -> list[Path]:
    """Write the JSON, and the page too when `docs`; return what was written."""
    known: dict[str, object] = {}
    with suppress(OSError, TypeError, ValueError):
        known = dict(json.loads((root / JSON).read_text()))
    known |= {outcome.mutant: asdict(outcome) for outcome in outcomes}
    (root / JSON).parent.mkdir(parents=True, exist_ok=True)
    (root / JSON).write_text(json.dumps(known, indent=2) + "\n")
    if not docs:
        return [root / JSON]
    page = root / DOCS
    page.write_text(merged(page.read_text() if page.exists() else "", outcomes))
    return [root / JSON, page]


def chosen(names: Sequence[str], ci: bool) -> list[Mutant]:
    """Return the mutants that are meant. Raises SettingsError for a name there is not."""
    for name in names:
        if name not in MUTANTS and name not in RETIRED:
            raise SettingsError(f"There is no mutant {name}; there are {', '.join(MUTANTS)}.")
    wanted = [MUTANTS[name] for name in names or MUTANTS if name not in RETIRED]
    return [mutant for mutant in wanted if mutant.ci or names or not ci]


def code(outcomes: Sequence[MutantResult]) -> int:
    """Return the exit code: a mutant that is not killed is a finding, one that was not tried says nothing."""
    codes = {"killed": PASSED, "survived": FOUND, "unclear": FOUND, "error": INVALID}
    return worst(codes[outcome.word] for outcome in outcomes)


def try_mutants(settings: Settings, console: Console, progress: Progress, args: argparse.Namespace) -> int:
    """Try the mutants and return the exit code. Raises RunError when the original platform is not back."""
    outcomes: list[MutantResult] = []
    mutants = chosen(args.names, args.ci)
    for name in RETIRED.keys() & args.names:
        console.print(f"The mutant {name} has no effect any more: {RETIRED[name]}.")
    if not mutants:
        return PASSED
    if args.list:
        table = Table("mutant", "safety that is off", "experiment", "checker", "CI", box=None)
        for one in mutants:
            table.add_row(one.name, one.safety, one.experiment, one.red, "yes" if one.ci else "")
        console.print(table)
        return PASSED
    prefer_this_process()
    try:
        with alone(settings):
            for outcome in Trial(settings, progress).outcomes(mutants):
                outcomes.append(outcome)
                _show(console, outcome)
    except RestoreError as error:
        raise RunError(f"The original platform is not back: {error}") from error
    finally:
        for path in write(settings.cluster.root, outcomes, docs=not args.ci) if outcomes else ():
            console.print(f"written: {path}", markup=False, soft_wrap=True)
    # Once more, since of a long log people see the end.
    left = [outcome for outcome in outcomes if outcome.word != "killed"]
    console.print(f"{len(outcomes) - len(left)} of {len(outcomes)} mutants were killed")
    for outcome in left:
        _show(console, outcome)
    return code(outcomes)


def _show(console: Console, outcome: MutantResult) -> None:
    text = f"{outcome.word.upper():8} {outcome.mutant} ({outcome.took_s:.0f} s): {outcome.checker}: {outcome.why}"
    console.print(text, style=STYLES[outcome.word], markup=False, soft_wrap=True)
