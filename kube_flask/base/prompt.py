"""Read an answer from the terminal."""

import select
import sys
from typing import TextIO

from kube_flask.base.shell import StepFailed

POLL_S = 0.1


def ask(prompt: str, to: TextIO | None = None) -> str:
    """Print the prompt and return the answer without surrounding space, or "" at the end of the input.

    `input` misses a Ctrl-C that arrives between its prompt and its read. Python runs a signal's handler only between
    two system calls, so this wait consists of short ones.
    """
    print(prompt, end="", file=to, flush=True)
    while sys.stdin.isatty() and not select.select([sys.stdin], [], [], POLL_S)[0]:
        pass
    return sys.stdin.readline().strip()


def confirm(what: str, name: str) -> None:
    """Have the user type the name of the namespace or cluster in which something is deleted. Raises StepFailed."""
    if ask(f"{what} Type {name} to continue: ") != name:
        raise StepFailed("nothing was deleted", f"type {name} in a terminal, or add --yes")
