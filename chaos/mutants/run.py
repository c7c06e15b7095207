"""`kube-flask chaos mutants`: verifies that the checkers detect each disabled safety mechanism.

Each mutant takes three runs: the original platform with the fault (the control), the mutant without the fault, and the
mutant with the fault. The original is then restored. The outcomes are in results/mutants.jsonl, and each
mutant's last one is in results/mutants.md and build/chaos/mutants.json.

A mutant is the platform with one safety mechanism disabled.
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

from kube_flask.base.settings import Settings as ClusterSettings
from kube_flask.chaos.campaign import EXCUSABLE, new_history
from kube_flask.chaos.checkers.verdict import Verdict
from kube_flask.chaos.clients.scheduling import prefer_this_process
from kube_flask.chaos.code_hash import deployed_code
from kube_flask.chaos.experiment import Experiment, ExperimentError
from kube_flask.chaos.files import write_atomically
from kube_flask.chaos.mutants.deploy import Platform, RestoreError
from kube_flask.chaos.mutants.table import MUTANTS, Mutant, experiment_of
from kube_flask.chaos.origin import Origin
from kube_flask.chaos.progress import FOUND, INVALID, PASSED, Progress, RunError, worst
from kube_flask.chaos.report.results import ReportError, number
from kube_flask.chaos.restore_experiment import run_beside
from kube_flask.chaos.run import run_experiment
from kube_flask.chaos.settings import Settings, SettingsError, exclusive_lock
from kube_flask.chaos.target import TargetError, TargetFacts
from kube_flask.chaos.targets.kind import KindTarget
from kube_flask.synth.settings import RELEASE

SHARE = 0.15
"""The fraction of an experiment's clients that run. A mutant is killed only if enough writes are in flight."""
ORIGINAL = "original"
TRIES = 3
"""Attempts to get a valid run, since the machine may be too busy for one of them."""
DOCS = Path("results/mutants.md")
LINES = Path("results/mutants.jsonl")
JSON = Path("build/chaos/mutants.json")
PAGE = Path(__file__).with_name("page.md")
"""The template of results/mutants.md. ROWS is replaced by the table's rows."""
UNTRIED = "not tried yet"
STYLES = {"killed": "green", "survived": "bold red", "unclear": "bold red", "error": "bold yellow"}
Word = Literal["killed", "survived", "unclear", "error"]


@dataclass(frozen=True)
class MutantResult:
    """The outcome of testing one mutant.

    `word` is one of:
    - killed: the expected checker failed, and no unrelated one did.
    - survived: the expected checker passed although the safety mechanism was off.
    - unclear: an unrelated checker failed too, or a run without the fault or without the mutation failed.
    - error: the mutant could not be tested.
    """

    mutant: str
    checker: str
    experiment: str
    word: Word
    why: str
    red: tuple[str, ...] = ()
    """All checkers that failed in the deciding run."""
    version: str = ""
    day: str = ""
    took_s: float = 0.0
    code: str = ""
    """The code hash (chaos/code_hash.py), if the cluster was checked to run it with default settings."""
    commit: str = ""
    modified: bool = False
    processor: str = ""

    @property
    def origin(self) -> Origin:
        """The commit and the processor that it was measured on."""
        return Origin(self.commit, self.modified, self.processor)


def failed_checkers(verdict: Verdict) -> tuple[str, ...]:
    """Return the names of the checkers with findings, once each, in the verdict's order."""
    return tuple(dict.fromkeys(found.checker for found in verdict.findings))


