"""Ask the operator to confirm an action that cannot be undone."""

from __future__ import annotations

import select
import sys
from collections.abc import Callable

from ha.base.settings import Settings

__all__ = ["ask", "why_not_confirmed"]

POLL_S = 0.1


def ask(prompt: str) -> str:
    """Read a line like `input`, which misses a Ctrl-C that arrives between its prompt and its read.

    Python runs a signal's handler only between two system calls, so the wait for the line consists of short ones.
    """
    print(prompt, end="", flush=True)
    while sys.stdin and sys.stdin.isatty() and not select.select([sys.stdin], [], [], POLL_S)[0]:
        pass
    return input()


def why_not_confirmed(settings: Settings, prompt: Callable[[str], str], *, yes: bool) -> str | None:
    """Unless `yes`, prompt the operator to type the namespace. Return None if they did, else an error message.

    An installation and its copy have the same names for everything else.
    """
    if yes:
        return None
    try:
        typed = prompt(
            f"This is the namespace {settings.namespace}. Type {settings.namespace} to continue: "
        ).strip()
    except (EOFError, OSError):
        return "nothing was done: confirmation needs input; run this in a terminal, or with --yes"
    return None if typed and typed == settings.namespace else "nothing was done"
