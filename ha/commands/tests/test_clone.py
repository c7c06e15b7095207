"""The lineage that a clone restores, and the guard of a refresh. e2e/test_clone.py runs the steps in pods."""

from dataclasses import replace

import pytest

from ha.backup.recovery_target import parse_point
from ha.base.settings import Secrets, Settings
from ha.base.tests.test_settings import RAW
from ha.commands.backup import forget
from ha.commands.clone import lineages_for, refresh
from ha.commands.restore import RestoreRefused

HISTORY = FIRST, SECOND = "20261201-100000-aaaa", "20261220-100000-bbbb"


@pytest.mark.parametrize(
    ("at", "expected"),
    [
        ("latest", [SECOND]),
        ("2026-12-20 10:00:01", [SECOND]),
        ("2026-12-20 09:59:59", [FIRST]),
        ("2026-11-01 00:00:00", [FIRST]),
        ("before-the-migration", [SECOND, FIRST]),
    ],
)
def test_the_lineage_follows_from_the_recovery_target(at, expected):
    assert lineages_for(parse_point(at), HISTORY) == expected


def test_only_a_clone_is_refreshed():
    settings = Settings.parse(RAW | {"restore_purpose": "copy"}, Secrets(), "postgres-0")
    with pytest.raises(RestoreRefused, match="is not a clone"):
        refresh(settings, FIRST, "latest")


def test_a_clone_deletes_no_backups_of_its_source(capsys):
    settings = Settings.parse(RAW, Secrets(), "postgres-0")
    clone = replace(settings, backup=replace(settings.backup, kind="volume", read_only=True))
    assert forget(clone, FIRST, yes=True) == 1
    assert "belong to this clone's source" in capsys.readouterr().err
