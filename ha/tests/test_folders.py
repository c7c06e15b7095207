"""The folders of ha/ are layers. Each imports only from lower layers, so it can be read without the higher ones."""

from __future__ import annotations

import ast
from collections.abc import Iterator
from graphlib import TopologicalSorter
from pathlib import Path

import pytest

HA = Path(__file__).parents[1]
FOLDERS = (
    "commands",
    "node",
    "move",
    "decider",
    "site",
    "upgrade",
    "failover",
    "pods",
    "corruption",
    "pgpool",
    "backup",
    "loader",
    "databases",
    "postgres",
    "quorum",
    "net",
    "base",
    "status",
    "module",
)
"""The folders, from the highest layer to the lowest."""
FILES = {
    file: folder
    for folder in FOLDERS
    for file in (HA / folder).glob("**/*.py")
    if "tests" not in file.parts and file.name not in ("__main__.py", "conftest.py")
}


def _imported(file: Path) -> Iterator[Path]:
    """Yield the files of ha/ that a file imports, including imports inside functions."""
    for node in ast.walk(ast.parse(file.read_text())):
        if isinstance(node, ast.ImportFrom) and node.module and node.module.partition(".")[0] == "ha":
            module = HA.parent / node.module.replace(".", "/")
            for each in (*(module / name.name for name in node.names), module):
                if each.with_suffix(".py") in FILES:
                    yield each.with_suffix(".py")


IMPORTS = {file: set(_imported(file)) for file in FILES}


def test_every_folder_is_assigned_a_layer() -> None:
    assert {file.parts[len(HA.parts)] for file in HA.glob("*/**/*.py")} == {*FOLDERS, "tests"}


@pytest.mark.parametrize("folder", FOLDERS)
def test_a_folder_uses_only_those_below_it(folder: str) -> None:
    above = FOLDERS[: FOLDERS.index(folder)]
    files = [file for file, of in FILES.items() if of == folder]
    assert files
    assert [f"{file} -> {other}" for file in files for other in IMPORTS[file] if FILES[other] in above] == []


def test_there_is_no_import_cycle() -> None:
    TopologicalSorter(IMPORTS).prepare()
