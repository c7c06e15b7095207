import re
import runpy
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest

from kube_flask.base.content import KEY_LENGTH, MODEL_CHECKER, Stamp, content_key


@pytest.fixture
def tree(tmp_path: Path) -> Path:
    folder = tmp_path / "app"
    (folder / "tests").mkdir(parents=True)
    (folder / "a.py").write_text("a")
    (folder / "tests" / "test_a.py").write_text("t")
    return folder


def key(tree: Path, *also: str) -> str:
    return content_key([tree], *also, root=tree.parent)


def test_same_content_same_key(tree: Path) -> None:
    assert key(tree) == key(tree)
    assert len(key(tree)) == KEY_LENGTH


@pytest.mark.parametrize("change", ["edit", "add", "rename", "mode", "delete"])
def test_every_change_changes_the_key(tree: Path, change: str) -> None:
    before, file = key(tree), tree / "a.py"
    match change:
        case "edit":
            file.write_text("b")
        case "add":
            (tree / "b.py").write_text("")
        case "rename":
            file.rename(tree / "c.py")
        case "mode":
            file.chmod(0o755)
        case "delete":
            file.unlink()
    assert key(tree) != before


@pytest.mark.parametrize(
    "path", ["tests/test_b.py", "__pycache__/a.pyc", "a.pyc", "README.md", "conftest.py"]
)
def test_files_that_no_image_contains_do_not_change_the_key(tree: Path, path: str) -> None:
    before = key(tree)
    (tree / path).parent.mkdir(exist_ok=True)
    (tree / path).write_text("x")
    assert key(tree) == before


@pytest.mark.parametrize(
    ("folder", "counts"), [(MODEL_CHECKER, False), ("ha/model", True), ("ha/quorum", True)]
)
def test_only_the_model_checker_is_left_out(tmp_path: Path, folder: str, counts: bool) -> None:
    (tmp_path / folder).mkdir(parents=True)
    before = key(tmp_path / "ha")
    (tmp_path / folder / "rules.py").write_text("x")
    assert (key(tmp_path / "ha") != before) is counts


def test_the_model_checker_is_not_shipped_and_no_shipped_code_imports_it(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    root = Path(__file__).parents[3]
    assert MODEL_CHECKER in (root / ".dockerignore").read_text().splitlines()
    # Stub hatchling, which is installed only in the isolated environment of a build.
    hooks = SimpleNamespace(BuildHookInterface=list)
    monkeypatch.setitem(sys.modules, "hatchling.builders.hooks.plugin.interface", hooks)
    names = runpy.run_path(str(root / "hatch_build.py"))["tracked"](root, ("ha",))
    assert "ha/quorum/vote.py" in names
    assert [name for name in names if name.startswith(MODEL_CHECKER)] == []
    imports = re.compile(r"^\s*(from|import) ha\.quorum(\.| import .*\b)model\b", re.MULTILINE)
    assert [
        name for name in names if name.endswith(".py") and imports.search((root / name).read_text())
    ] == []


def test_extra_strings_change_the_key(tree: Path) -> None:
    assert len({key(tree), key(tree, "a"), key(tree, "b"), key(tree, "a", "b"), key(tree, "ab")}) == 5


def test_a_missing_input_is_an_error(tmp_path: Path) -> None:
    with pytest.raises(FileNotFoundError):
        content_key([tmp_path / "none"], root=tmp_path)


def test_a_stamp_matches_only_its_own_key(tmp_path: Path) -> None:
    stamp = Stamp(tmp_path / "deep" / "x.key")
    assert not stamp.matches("1")
    stamp.write("1")
    assert stamp.matches("1")
    assert not stamp.matches("2")
    stamp.clear()
    assert not stamp.matches("1")
