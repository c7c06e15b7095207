"""Ask the operator to confirm an action that cannot be undone."""

from __future__ import annotations

from collections.abc import Callable

__all__ = ["why_not_confirmed"]


def why_not_confirmed(name: str, prompt: Callable[[str], str], or_else: str = "") -> str | None:
    """Prompt the operator to type `name`. Return None if they did, else an error message.

    or_else: appended to the message when there is no terminal; says how to run the command without a prompt.
    """
    try:
        return None if prompt(f"Type {name} to continue: ").strip() == name else "nothing was done"
    except (EOFError, OSError):
        return f"confirmation needs input; run this in a terminal (kubectl exec -it){or_else}"