def conclude(mutant: Mutant, runs: Iterator[Verdict]) -> MutantResult:
    """Decide a mutant's outcome from three runs: the control, the mutant without the fault, and with it.

    It stops consuming `runs` as soon as one shows that the outcome is unclear.
    """

    def outcome(word: Word, why: str) -> MutantResult:
        """Build the result from the latest run."""
        version, day = latest.run.version.partition("+")[0], latest.run.began[:10]
        return MutantResult(
            mutant.name, mutant.red, mutant.experiment, word, why, failed_checkers(latest), version, day
        )

    latest = next(runs)
    if latest.findings:
        return outcome("unclear", f"the original fails with the same fault: {_list(failed_checkers(latest))}")
    latest = next(runs)
    if early := set(failed_checkers(latest)) - mutant.at_rest:
        return outcome("unclear", f"failed without a fault: {_list(early)}")
    latest = next(runs)
    also_failed = set(failed_checkers(latest)) - {mutant.red}
    if mutant.red not in failed_checkers(latest):
        also = f"; failed instead: {_list(also_failed)}" if also_failed else ""
        return outcome("survived", f"{mutant.red} detected nothing{also}")
    if others := also_failed - mutant.implied - mutant.at_rest:
        return outcome("unclear", f"unrelated checkers failed too: {_list(others)}")
    broken = next(f"{one.what} ({one.count})" for one in latest.findings if one.checker == mutant.red)
    return outcome("killed", broken + (f"; also failed: {_list(also_failed)}" if also_failed else ""))


def failed(mutant: Mutant, why: str) -> MutantResult:
    """Return the outcome of a mutant that could not be tried."""
    return MutantResult(mutant.name, mutant.red, mutant.experiment, "error", why, version=RELEASE)


def _list(names: Iterable[str]) -> str:
    return ", ".join(sorted(names))


class Trial:
    """Tests the mutants of one invocation. Mutants with the same experiment share one control run."""

    def __init__(self, settings: Settings, progress: Progress, *, is_published: bool) -> None:
        self._settings, self._progress, self._is_published = settings, progress, is_published
        self._folder = settings.cluster.workspace / "build" / "mutants"
        log = self._folder / "deploy.log"
        self._platform = Platform(settings.cluster, log, progress.step)
        self._controls: dict[str, Verdict] = {}
        self._invalid: list[str] = []
        """Why each repeated run of the current mutant was invalid."""

    def outcomes(self, mutants: Iterable[Mutant]) -> Iterator[MutantResult]:
        """Yield each mutant's outcome, errors included. Raises RestoreError if the original cannot be restored."""
        self._platform.restore()
        code = deployed_code(self._settings.cluster, self._progress.note) if self._is_published else ""
        origin = Origin.of_checkout(self._settings.cluster.root)
        for mutant in mutants:
            began, self._invalid = time.monotonic(), []
            try:
                with self._platform.changing() as deploy:
                    outcome = conclude(mutant, self._runs(mutant, deploy))
            except (RunError, TargetError, ExperimentError) as error:
                outcome = failed(mutant, " ".join(str(error).split()))
            why = outcome.why + "".join(f"; invalid run of {one}" for one in self._invalid)
            took_s = round(time.monotonic() - began, 1)
            yield replace(outcome, why=why, took_s=took_s, code=code, **origin.to_json())

    def _runs(self, mutant: Mutant, deploy: Callable[[Mutant], None]) -> Iterator[Verdict]:
        """Perform the three runs for `conclude` lazily."""
        experiment = experiment_of(mutant).slowed(SHARE)
        yield self._control(mutant, experiment, deploy)
        deploy(mutant)
        yield self._valid_run(mutant.name, experiment.with_faults((), f"{experiment.name}-at-rest"))
        yield self._valid_run(mutant.name, experiment, restores=mutant.restores)

    def _control(self, mutant: Mutant, experiment: Experiment, deploy: Callable[[Mutant], None]) -> Verdict:
        """Return the verdict of the same experiment with the safety mechanism still on."""
        if mutant.beside:
            name = f"{mutant.name}-beside"
            deploy(replace(mutant, name=name, how="control run, without the mutation itself", change={}))
            return self._valid_run(name, experiment, restores=mutant.restores, is_control=True)
        if mutant.experiment not in self._controls:
            self._progress.step(f"control run: {experiment.name} on the original platform")
            self._controls[mutant.experiment] = self._valid_run(ORIGINAL, experiment, is_control=True)
        return self._controls[mutant.experiment]

    def _valid_run(
        self, name: str, experiment: Experiment, *, restores: bool = False, is_control: bool = False
    ) -> Verdict:
        """Run an experiment on the deployed platform until a run is valid. Raises RunError and TargetError.

        An invalid control run counts too if a busy machine does not explain its findings, such as a lost write.
        """
        for _ in range(TRIES):
            path = new_history(self._folder / name)
            try:
                with _MutantTarget(self._settings.cluster, name) as target:
                    run = partial(run_beside, self._settings.cluster) if restores else run_experiment
                    verdict = run(target, experiment, path, progress=self._progress)
            except RunError as error:
                # On a busy machine a fault can be injected too late to have its effect, so try again.
                why = str(error).rstrip(".")
            else:
                if verdict.valid or (is_control and not EXCUSABLE.issuperset(failed_checkers(verdict))):
                    self._progress.note(
                        f"failed checkers: {', '.join(failed_checkers(verdict)) or 'none'}; {path}"
                    )
                    return verdict
                why = "; ".join(verdict.invalid_because)
            self._progress.note(f"invalid run: {why}")
            self._invalid.append(f"{name}: {' '.join(why.split())}")
        raise RunError(f"{TRIES} runs of {experiment.name} were invalid")


