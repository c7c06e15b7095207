"""Every import path and public name of a release still works. CONTRIBUTING.md says which ones are public."""

import ast
import importlib
import io
import subprocess
import tarfile
from pathlib import Path

import pytest

from e2e.support.release import COMMIT, FIFTH, FIRST, FOURTH, SECOND, THIRD
from synth.aliases import MODULES, NAMES
from synth.toolchain import prepare

ROOT = Path(__file__).parents[2]
PROMISED = ("kube_flask", "synth", "chaos/checkers", "chaos/events.py")
BUILD_HOOK = "kube_flask.shipped"
"""Only hatchling runs this module, and no wheel has it."""


def public_names(commit):
    """Return module → the names in its `__all__` at that commit."""
    git = "git", "-C", ROOT
    paths = subprocess.run(
        [*git, "ls-tree", "--name-only", commit, *PROMISED], capture_output=True, check=False
    )
    if paths.returncode:
        pytest.skip(f"{commit[:7]} is not in the git history")
    archive = subprocess.check_output([*git, "archive", commit, *paths.stdout.split()])
    found = {}
    with tarfile.open(fileobj=io.BytesIO(archive)) as files:
        for file in files:
            if file.name.endswith(".py") and "/tests/" not in file.name:
                module = file.name.removesuffix(".py").removesuffix("/__init__").replace("/", ".")
                found[module] = declared(ast.parse(files.extractfile(file).read()))
    found.pop(BUILD_HOOK, None)
    return found


def declared(tree):
    for node in tree.body:
        if isinstance(node, ast.Assign) and ast.unparse(node.targets[0]) == "__all__":
            return ast.literal_eval(node.value)
    return []


@pytest.mark.parametrize(
    "commit", [COMMIT, FIFTH, FOURTH, THIRD, SECOND, FIRST], ids=lambda commit: commit[:7]
)
def test_released_names_can_be_imported(commit):
    prepare()
    missing = []
    for path, names in public_names(commit).items():
        module = importlib.import_module(path)
        missing += [f"{path}.{name}" for name in names if not hasattr(module, name)]
    assert missing == []


@pytest.mark.parametrize(("released", "present"), MODULES.items())
def test_a_module_alias_is_the_moved_module_itself(released, present):
    prepare()
    assert importlib.import_module(released) is importlib.import_module(present)
    assert importlib.import_module(present).__name__ == present


@pytest.mark.parametrize(("released", "present"), NAMES.items())
def test_a_name_alias_is_the_renamed_object_itself(released, present):
    prepare()
    old, new = (name.rpartition(".") for name in (released, present))
    assert getattr(importlib.import_module(old[0]), old[2]) is vars(importlib.import_module(new[0]))[new[2]]


def test_an_unknown_name_is_still_an_attribute_error():
    assert not hasattr(importlib.import_module("synth.checks"), "Unknown")
