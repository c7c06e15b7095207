"""Restores from a damaged repository, with the image's PostgreSQL and pgBackRest and the built-in S3 server.

The history: row 1, a full backup, row 2, a full backup, row 3, an incremental backup, row 4, the restore point, row 5,
a failover, row 6. Each row has its own WAL segment.
"""

import json
import re
import shutil
import tempfile
from pathlib import Path

import pytest

from ha.backup.tests.restore_pods import LINEAGE, pod

pytestmark = [pytest.mark.full, pytest.mark.backup]

STEPS = "python3", "-m", "ha.backup.tests.damage_steps"
OLD, NEW, INCREMENTAL = range(3)
ALL_ROWS = [1, 2, 3, 4, 5, 6]


def garbled(content):
    middle = len(content) // 2
    return content[:middle] + bytes([content[middle] ^ 1]) + content[middle + 1 :]


DAMAGE = {
    "missing": None,
    "empty": lambda content: b"",
    "truncated": lambda content: content[: len(content) // 2],
    "garbled": garbled,
    "overwritten": lambda content: content[::-1],
}


class Repository:
    def __init__(self, folder, labels, segments, restoring_pod):
        self.folder, self.labels, self.segments, self._pod = folder, labels, segments, restoring_pod
        self.originals = {}

    def damage(self, pattern, how):
        files = list(self.folder.glob(pattern))
        assert files, pattern
        for file in files:
            content = self.originals[file] = file.read_bytes()
            file.write_bytes(DAMAGE[how](content)) if DAMAGE[how] else file.unlink()

    def damage_backup(self, backup, pattern, how):
        self.damage(f"backup/{LINEAGE}/{self.labels[backup]}/{pattern}", how)

    def damage_wal(self, row, how):
        self.damage(f"archive/**/{self.segments[str(row)]}-*", how)

    def restore(self, at="latest", kind="in place", fault=""):
        result = json.loads(self._pod.run(*STEPS, "attempt", kind, at, fault).splitlines()[-1])
        print(result)
        return result | {"copied": [self.labels.index(label) for label in result["copied"]]}

    def assert_closed_but_restorable(self, result, rows):
        """Check that a restore has left no data, and that the time which it names gives these rows."""
        assert (result["has_data"], "rows" in result) == (False, False)
        [at] = re.findall(r"The last reachable time is (.* UTC)", result["error"])
        assert self.restore(at).get("rows") == rows


@pytest.fixture(scope="module")
def intact():
    folder = Path(tempfile.mkdtemp())
    try:
        with pod(folder, "postgres-0") as source:
            made = json.loads(source.run(*STEPS, "history"))
        with pod(folder, "postgres-0", size="500m") as target:
            yield Repository(folder / "repository", made["labels"], made["segments"], target)
    finally:
        shutil.rmtree(folder)


@pytest.fixture
def repository(intact):
    yield intact
    while intact.originals:
        file, content = intact.originals.popitem()
        file.write_bytes(content)


def test_an_intact_repository_needs_only_the_newest_backup(repository):
    result = repository.restore()
    assert (result["copied"], result["rows"], result["said"]) == ([INCREMENTAL], ALL_ROWS, [])


@pytest.mark.parametrize(
    ("pattern", "how"),
    [
        *(("bundle/1", how) for how in DAMAGE),
        ("backup.manifest*", "missing"),
        ("backup.manifest*", "garbled"),
    ],
)
def test_a_damaged_backup_gives_way_to_the_one_before(repository, pattern, how):
    repository.damage_backup(INCREMENTAL, pattern, how)
    result = repository.restore()
    assert (result["copied"], result["rows"]) == ([INCREMENTAL, NEW], ALL_ROWS)
    assert f"falling back to the backup {repository.labels[NEW]}, because" in result["said"][-1]
    assert ("is missing" in result["said"][-1]) is (how == "missing")


@pytest.mark.parametrize(
    ("kind", "at", "rows"),
    [("scratch", "point", [1, 2, 3, 4]), ("agent", "latest", ALL_ROWS), ("clone", "", None)],
)
def test_every_kind_of_restore_passes_over_a_full_backup_and_its_dependants(repository, kind, at, rows):
    repository.damage_backup(NEW, "bundle/1", "missing")
    result = repository.restore(at, kind)
    assert (result["copied"], result.get("rows"), result.get("error")) == (
        [INCREMENTAL, NEW, OLD],
        rows,
        None,
    )
    assert f"falling back to the backup {repository.labels[OLD]}" in result["said"][-1]


def test_the_error_names_the_file_if_no_backup_is_left(repository):
    repository.damage(f"backup/{LINEAGE}/*F/bundle/1", "missing")
    result = repository.restore()
    assert (result["copied"], result["has_data"]) == ([INCREMENTAL, NEW, OLD], False)
    assert "bundle/1); no other backup reaches the target" in result["error"]


@pytest.mark.parametrize("fault", ["down", "hangs", "disconnects", "fails", "refuses", "full"])
def test_a_repository_or_volume_in_trouble_is_no_reason_to_fall_back(repository, fault):
    result = repository.restore(kind="agent", fault=fault)
    assert (result["copied"], result["said"], result["has_data"]) == ([INCREMENTAL], [], False)


@pytest.mark.parametrize(
    ("row", "how", "kind", "copied"),
    [
        (5, "missing", "in place", []),
        (5, "missing", "agent", []),
        (5, "missing", "scratch", [INCREMENTAL]),
        (5, "truncated", "in place", [INCREMENTAL]),
        (5, "garbled", "in place", [INCREMENTAL]),
        (4, "missing", "in place", []),
        (4, "empty", "in place", [INCREMENTAL]),
        (6, "overwritten", "in place", [INCREMENTAL]),
        (6, "garbled", "in place", [INCREMENTAL]),
    ],
)
def test_latest_stays_closed_at_a_gap_and_names_a_time_with_all_earlier_rows(
    repository, row, how, kind, copied
):
    repository.damage_wal(row, how)
    result = repository.restore(kind=kind)
    assert result["copied"] == copied
    assert repository.segments[str(row)][8:] in result["error"]
    repository.assert_closed_but_restorable(result, ALL_ROWS[: row - 1])


@pytest.mark.parametrize("how", ["missing", "empty", "garbled"])
def test_latest_stays_closed_without_the_history_of_the_last_timeline(repository, how):
    repository.damage("archive/**/00000002.history", how)
    result = repository.restore()
    assert "00000002.history is missing" in result["error"]
    repository.assert_closed_but_restorable(result, [1, 2, 3, 4, 5])


def test_a_damaged_history_changes_no_setting_of_a_clone(repository):
    usual = repository.restore(kind="clone")
    repository.damage("archive/**/00000002.history", "garbled")
    assert repository.restore(kind="clone") == usual
    assert "wal_keep_size" in usual["altered"]


@pytest.mark.parametrize(
    ("row", "has_history"),
    [pytest.param(5, True, id="a history file shows it"), pytest.param(3, False, id="a backup shows it")],
)
def test_latest_stays_closed_if_the_last_segments_are_missing(repository, row, has_history):
    for file in repository.folder.glob("archive/**/0*-*"):
        if file.name >= repository.segments[str(row)]:
            repository.damage(f"archive/**/{file.name}", "missing")
    if not has_history:
        repository.damage("archive/**/00000002.history", "missing")
    result = repository.restore()
    assert f"{repository.segments[str(row)]} is missing" in result["error"]
    repository.assert_closed_but_restorable(result, ALL_ROWS[: row - 1])


def test_latest_opens_if_the_new_timeline_has_archived_no_segment_yet(repository):
    repository.damage("archive/**/00000002*-*", "missing")
    assert repository.restore().get("rows") == [1, 2, 3, 4, 5]


@pytest.mark.parametrize("is_damaged", [True, False])
def test_a_sites_copy_finds_the_segment_that_it_can_fetch_but_not_replay(repository, is_damaged):
    if is_damaged:
        repository.damage_wal(5, "garbled")
    assert repository.restore(kind="site")["damaged"] == (repository.segments["5"] if is_damaged else None)


def test_latest_does_not_fall_back_across_a_gap(repository):
    repository.damage_backup(NEW, "bundle/1", "missing")
    repository.damage_wal(2, "missing")
    result = repository.restore()
    assert result["copied"] == [INCREMENTAL, NEW]
    repository.assert_closed_but_restorable(result, [1])


@pytest.mark.parametrize(("row", "at", "rows"), [(3, "latest", ALL_ROWS), (6, "point", [1, 2, 3, 4])])
def test_damaged_wal_that_the_target_does_not_need_is_harmless(repository, row, at, rows):
    repository.damage_wal(row, "truncated")
    assert repository.restore(at).get("rows") == rows
