"""Console output of a run: its steps, its verdict and what to do next."""

from __future__ import annotations

import math
import textwrap
import time
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import AbstractContextManager
from pathlib import Path

from rich.console import Console
from rich.table import Table
from rich.text import Text

from kube_flask.base.signals import signals_deferred
from kube_flask.chaos.checkers.verdict import Verdict
from kube_flask.chaos.events import Decision, Event, Eviction, FaultMark, Health, Run, Sample, Status
from kube_flask.chaos.history import stream
from kube_flask.typed import typed

HEAL = {
    "kind": "`kube-flask chaos heal`",
    "gke": "`kube-flask chaos heal --on gke --project P`",
    "dsn": "`kube-flask chaos heal --dsn ADDRESS --heal CMD`",
}
"""The command that undoes leftover faults, by target name."""
REMIND_S = 15.0
QUIET = Console(quiet=True)


class RunError(Exception):
    """The run is invalid: it neither passed nor failed. The message says why and what to do."""


class Progress:
    """Prints a run's progress. Without a console it prints nothing. A thread-safe context manager."""

    def __init__(self, console: Console = QUIET) -> None:
        self._console = console
        self._status = console.status("")
        self._began = time.monotonic()
        self._now = ""
        self._reminded = -math.inf

    def step(self, text: str) -> None:
        """Print the step that starts now, with the seconds since the start."""
        self._now = text
        self._reminded = -math.inf
        self._print(f"{time.monotonic() - self._began:7.1f} s  {text}")

    def note(self, text: str) -> None:
        """Print details of the current step, such as a command's output."""
        for line in text.splitlines():
            self._print(f"{'':11}{line}")

    def remind(self, lines: Iterable[str]) -> None:
        """Print what the step is still waiting for, at most once every REMIND_S seconds."""
        if time.monotonic() > self._reminded + REMIND_S:
            self._reminded = time.monotonic()
            self.note("\n".join(lines))

    def tick(self, counts: Mapping[str, int]) -> None:
        """Update the status line with the number of acknowledged operations per workload."""
        shown = " ".join(f"{name} {count}" for name, count in counts.items() if count)
        took = time.monotonic() - self._began
        self._status.update(Text(f"{self._now}: {took:.0f} s, acknowledged: {shown or '-'}"))

    def _print(self, line: str) -> None:
        self._console.print(typed(line), markup=False, highlight=False, soft_wrap=True)

    def __enter__(self) -> Progress:
        if self._console.is_terminal:
            self._status.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._status.stop()


SILENT = Progress()


def while_healing(note: Callable[[str], None]) -> AbstractContextManager[None]:
    """Defer Ctrl-C, SIGTERM and SIGHUP until the block has healed the faults, and tell the user so."""
    return signals_deferred(lambda: note("healing the faults before exiting"))


# -- printing a verdict ----------------------------------------------------------------------------

PASSED, FOUND, UNUSABLE, INVALID = 0, 1, 2, 3
"""Exit codes."""
SHOWN_LINES = 12
LONGEST = 200
FIGURES = {
    "recovery": "{:.2f} s",
    "write_gap": "{:.2f} s",
    "read_gap": "{:.2f} s",
    "write_wait": "{:.2f} s",
    "read_wait": "{:.2f} s",
    "rto": "{:.2f} s",
    "redundancy": "{:.1f} s",
    "latency_p99": "{:.3f} s",
    "acknowledged": "{:.0f}",
    "lateness_p99": "{:.3f} s",
    "steal_max": "{:.0%}",
    "busy_mean": "{:.0%}",
    "pace": "{:.3f} s",
}
"""The measurements that are printed, in this order, and their formats. The verdict file has all others."""


def exit_code_of(verdict: Verdict) -> int:
    """Return the exit code of one verdict."""
    if not verdict.valid:
        return INVALID
    return FOUND if verdict.findings else PASSED


