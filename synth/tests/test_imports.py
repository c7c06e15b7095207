"""synth imports no command and no agent, and has no import cycle, not even inside functions."""

import ast
from graphlib import TopologicalSorter
from pathlib import Path

ROOT = Path(__file__).parents[2]
FILES = {
    ".".join(["kube_flask", *path.relative_to(ROOT).with_suffix("").parts]).removesuffix(".__init__"): path
    for path in (ROOT / "synth").rglob("*.py")
    if "tests" not in path.relative_to(ROOT).parts
}


def imported(path):
    for node in ast.walk(ast.parse(path.read_text())):
        if isinstance(node, ast.Import):
            yield from (alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            names = (f"{node.module}.{alias.name}" for alias in node.names)
            yield from (name if name in FILES else node.module for name in names)


IMPORTS = {module: set(imported(path)) for module, path in FILES.items()}


def test_no_other_folder_is_imported():
    folders = {path.parent.name for path in ROOT.glob("*/__init__.py")}
    assert "kube_flask" in folders
    ours = [(module, name) for module in IMPORTS for name in IMPORTS[module] if name.split(".")[0] in folders]
    assert ours
    found = [(module, name) for module, name in ours if name not in {*FILES, "kube_flask.typed"}]
    assert found == []


def test_there_is_no_import_cycle():
    """The sorter's CycleError lists the modules of a cycle."""
    assert set(TopologicalSorter(IMPORTS).static_order()) >= FILES.keys()
