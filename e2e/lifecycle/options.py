"""The command line, which is parsed on the host and again in the container."""

from __future__ import annotations

import argparse
import os
from pathlib import Path

from e2e.lifecycle.sequences import AGED, NAMED, Step, draw, parse

COMMAND = "python -m e2e.lifecycle"


def _seeds(text: str) -> range:
    first, _, last = text.partition("-")
    return range(int(first), int(last or first) + 1)


def _steps(text: str) -> list[Step]:
    try:
        return parse(text)
    except ValueError as error:
        raise argparse.ArgumentTypeError(str(error)) from error


def parser() -> argparse.ArgumentParser:
    """Return the parser."""
    about = (
        "Run sequences of operations on real agents, and judge them by a ledger. Prints one line for each."
    )
    result = argparse.ArgumentParser(prog=COMMAND, description=about)
    add = result.add_argument
    add("--seeds", type=_seeds, default=range(0), metavar="FIRST[-LAST]", help="run these random sequences")
    add("--length", type=int, default=8, choices=range(2, 101), metavar="N", help="their steps (default: 8)")
    add(
        "--named",
        nargs="*",
        choices=list(NAMED),
        metavar="NAME",
        help=f"run all or some of: {', '.join(NAMED)}",
    )
    add(
        "--aged",
        nargs="*",
        choices=list(AGED),
        metavar="NAME",
        help=f"run all or some of the sequences with a moved clock: {', '.join(AGED)}",
    )
    add(
        "--steps",
        type=_steps,
        action="append",
        default=[],
        help="run these, such as 'backup rollback:1'; repeatable",
    )
    add(
        "--jobs",
        type=int,
        default=2 * (os.cpu_count() or 1),
        help="sequences at a time, of about 1.5 GB each",
    )
    add("--limit", type=float, default=120.0, metavar="SECONDS", help="the longest wait (default: 120)")
    add("--no-shrink", action="store_true", help="do not search for the shortest sequence that fails alike")
    add("--keep-logs", action="store_true", help="also keep the logs of sequences that pass")
    add(
        "--logs",
        type=Path,
        default=Path("build/lifecycle"),
        metavar="FOLDER",
        help="default: build/lifecycle",
    )
    add("--source", type=Path, metavar="FOLDER", help="test the product of another checkout")
    return result


def selected(arguments: argparse.Namespace) -> dict[str, list[Step]]:
    """Return the sequences to run, by name."""
    named = [] if arguments.named is None else arguments.named or NAMED
    aged = [] if arguments.aged is None else arguments.aged or AGED
    return {
        **{f"steps-{number}": steps for number, steps in enumerate(arguments.steps, 1)},
        **{name: parse(NAMED[name]) for name in named},
        **{name: parse(AGED[name]) for name in aged},
        **{f"seed-{seed}": draw(seed, arguments.length) for seed in arguments.seeds},
    }
