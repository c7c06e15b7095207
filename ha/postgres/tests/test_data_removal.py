"""Data is deleted in one place, with a reason, and is otherwise set aside and reported."""

from __future__ import annotations

import ast
import logging
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from ha.postgres.data_directory import Volume, new_tablespace_paths
from ha.postgres.data_removal import (
    ByOperator,
    InRepository,
    NeverAcknowledged,
    NoKnownCopy,
    OnInstance,
    remove_data,
    set_aside_data,
)
from ha.postgres.set_aside_report import SetAsideReport
from ha.postgres.tablespaces import bytes_in

HA = Path(__file__).parents[2]
COPY, NO_COPY = OnInstance("postgres-2"), NoKnownCopy("no copy is known")
NOT_DATA = {
    "backup/s3/s3_server.py": {"self._parts", "self._parts / upload", "upload"},
    "postgres/config/trial_start.py": {"folder"},
    "postgres/data_directory.py": {"slot"},
    "postgres/slots/archive_slot.py": {"_folder(settings)"},
    "site/retire.py": {"slot"},
    "upgrade/pg_upgrade.py": {"self._work.new / OUTPUT"},
}
"""The directory trees that other files remove: uploads, links to data, replication slots and pg_upgrade's logs."""


def tree_removals(source: str) -> Iterator[str]:
    """Yield the argument of each rmtree, and each other piece of code that can remove a directory tree."""
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Call) and re.search(r"(rmtree|_remove_folder)$", ast.unparse(node.func)):
            yield ast.unparse(node.args[0])
        elif isinstance(node, ast.alias) and node.name in ("rmtree", "_remove_folder"):
            yield node.name
        elif isinstance(node, ast.Constant) and re.match(r"(rm$|rm -|--?delete$|--delta$)", str(node.value)):
            yield node.value
        elif (
            isinstance(node, ast.For)
            and re.search(r"\b(walk|rglob)\(|\*\*", ast.unparse(node.iter))
            and re.search(r"\bunlink\b|os\.remove\b", ast.unparse(node))
        ):
            yield ast.unparse(node.iter)


def test_no_other_code_deletes_a_data_directory() -> None:
    sources = {
        str(file.relative_to(HA)): file.read_text() for file in HA.rglob("*.py") if "tests" not in file.parts
    }
    found = {
        (name, what)
        for name, source in sources.items()
        if name != "postgres/data_removal.py"
        and re.search(r"rmtree|_remove_folder|walk\(|rglob|\*\*/|\Wrm\W|-del", source)
        for what in tree_removals(source)
        if what not in NOT_DATA.get(name, ())
    }
    assert found == set(), "call ha.postgres.data_removal.remove_data"


@pytest.mark.parametrize(
    "source",
    [
        "shutil.rmtree(volume.pgdata)",
        "from shutil import rmtree as drop",
        "data_removal._remove_folder(volume.aside, beat)",
        "run(['rm', '-rf', str(data)])",
        "for file in data.rglob('*'): file.unlink()",
    ],
)
def test_that_check_finds_a_deletion(source: str) -> None:
    assert list(tree_removals(source))


def make_data(folder: Path, mark: str = "17", space: Path | None = None) -> Path:
    (folder / "pg_tblspc").mkdir(parents=True)
    (folder / "PG_VERSION").write_text(mark)
    if space:
        (folder / "pg_tblspc" / "16384").symlink_to(space)
        (space / "PG_17_1").mkdir(parents=True, exist_ok=True)
        (space / "PG_17_1" / "table").write_bytes(b"x" * 2**20)
    return folder


def marks(root: Path) -> list[str]:
    return [(data / "PG_VERSION").read_text() for data in set_aside_data(root)]


@pytest.mark.parametrize(
    ("reason", "named"),
    [
        (COPY, "postgres-2"),
        (InRepository("20261218-210405-3f9c"), "20261218-210405-3f9c"),
        (NeverAcknowledged("an unfinished copy"), "an unfinished copy"),
        (ByOperator("ha restore --done"), "ha restore --done"),
    ],
)
def test_a_deletion_logs_one_decision_with_its_reason(tmp_path, caplog, reason, named) -> None:
    caplog.set_level(logging.INFO)
    data = make_data(tmp_path / "pgdata")
    for _ in range(2):
        remove_data(data, reason)
    [line] = caplog.messages
    assert line.startswith("decision delete pgdata: ")
    assert named in line
    assert list(tmp_path.iterdir()) == []