def worst(codes: Iterable[int]) -> int:
    """Return the most severe of several exit codes. A failed run outranks an invalid one."""
    return max(codes, key=(PASSED, INVALID, FOUND, UNUSABLE).index, default=PASSED)


def show(console: Console, verdict: Verdict, path: Path) -> None:
    """Print a verdict with its findings, its measurements and the path of its history."""

    def say(text: str, style: str = "") -> None:
        console.print(typed(text), style=style, markup=False, highlight=False, soft_wrap=True)

    name = verdict.run.experiment
    if not verdict.valid:
        say(f"INVALID  {name}: the run proves nothing, run it again", "bold yellow")
        for why in verdict.invalid_because:
            say(f"  {why}")
    if verdict.findings:
        say(f"FAILED   {name}", "bold red")
        for finding in verdict.findings:
            say(f"  {finding.checker}: {finding.what} ({finding.count})")
            for example in finding.examples:
                say(f"    {example}")
        say("  last events, in seconds since the first fault (without one, since the start):")
        for line in event_log(stream(path)):
            say(f"    {line}")
    elif verdict.valid:
        say(f"PASSED   {name}", "bold green")
    table = Table(box=None, show_header=False, pad_edge=False, padding=(0, 2))
    for kind, form in FIGURES.items():
        for name, figure in sorted(verdict.figures.items()):
            if name.split(".")[0] == kind:
                bound = verdict.run.bounds.get(name, verdict.run.bounds.get(kind))
                table.add_row(
                    f"  {name}", form.format(figure), "" if bound is None else f"at most {bound:g} s"
                )
    console.print(table)
    say(f"  history: {path}")
    if verdict.findings or not verdict.valid:
        say(f"  next: `kube-flask chaos judge {path}` checks it again,")
        heal = HEAL.get(verdict.run.target, HEAL["kind"])
        say(f"        `kube-flask chaos report` draws its timeline, {heal} undoes leftover faults")


def event_log(events: Iterable[Event]) -> list[str]:
    """Return a short log of a history: all faults, and the last SHOWN_LINES decisions and state changes.

    Times count from the first fault, or from the start of the run if there was none.
    """
    starts: list[float] = []
    faults: list[tuple[float, str]] = []
    others: deque[tuple[float, str]] = deque(maxlen=SHOWN_LINES)
    for at, text, event in _changes(events):
        if isinstance(event, Run):
            starts.append(at)
        (faults if isinstance(event, FaultMark) else others).append((at, text))
    zero = min([at for at, _ in faults] or starts, default=0.0)
    shown = sorted([*faults, *others])
    return [f"{at - zero:+8.2f}  {textwrap.shorten(text, LONGEST, placeholder=' ...')}" for at, text in shown]


def _changes(events: Iterable[Event]) -> Iterator[tuple[float, str, Event]]:
    roles: dict[str, str] = {}
    troubles: tuple[str, ...] | None = None
    for event in events:
        match event:
            case Run():
                yield event.at, f"{event.run} begins", event
            case FaultMark():
                # Do not print "heal": an --inject command without --heal is never undone.
                word = "fault ended:" if event.action == "heal" else event.action
                yield event.at, f"{word} {event.name} on {event.on}", event
            case Decision():
                yield event.at, f"{event.source}: {event.text}", event
            case Eviction(dry_run=False):
                yield event.at, f"eviction of {event.pod} answered {event.status}", event
            case Health() if event.troubles != troubles:
                troubles = event.troubles
                yield event.at, "; ".join(troubles) or "healthy", event
            case Status():
                verdict = "healthy" if event.healthy else event.error or "; ".join(event.why)
                yield event.at, f"`ha status` in {event.pod}: {verdict}", event
            case Sample() if event.role != roles.get(event.member):
                if event.member in roles:
                    yield event.at, f"{event.member} is {event.role} {event.error}".rstrip(), event
                roles[event.member] = event.role
