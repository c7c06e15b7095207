"""Ask the operator to confirm an action that cannot be undone."""

from __future__ import annotations

import select
import sys
from collections.abc import Callable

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


def why_not_confirmed(name: str, prompt: Callable[[str], str], or_else: str = "") -> str | None:
    """Prompt the operator to type `name`. Return None if they did, else an error message.

    or_else: appended to the message when there is no terminal; says how to run the command without a prompt.
    """
    try:
        return None if prompt(f"Type {name} to continue: ").strip() == name else "nothing was done"
    except (EOFError, OSError):
        return f"confirmation needs input; run this in a terminal (kubectl exec -it){or_else}"
