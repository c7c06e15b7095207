"""The folders of kube_flask/ are layers. Each imports only from lower layers, so it can be read without the others."""

import ast
import subprocess
import sys
from collections.abc import Iterator
from graphlib import TopologicalSorter
from pathlib import Path

import pytest

from kube_flask.base.paths import IMPORT_ROOT, PACKAGE
from kube_flask.commands import COMMANDS

FOLDERS = ("commands", "gke", "kind", "images", "offline", "installation", "base")
"""From the highest layer to the lowest. All may use synth, and chaos may use all but `commands`."""
FILES = {
    file: folder
    for folder in ("chaos", *FOLDERS, "synth")
    for file in (PACKAGE / folder).glob("**/*.py")
    if "tests" not in file.parts and file.name != "conftest.py"
}


def _imported(file: Path) -> Iterator[Path]:
    """Yield the files of the package that a file imports, including imports inside functions."""
    for node in ast.walk(ast.parse(file.read_text())):
        if isinstance(node, ast.ImportFrom) and node.module and node.module.startswith("kube_flask."):
            module = IMPORT_ROOT / node.module.replace(".", "/")
            for each in (*(module / name.name for name in node.names), module):
                if each.with_suffix(".py") in FILES:
                    yield each.with_suffix(".py")


IMPORTS = {file: set(_imported(file)) for file in FILES}


def uses(folder: str, others: tuple[str, ...]) -> list[str]:
    files = [file for file, of in FILES.items() if of == folder]
    assert files
    return [f"{file} -> {other}" for file in files for other in IMPORTS[file] if FILES[other] in others]


def test_every_folder_is_assigned_a_layer() -> None:
    assert {file.parent.name for file in PACKAGE.glob("*/*.py")} == {*FILES.values(), "tests"}


@pytest.mark.parametrize("folder", FOLDERS[1:])
def test_a_folder_uses_only_those_below_it(folder: str) -> None:
    assert uses(folder, ("chaos", *FOLDERS[: FOLDERS.index(folder)])) == []


def test_synth_uses_no_other_folder_and_chaos_no_command() -> None:
    assert uses("synth", ("chaos", *FOLDERS)) + uses("chaos", ("commands",)) == []


def test_there_is_no_import_cycle() -> None:
    TopologicalSorter({file: IMPORTS[file] for file in FILES if FILES[file] in FOLDERS}).prepare()


@pytest.mark.full
def test_ruff_holds_all_that_the_chaos_clients_import_in_a_pod_to_its_python() -> None:
    files, new = set[Path](), {PACKAGE / "chaos/targets/clients_in_pod.py"}
    only_for_annotations = {PACKAGE / "chaos/experiment.py"}
    while new:
        files |= new
        new = {other for file in new for other in IMPORTS[file]} - files - only_for_annotations

    def is_held(file: Path) -> bool:
        ruff = [sys.executable, "-m", "ruff", "check", f"--stdin-filename={file.resolve()}"]
        newer_syntax = "try: pass\nexcept A, B: pass\n"
        done = subprocess.run(
            ruff, input=newer_syntax, cwd=IMPORT_ROOT, capture_output=True, text=True, check=False
        )
        return "on Python 3.13" in done.stdout

    assert [file for file in files if not is_held(file)] == []
    assert not is_held(PACKAGE / "__main__.py")


def test_a_commands_module_is_named_after_it() -> None:
    for command in COMMANDS:
        assert command.module.removesuffix(".command").removesuffix("_") == command.name
