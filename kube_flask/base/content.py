"""Hash the inputs of a build, so that it can be skipped when they have not changed."""

import hashlib
import os
from collections.abc import Iterable
from pathlib import Path

IGNORED = frozenset({"__pycache__", "tests", ".mypy_cache", ".pytest_cache", ".ruff_cache", "node_modules"})
NOT_CODE = frozenset({"README.md", "conftest.py"})
MODEL_CHECKER = "ha/quorum/model"
"""These are excluded from the images by .dockerignore, so editing them must not change the images' tags."""
KEY_LENGTH = 12


def files_of(path: Path) -> list[Path]:
    """Return the files under a folder (or the file itself) that are build inputs, sorted."""
    if path.is_file():
        return [path]
    found: list[Path] = []
    for folder, below, names in os.walk(path):
        below[:] = [name for name in set(below) - IGNORED if not Path(folder, name).match(MODEL_CHECKER)]
        found += (Path(folder, name) for name in set(names) - IGNORED - NOT_CODE if not name.endswith(".pyc"))
    return sorted(file for file in found if file.is_file())


def content_key(paths: Iterable[Path], *also: str, root: Path) -> str:
    """Return a short hash of names (relative to `root`), modes and bytes of all files under `paths`, and of `also`.

    Raises:
        FileNotFoundError: one of the paths does not exist.

    """
    digest = hashlib.sha256()
    for path in paths:
        if not path.exists():
            raise FileNotFoundError(path)
        for file in files_of(path):
            status = file.stat()
            mode = "x" if status.st_mode & 0o100 else "-"
            digest.update(f"{file.relative_to(root)}\0{mode}\0{status.st_size}\0".encode())
            digest.update(file.read_bytes())
    for text in also:
        digest.update(b"\0" + text.encode())
    return digest.hexdigest()[:KEY_LENGTH]


class Stamp:
    """A file with the content key of a finished build. It is written last, so an interrupted build has none."""

    def __init__(self, path: Path) -> None:
        self.path = path

    def matches(self, key: str) -> bool:
        """Return whether a build with this content key has finished."""
        return self.path.exists() and self.path.read_text() == key

    def clear(self) -> None:
        """Remove the stamp. Call this before changing the build's output."""
        self.path.unlink(missing_ok=True)

    def write(self, key: str) -> None:
        """Mark the build as finished, atomically."""
        self.path.parent.mkdir(parents=True, exist_ok=True)
        draft = self.path.with_suffix(".draft")
        draft.write_text(key)
        draft.rename(self.path)
