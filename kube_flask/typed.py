"""Our own commands in what we say, so that they can be typed as they stand there."""

from __future__ import annotations

import os
import re
import shlex
import shutil
import sys
from pathlib import Path

__all__ = ["typed"]

COMMAND = re.compile(
    r"(?<![\w./-])kube-flask(?= (?:up|down|status|grow|rotate|images|synth|settings|chaos)\b)"
)


def typed(text: str) -> str:
    """Return the text with `kube-flask status` as it is, or with the program's path where PATH has none or another."""
    return COMMAND.sub(lambda _: _program(), text)


def _program() -> str:
    own, found = Path(sys.executable).with_name("kube-flask"), shutil.which("kube-flask")
    if not own.exists() or (found and os.path.samefile(found, own)):
        return "kube-flask"
    here = os.path.relpath(own)
    return shlex.quote(str(own) if here.startswith(os.pardir) else here)
