"""Select the files of the wheel and the sdist: only those that git tracks.

hatchling calls `Shipped` at each build (pyproject.toml). The repository's folders go into the wheel as data below
`kube_flask/platform`, so that no top-level `app` or `synth` package is installed. `kube_flask.unpacked` reads them.

The cdk8s library needs `synth` in the user's own process, where that name may be taken. The wheel therefore has a
second copy, `kube_flask._synth`, whose imports are rewritten, as pip does for the packages that it vendors.
"""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import tempfile
from pathlib import Path
from typing import Any

import pathspec
from hatchling.builders.hooks.plugin.interface import BuildHookInterface

__all__ = ["Shipped"]

PLATFORM = (
    "app",
    "chaos",
    "cluster",
    "compose",
    "dist",
    "ha",
    "synth",
    "wheels",
    ".dockerignore",
    "Dockerfile",
)
"""The code that the `kube-flask` command runs, and the sources of its images."""
PROGRAM = "kube_flask"
HERE = f"{PROGRAM}/shipped.py"
SOURCE = (".gitignore", "LICENSE", "README.md", "pyproject.toml")
"""The additional files that an sdist needs to build a wheel."""
MODEL_CHECKER = "ha/quorum/model/"
"""The model checker is left out of the package, because it is a development tool that nothing imports at run time."""
LIBRARY = f"{PROGRAM}/_synth"
SYNTH_IMPORT = re.compile(rb"^( *from )synth(?=[. ])", re.MULTILINE)
EMBEDDED = "create_secret.py"
"""The library copies this script into a ConfigMap and never imports it, so its text must not change."""
PUBLISHED_IMAGES = "KUBE_FLASK_PUBLISHED_IMAGES"
"""The environment variable in which the release workflow names the file with the images that it has pushed."""


class Shipped(BuildHookInterface[Any]):
    """The build hook that lists every file of the wheel or the sdist."""

    PLUGIN_NAME = "custom"
    _staging: Path | None = None

    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        """Add the files to the build. An editable install uses them in place."""
        if version == "editable":
            return
        include = build_data["force_include"]
        if self.target_name == "sdist":
            include |= {name: name for name in tracked(Path(self.root), (PROGRAM, *PLATFORM, *SOURCE))}
            return
        include |= {name: f"{PROGRAM}/platform/{name}" for name in tracked(Path(self.root), PLATFORM)}
        self._staging = Path(tempfile.mkdtemp(prefix="kube-flask-wheel-"))
        for name in tracked(Path(self.root), (PROGRAM, "synth")):
            if name != HERE:
                target = re.sub("^synth", LIBRARY, name)
                _copy_with_private_imports(Path(self.root, name), self._staging / target)
                include[str(self._staging / target)] = target
        if images := os.environ.get(PUBLISHED_IMAGES):
            for package in (f"{PROGRAM}/platform/synth", LIBRARY):
                target = f"{package}/settings/published_images.json"
                _copy_with_private_imports(Path(images), self._staging / target)
                include[str(self._staging / target)] = target

    def finalize(self, version: str, build_data: dict[str, Any], artifact_path: str) -> None:
        """Remove the rewritten copies."""
        if self._staging:
            shutil.rmtree(self._staging)


def _copy_with_private_imports(source: Path, target: Path) -> None:
    """Copy a file. In a Python module, `from synth...` becomes `from kube_flask._synth...`."""
    target.parent.mkdir(parents=True, exist_ok=True)
    shutil.copy(source, target)
    if source.suffix == ".py" and source.name != EMBEDDED:
        private = LIBRARY.replace("/", ".").encode()
        target.write_bytes(SYNTH_IMPORT.sub(rb"\1" + private, source.read_bytes()))


def tracked(root: Path, parts: tuple[str, ...]) -> list[str]:
    """Return the files below the paths in `parts` that git tracks, without tests and the model checker.

    A tree without `.git` is an sdist or a downloaded archive, so it originally held only tracked files. In such a tree,
    .gitignore excludes what was generated since, such as `.venv` and compiled files.
    """
    if (root / ".git").exists():
        # safe.directory lets git read a checkout that another user owns, as in a container.
        git = ["git", "-c", "safe.directory=*", "-C", str(root), "ls-files", "-z", "--", *parts]
        names = subprocess.run(git, check=True, stdout=subprocess.PIPE).stdout.decode().split("\0")
    else:
        ignored = pathspec.GitIgnoreSpec.from_lines((root / ".gitignore").read_text().splitlines())
        found = [path for part in parts for path in ((root / part), *(root / part).rglob("*"))]
        names = [name for path in found if not ignored.match_file(name := os.path.relpath(path, root))]
    names = [name for name in names if not name.startswith(MODEL_CHECKER)]
    return sorted(name for name in names if (root / name).is_file() and "tests" not in Path(name).parts)
