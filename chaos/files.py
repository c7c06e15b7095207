"""Writes results files and generated pages, so that an interruption leaves either the old or the new content."""

import os
from pathlib import Path


def write_atomically(path: Path, text: str) -> None:
    """Replace a file's content, and create its folder if necessary."""
    path.parent.mkdir(parents=True, exist_ok=True)
    draft = path.with_name(f".{path.name}.new")
    with draft.open("w") as file:
        file.write(text)
        file.flush()
        os.fsync(file.fileno())
    draft.replace(path)


def append_atomically(path: Path, lines: str) -> None:
    """Add lines to a file. A plain append could leave half a line if the process is killed."""
    write_atomically(path, (path.read_text() if path.exists() else "") + lines)