class _MutantTarget(KindTarget):
    """The kind target with the mutant's name appended to the release, which keeps its runs in their own series."""

    def __init__(self, settings: ClusterSettings, name: str) -> None:
        super().__init__(settings)
        self._suffix = "" if name == ORIGINAL else f"+{name}"

    def facts(self) -> TargetFacts:
        """Describe the deployed platform. Raises TargetError."""
        found = super().facts()
        return replace(found, version=found.version + self._suffix)


def row(mutant: Mutant, outcome: MutantResult | None) -> str:
    """Return a mutant's Markdown table row. `outcome` is None if it has not been tested yet."""
    columns = (UNTRIED, "", "")
    if outcome:
        columns = (
            outcome.word,
            outcome.why,
            ", ".join(filter(None, (outcome.day, outcome.version, outcome.origin.label))),
        )
    cells = (mutant.name, mutant.safety, mutant.experiment, mutant.red, *columns)
    return "| " + " | ".join(cell.replace("|", "/") for cell in cells) + " |"


def rows(text: str) -> dict[str, str]:
    """Parse the page's table into its rows, by mutant name."""
    lines = [line for line in text.splitlines() if line.startswith("| ") and "---" not in line]
    return {line.split("|")[1].strip(): line for line in lines[1:]}


def merged(text: str, outcomes: Sequence[MutantResult]) -> str:
    """Return the page with these outcomes. Other mutants, and those that could not be tested, keep their results.

    Descriptions always come from table.yaml, and a mutant that was removed from it loses its row.
    """
    old = rows(text)
    judged = [outcome for outcome in outcomes if outcome.word != "error"]
    new = {outcome.mutant: row(MUTANTS[outcome.mutant], outcome) for outcome in judged}
    lines = [new.get(name) or _refreshed(old.get(name), mutant) for name, mutant in MUTANTS.items()]
    return PAGE.read_text().replace("ROWS", "\n".join(lines))


def _refreshed(old: str | None, mutant: Mutant) -> str:
    """Return a row with the mutant's current description and the three result cells of its old row, if any."""
    current = row(mutant, None)
    return "|".join([*current.split("|")[:5], *(old or current).split("|")[5:]])


