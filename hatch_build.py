"""Selects the files of the wheel and the sdist: only those that git tracks. hatchling runs it (pyproject.toml).

The wheel's only top-level name is `kube_flask`. In a checkout, its subpackages `synth` and `chaos` are symbolic links
to the top-level folders.
"""

import os
import subprocess
from pathlib import Path
from typing import Any

import pathspec
from hatchling.builders.hooks.plugin.interface import BuildHookInterface

__all__ = ["Shipped"]

IN_WHEEL = {
    "": ("kube_flask",),
    "kube_flask/": ("chaos", "synth"),
    "kube_flask/data/": ("app", "compose", "dist", "ha", ".dockerignore", "Dockerfile"),
}
"""The repository's paths, by the folder that holds them in the wheel. The data is what the images are built from."""
ONLY_IN_SDIST = (".gitignore", "LICENSE", "README.md", "hatch_build.py", "pyproject.toml")
DEVELOPMENT_ONLY = ("ha/quorum/model/", "kube_flask/clone.sh")
PUBLISHED_IMAGES = "KUBE_FLASK_PUBLISHED_IMAGES"
"""The environment variable in which the release workflow names the file with the images that it has pushed."""


class Shipped(BuildHookInterface[Any]):
    """The build hook that lists every file of the wheel or the sdist."""

    PLUGIN_NAME = "custom"

    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        """Add the files to the build. An editable install uses them in place."""
        if version == "editable":
            return
        root, include = Path(self.root), build_data["force_include"]
        if self.target_name == "sdist":
            parts = (*(part for parts in IN_WHEEL.values() for part in parts), *ONLY_IN_SDIST)
            include |= {name: name for name in tracked(root, parts)}
            return
        for folder, parts in IN_WHEEL.items():
            include |= {name: folder + name for name in tracked(root, parts)}
        if images := os.environ.get(PUBLISHED_IMAGES):
            include[images] = "kube_flask/synth/settings/published_images.json"


def tracked(root: Path, parts: tuple[str, ...]) -> list[str]:
    """Return the files below the paths in `parts` that git tracks, without tests and development tools.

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
    names = [
        name for name in names if not name.startswith(DEVELOPMENT_ONLY) and Path(name).name != "conftest.py"
    ]
    return sorted(name for name in names if (root / name).is_file() and "tests" not in Path(name).parts)
