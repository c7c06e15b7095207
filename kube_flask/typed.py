"""Rewrites `kube-flask ...` commands in messages so that the user can copy and run them."""

import os
import re
import shlex
import shutil
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from kube_flask.commands import COMMANDS

__all__ = ["SELECTING_OPTIONS", "suggesting", "typed"]

NAMES = "|".join(command.name for command in COMMANDS)
COMMAND = re.compile(rf"(?<![\w./-])kube-flask(?= (?:{NAMES})\b)")
SUGGESTION = re.compile(rf"\bkube-flask ({NAMES})\b(?=((?:(?!kube-flask (?:{NAMES})\b)[^`\n])*))")
"""Captures a command's name, and the text up to the end of its line or quotation, or up to the next command."""
CLUSTER, INSTALLATION = ("--kubeconfig", "--context"), ("--namespace", "--name")
WITHOUT_SELECTION = ("init", "import", "site", "up", "down", "synth", "images", "settings", "chaos")
SELECTING_OPTIONS = {
    command.name: CLUSTER if command.name == "deploy" else CLUSTER + INSTALLATION
    for command in COMMANDS
    if command.name not in WITHOUT_SELECTION
}
"""The commands that act on one installation, and the options that select it."""

_selections: list[Sequence[str]] = [()]


@contextmanager
def suggesting(options: Sequence[str]) -> Iterator[None]:
    """Make `typed` repeat these options and their values. A bare command could choose another installation."""
    _selections.append(options)
    try:
        yield
    finally:
        _selections.pop()


def typed(text: str) -> str:
    """Complete the suggested commands: with the options of `suggesting`, and with this program's path if needed."""
    return COMMAND.sub(lambda _: _program(), SUGGESTION.sub(_with_options, text))


def _with_options(suggestion: re.Match[str]) -> str:
    name, rest = suggestion.groups()
    options = _selections[-1]
    words: list[str] = []
    for option, value in zip(options[::2], options[1::2], strict=True):
        spelled = "--installation" if (name, option) == ("backup", "--name") else option
        # A command that names its namespace means another installation, or has all that it needs.
        settled_by = f"{spelled}|--namespace" if option in INSTALLATION else option
        if option in SELECTING_OPTIONS.get(name, ()) and not re.search(rf" ({settled_by})[ =]", rest):
            words += spelled, value
    return shlex.join(["kube-flask", name, *words])


def _program() -> str:
    own, found = Path(sys.executable).with_name("kube-flask"), shutil.which("kube-flask")
    if not own.exists() or (found and os.path.samefile(found, own)):
        return "kube-flask"
    here = os.path.relpath(own)
    return shlex.quote(str(own) if here.startswith(os.pardir) else here)