def test_data_that_is_set_aside_replaces_no_earlier_data(tmp_path: Path) -> None:
    for mark in "abc":
        remove_data(make_data(tmp_path / "pgdata", mark), NO_COPY)
    assert marks(tmp_path) == ["a", "b", "c"]


def test_a_tablespace_is_removed_with_the_last_data_that_uses_it(tmp_path: Path) -> None:
    space = tmp_path / "fast"
    old, new = (make_data(tmp_path / name, space=space) for name in ("pgdata.before", "pgdata"))
    remove_data(new, COPY)
    assert bytes_in(old) >= 2**20
    remove_data(old, COPY)
    assert list(space.iterdir()) == [], "the location itself belongs to the user"


@pytest.mark.parametrize("name", ["pgdata", "pgdata.aside"])
def test_a_tablespace_inside_pgdata_stays_with_its_data_and_counts_once(tmp_path: Path, name: str) -> None:
    volume = Volume(tmp_path)
    make_data(volume.pgdata, space=volume.pgdata / "inner").rename(tmp_path / name)
    remove_data(tmp_path / name, NO_COPY)
    make_data(volume.pgdata, space=volume.pgdata / "inner")
    assert (volume.before / "pg_tblspc" / "16384").resolve() == volume.before / "inner"
    assert bytes_in(volume.before) // 2**20 == 1
    remove_data(volume.before, COPY)
    assert (volume.pgdata / "inner" / "PG_17_1" / "table").exists()


def test_a_clone_gets_new_tablespace_directories_and_spares_those_of_set_aside_data(tmp_path: Path) -> None:
    volume = Volume(tmp_path)
    [first] = new_tablespace_paths(volume.spaces, {"/var/fast": 16384}).values()
    remove_data(make_data(volume.pgdata, space=first), NO_COPY)
    [second] = new_tablespace_paths(volume.spaces, {"/var/fast": 16384}).values()
    second.mkdir(parents=True)
    volume.clear_incoming()
    assert ((first / "PG_17_1" / "table").exists(), second.parent.exists()) == (True, False)


@pytest.mark.parametrize(("reason", "kept"), [(COPY, []), (NO_COPY, ["clone", "old"])])
def test_a_volume_that_gives_up_its_data_looks_new(tmp_path, reason, kept) -> None:
    volume = Volume(tmp_path)
    make_data(volume.pgdata, "clone")
    make_data(volume.aside, "old")
    (tmp_path / "vote.json").touch()
    volume.give_up(reason)
    assert (volume.empty, volume.aside.exists(), volume.record.rewinding) == (True, False, False)
    assert (marks(tmp_path), list(tmp_path.glob("vote.*"))) == (kept, [])


def test_initdb_or_a_restore_sets_aside_data_that_has_lost_its_pg_version(tmp_path: Path) -> None:
    volume = Volume(tmp_path)
    (volume.pgdata / "base").mkdir(parents=True)
    make_data(volume.incoming)
    volume.adopt_incoming()
    assert ((volume.before / "base").exists(), volume.aside.exists()) == (True, False)


def test_the_old_version_stays_between_the_two_renames_of_an_upgrade(tmp_path: Path) -> None:
    volume = Volume(tmp_path)
    old, new = (make_data(volume.upgrade / name) for name in ("old", "new"))
    volume.drop_aside(COPY)
    assert old.exists()
    new.rename(volume.pgdata)
    volume.drop_aside(COPY)
    assert not volume.upgrade.exists()


def test_the_status_names_set_aside_data_with_its_size_and_the_command(tmp_path: Path) -> None:
    report = SetAsideReport("postgres-1", tmp_path)
    remove_data(make_data(tmp_path / "pgdata", space=tmp_path / "fast"), NO_COPY)
    report.refresh()
    [warning] = report.warnings
    assert re.match(r"postgres-1 has set aside pgdata.before \(1 MB\).*`kube-flask restore --done`", warning)
    remove_data(tmp_path / "pgdata.before", COPY)
    report.refresh()
    assert report.warnings == ()
