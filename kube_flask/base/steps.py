"""Runs a list of steps, shows the duration and log file of each, and stops at the first failure."""

import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

from rich.console import Console
from rich.markup import escape
from rich.status import Status
from rich.text import Text

from kube_flask.base.shell import Shell, StepFailed
from kube_flask.typed import typed

TAIL_LINES = 15
DEFAULT_ADVICE = "run the same command again to resume; if it fails at the same step, read the log"


@dataclass(frozen=True)
class Step:
    """One idempotent step. `ensure` does whatever is still needed and returns a short summary."""

    name: str
    title: str
    ensure: Callable[[Shell], str]


def selected(steps: Sequence[Step], until: str | None) -> list[Step]:
    """Return the steps up to and including the one named `until`.

    Raises:
        ValueError: there is no such step.

    """
    names = [s.name for s in steps]
    if until is None:
        return list(steps)
    if until not in names:
        raise ValueError(f"--until {until}: there is no such step, the steps are {', '.join(names)}")
    return list(steps[: names.index(until) + 1])


def relevant_tail(log: str, lines: int = TAIL_LINES) -> list[str]:
    """Return the last non-empty lines of a log, each truncated to a readable length."""
    return [line[:300] for line in log.splitlines() if line.strip()][-lines:]


def duration(seconds: float) -> str:
    """Format a duration: `0.4 s`, `12 s`, `3 min 05 s`."""
    if seconds < 10:
        return f"{seconds:.1f} s"
    if seconds < 60:
        return f"{seconds:.0f} s"
    return f"{int(seconds) // 60} min {int(seconds) % 60:02d} s"


def run_steps(steps: Sequence[Step], logs: Path, console: Console) -> bool:
    """Run the steps in order and return whether all of them succeeded."""
    run_started = time.monotonic()
    for number, step in enumerate(steps, 1):
        started = time.monotonic()
        label = f"{number}/{len(steps)} {escape(step.title)}"
        log = logs / f"{number:02d}-{step.name}.log"
        try:
            with console.status(_SpinnerText(f"{label} [dim](log {log})[/]", started)) as spinner:
                shell = Shell(
                    log,
                    _progress_reporter(label, console, spinner, started),
                    lambda text: console.print(typed(text), markup=False, soft_wrap=True),
                )
                outcome = step.ensure(shell)
        except StepFailed as failure:
            _print_failure(failure, label, log, time.monotonic() - started, console)
            return False
        took = duration(time.monotonic() - started)
        console.print(
            f"[green]ok[/] {label}: {escape(typed(outcome))} [dim]({took}, log {log})[/]", soft_wrap=True
        )
    console.print(f"[bold]finished in {duration(time.monotonic() - run_started)}[/]")
    return True


@dataclass(frozen=True)
class _SpinnerText:
    """The spinner's text, with the elapsed time recomputed at every redraw."""

    markup: str
    started: float

    def __rich__(self) -> Text:
        return Text.from_markup(f"{self.markup} [dim]{duration(round(time.monotonic() - self.started))}[/]")


def _progress_reporter(
    label: str, console: Console, spinner: Status, started: float
) -> Callable[[str], None]:
    """Return a progress callback. It updates the spinner on a terminal, and prints a line otherwise."""

    def show(text: str) -> None:
        if console.is_terminal:
            spinner.update(_SpinnerText(f"{label}: {escape(text)}", started))
        else:
            line = f"   {label}: {escape(text)} (at {duration(time.monotonic() - started)})"
            console.print(f"[dim]{line}[/]", soft_wrap=True)

    return show


def _print_failure(failure: StepFailed, label: str, log: Path, seconds: float, console: Console) -> None:
    console.print(f"[red]failed[/] {label} [dim]({duration(seconds)})[/]")
    for line in () if failure.has_explained else relevant_tail(log.read_text(errors="replace")):
        console.print(f"  [dim]{escape(line)}[/]", soft_wrap=True)
    console.print(f"[red bold]{escape(typed(str(failure)))}[/]", soft_wrap=True)
    console.print(f"[bold]try:[/] {escape(typed(failure.advice or DEFAULT_ADVICE))}", soft_wrap=True)
    console.print(f"log: {log}", soft_wrap=True)
