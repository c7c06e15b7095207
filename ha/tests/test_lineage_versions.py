"""Agents of the last release can read the vote record and the settings of a cluster with backups."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import asdict, replace
from pathlib import Path

from ha.base.tests.test_settings import RAW, backup_settings
from ha.quorum.record import GENESIS, Record, Store
from ha.tests.formats import QUORUM, RECORD
from ha.tests.test_two_versions import run_formats, trees

__all__ = ["trees"]
LINEAGE = "20261218-210405-3f9c"
WITH = replace(RECORD, lineage=LINEAGE)


def test_without_backups_the_record_format_is_unchanged() -> None:
    assert "lineage" not in GENESIS.to_json()
    assert Record.from_json(GENESIS.to_json()) == GENESIS


def test_the_lineage_is_kept(tmp_path: Path) -> None:
    Store(tmp_path / "vote.json", QUORUM).write(WITH)
    assert Store(tmp_path / "vote.json", QUORUM).read() == WITH


def test_the_release_reads_a_record_with_a_lineage(trees: Mapping[str, Path], tmp_path: Path) -> None:
    without = run_formats(trees, "today", "write", tmp_path)
    Store(tmp_path / "vote.json", QUORUM).write(WITH)
    assert run_formats(trees, "release", "read", tmp_path) == without


def test_the_release_starts_with_settings_for_backups(trees: Mapping[str, Path], tmp_path: Path) -> None:
    backup = asdict(backup_settings("volume", host="backup", lineage=LINEAGE))
    # Synth writes this key only for a clone, which the release cannot run.
    del backup["read_only"]
    raw = {**RAW, "backup": backup}
    (tmp_path / "ha.json").write_text(json.dumps(raw))
    assert run_formats(trees, "release", "settings", tmp_path) == run_formats(
        trees, "today", "settings", tmp_path
    )