def write(root: Path, outcomes: Sequence[MutantResult], *, docs: bool) -> list[Path]:
    """Update the JSON file and, with `docs`, the files in results/. Return the paths written."""
    known: dict[str, object] = {}
    with suppress(OSError, TypeError, ValueError):
        known = dict(json.loads((root / JSON).read_text()))
    known |= {outcome.mutant: asdict(outcome) for outcome in outcomes}
    write_atomically(root / JSON, json.dumps(known, indent=2) + "\n")
    if not docs:
        return [root / JSON]
    kept = recorded(root)
    for outcome in outcomes:
        kept = [*(old for old in kept if not replaces(outcome, old)), outcome]
    write_atomically(root / LINES, "".join(json.dumps(asdict(outcome)) + "\n" for outcome in kept))
    page = root / DOCS
    write_atomically(page, merged(page.read_text() if page.exists() else "", outcomes))
    return [root / JSON, root / LINES, page]


def replaces(new: MutantResult, old: MutantResult) -> bool:
    """Return whether an outcome makes an earlier one unnecessary. A failure stays until the next release's verdict."""
    if new.mutant != old.mutant or new.word == "error" or (old.code and not new.code):
        return False
    is_repeat = old.version == new.version and old.word == new.word == "killed"
    return is_repeat or number(old.version) < number(new.version)


def recorded(root: Path) -> list[MutantResult]:
    """Return all published outcomes, oldest first. Raises ReportError."""
    path = root / LINES
    try:
        return (
            [MutantResult(**json.loads(line)) for line in path.read_text().splitlines()]
            if path.exists()
            else []
        )
    except (TypeError, ValueError) as error:
        raise ReportError(f"{path} is malformed ({error}); get it back from git.") from error


def chosen(names: Sequence[str], ci: bool) -> list[Mutant]:
    """Return the mutants that the names and --ci select. Raises SettingsError for an unknown name."""
    for name in names:
        if name not in MUTANTS:
            raise SettingsError(f"There is no mutant {name}; available: {', '.join(MUTANTS)}.")
    wanted = [MUTANTS[name] for name in names or MUTANTS]
    return [mutant for mutant in wanted if mutant.ci or names or not ci]


def code(outcomes: Sequence[MutantResult]) -> int:
    """Return the exit code: failed if a mutant survived or is unclear, else invalid if one could not be tested."""
    codes = {"killed": PASSED, "survived": FOUND, "unclear": FOUND, "error": INVALID}
    return worst(codes[outcome.word] for outcome in outcomes)


def try_mutants(settings: Settings, console: Console, progress: Progress, args: argparse.Namespace) -> int:
    """Test the mutants and return the exit code. Raises RunError if the original platform cannot be restored."""
    outcomes: list[MutantResult] = []
    mutants = chosen(args.names, args.ci)
    if args.list:
        table = Table("mutant", "disabled safety mechanism", "experiment", "checker", "CI", box=None)
        for one in mutants:
            table.add_row(one.name, one.safety, one.experiment, one.red, "yes" if one.ci else "")
        console.print(table)
        return PASSED
    prefer_this_process()
    written: list[Path] = []
    try:
        with exclusive_lock(settings):
            for outcome in Trial(settings, progress, is_published=not args.ci).outcomes(mutants):
                written = write(settings.cluster.workspace, [outcome], docs=not args.ci)
                outcomes.append(outcome)
                _show(console, outcome)
    except RestoreError as error:
        raise RunError(f"The original platform could not be restored: {error}") from error
    finally:
        for path in written:
            console.print(f"written: {path}", markup=False, soft_wrap=True)
    # Repeat the problems at the end, where readers of a long log look first.
    left = [outcome for outcome in outcomes if outcome.word != "killed"]
    console.print(f"{len(outcomes) - len(left)} of {len(outcomes)} mutants were killed")
    for outcome in left:
        _show(console, outcome)
    return code(outcomes)


def _show(console: Console, outcome: MutantResult) -> None:
    text = f"{outcome.word.upper():8} {outcome.mutant} ({outcome.took_s:.0f} s): {outcome.checker}: {outcome.why}"
    console.print(text, style=STYLES[outcome.word], markup=False, soft_wrap=True)
