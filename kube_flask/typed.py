"""Rewrites `kube-flask ...` commands in messages so that the user can copy and run them."""

import os
import re
import shlex
import shutil
import sys
from pathlib import Path

from kube_flask.commands import COMMANDS

__all__ = ["typed"]

COMMAND = re.compile(rf"(?<![\w./-])kube-flask(?= (?:{'|'.join(command.name for command in COMMANDS)})\b)")


def typed(text: str) -> str:
    """Replace `kube-flask` in suggested commands with this program's path, unless PATH already resolves to it."""
    return COMMAND.sub(lambda _: _program(), text)


def _program() -> str:
    own, found = Path(sys.executable).with_name("kube-flask"), shutil.which("kube-flask")
    if not own.exists() or (found and os.path.samefile(found, own)):
        return "kube-flask"
    here = os.path.relpath(own)
    return shlex.quote(str(own) if here.startswith(os.pardir) else here)
