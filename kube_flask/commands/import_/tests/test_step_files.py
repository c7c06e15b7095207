"""A step's edits change only their keys, can be repeated, and can be taken back."""

import subprocess
from pathlib import Path

import pytest
import yaml

from kube_flask.commands.import_.documents import parse_values
from kube_flask.commands.import_.step_files import Edit, apply, step_file, undo
from kube_flask.commands.import_.yaml_edit import ValuesDumper
from kube_flask.synth.settings.sources import UsageError

STEP, FILE = Path("step.yaml"), Path("a.yaml")
OBJECT = "apiVersion: v1\nkind: K\nmetadata: {name: %s}\n"
SET = {"set": {"a.b": 0}}


@pytest.fixture(autouse=True)
def _folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def prepare(content, **edit):
    FILE.write_bytes(content.encode())
    STEP.write_text(step_file(STEP, [Edit(str(FILE), **edit)]))


@pytest.mark.parametrize(
    ("before", "edit", "after"),
    [
        ("# 1\na:\n  b: 2  # 2\n# 3\nc: 16.10\n", SET, "# 1\na:\n  b: 0  # 2\n# 3\nc: 16.10\n"),
        ("a:\n    c: |\n      x\n\n# 1\nd: 1", SET, "a:\n    c: |\n      x\n    b: 0\n\n# 1\nd: 1"),
        ("c: 1 # 1\r\n", SET, "c: 1 # 1\r\na:\r\n  b: 0\r\n"),
        ("a: {c: '1e3', d: 010} # 1\n", SET, "a: {c: '1e3', d: 010, b: 0} # 1\n"),
        ("a:\nc: 1\n", SET, "a:\n  b: 0\nc: 1\n"),
        ("# only a comment\n", SET, "# only a comment\na:\n  b: 0\n"),
        ("a: &x\n  b: 1\nc: *x\n", SET, "a:\n  b: 0\nc:\n  b: 1\n"),
        ("x: &x\n  a: {c: 1}\n<<: *x\n", SET, None),
        ("a:\n  b: 1\n# 1\nc: 1\n", {"remove": ["a", "d.e"]}, "# 1\nc: 1\n"),
        ("a:\n  b: 1\n", {"remove": ["a.b"]}, "a:\n  {}\n"),
        ("a:\n  - b: 1 # 1\n    c: 2\n", {"remove": ["a[0].b"], "set": {"a[0].d": 3}}, None),
        ("a:\n- b: 1\n", {"set": {"a[1]": {"b": "0"}}}, "a:\n- b: 1\n- b: '0'\n"),
        (
            "a:\n  # 1\n  b: |\n    x\nc: 1\n",
            {"nest": {"a": "n"}},
            "a:\n  n:\n    # 1\n    b: |\n      x\nc: 1\n",
        ),
        (f"{OBJECT % 'x'}---\n{OBJECT % 'z'}", {"object": "K/x/n", "set": {"a": 1}}, None),
    ],
)
def test_an_edit_is_made_once_and_undone(before, edit, after):
    prepare(before, **edit)
    apply(STEP)
    once = FILE.read_bytes().decode()
    assert once == after if after else once != before
    apply(STEP)
    assert FILE.read_bytes().decode() == once
    undo(STEP)
    assert FILE.read_bytes().decode() == before


def test_an_edit_keeps_inherited_values_and_other_objects():
    prepare(f"{OBJECT % 'x'}x: &x\n  a: {{c: 1}}\n<<: *x\n---\n{OBJECT % 'z'}", object="K/x", **SET)
    apply(STEP)
    first, second = yaml.safe_load_all(FILE.read_text())
    assert (first["a"], first["x"], second.get("a")) == ({"c": 1, "b": 0}, {"a": {"c": 1}}, None)


def test_undo_keeps_what_the_user_changed_meanwhile():
    prepare("move:\n  from: a\nc: 1\n", remove=["move"])
    apply(STEP)
    FILE.write_text("c: 2\n")
    undo(STEP)
    assert FILE.read_text() == "c: 2\nmove:\n  from: a\n"


def test_only_the_owner_reads_the_saved_text_and_git_ignores_it():
    prepare("password: a\n", **SET)
    FILE.chmod(0o640)
    assert "passwords" in apply(STEP)[0]
    assert (Path("saved").stat().st_mode & 0o777, FILE.stat().st_mode & 0o777) == (0o700, 0o640)
    subprocess.run(["git", "init", "--quiet"], check=True)
    added = subprocess.check_output(["git", "add", "--dry-run", "saved"], text=True)
    assert added == "add 'saved/.gitignore'\n"


def test_an_error_changes_no_file():
    FILE.write_text("c: 1\n")
    STEP.write_text(step_file(STEP, [Edit(str(FILE), **SET), Edit(str(FILE), "K/missing", **SET)]))
    with pytest.raises(UsageError, match="has no K/missing"):
        apply(STEP)
    with pytest.raises(UsageError, match="is not a step's file"):
        apply(FILE)
    assert FILE.read_text() == "c: 1\n"


def test_undo_without_the_saved_text_does_not_report_success():
    prepare("a: {b: 0}\n", **SET)
    with pytest.raises(UsageError, match="another checkout"):
        undo(STEP)


def test_values_for_helm_keep_their_types():
    values = parse_values("{a: '1e3', b: 'y', c: 16.10, d: [true, null]}", "")
    dumped = " ".join(yaml.dump(values, Dumper=ValuesDumper).split())
    assert dumped == '"a": "1e3" "b": "y" "c": 16.10 "d": - true - null'
