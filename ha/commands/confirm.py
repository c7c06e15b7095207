"""Have a person confirm what cannot be undone."""

from __future__ import annotations

from collections.abc import Callable

__all__ = ["disagrees"]


def disagrees(name: str, ask: Callable[[str], str], or_else: str = "") -> str | None:
    """Ask for a name to be typed; return None when it was, else why nothing is done.

    or_else: how to do it without a person.
    """
    try:
        return None if ask(f"Type {name} to go on: ").strip() == name else "nothing was done"
    except EOFError:
        return f"nobody answers; run it in a terminal (kubectl exec -it){or_else}"
