"""Which names a backup can have, and which time a name or label stands for."""

import pytest

from ha.backup.catalog import Backup, Stanza
from ha.backup.named_backups import resolve, why_invalid_name
from ha.backup.recovery_target import parse_point

LABEL = "20270109-145142F_20270109-145953I"
STANZA = Stanza(
    "lineage",
    (Backup("F", True, 100, name="twice"), Backup(LABEL, False, 200, name="twice"), Backup("I", False, 300)),
)


@pytest.mark.parametrize("name", ["before-migration", "v1.2.3", "release_42", "a" * 63])
def test_a_valid_name(name):
    assert why_invalid_name(name) == ""


@pytest.mark.parametrize("name", ["", "Latest", "2027-01-10", "a b", "a=b", "-a", "a\n", "a" * 64, 1])
def test_a_name_that_at_would_misread_is_refused(name):
    assert "such as before-migration" in why_invalid_name(name)


@pytest.mark.parametrize(("target", "ended"), [("twice", 200), (LABEL, 200), ("F", 100)])
def test_a_name_or_label_is_the_end_of_its_newest_backup(target, ended):
    assert resolve(STANZA, parse_point(target)).at.timestamp() == ended


@pytest.mark.parametrize("target", ["latest", "a-restore-point", "2027-01-10 10:00 UTC"])
def test_other_targets_stay(target):
    assert resolve(STANZA, parse_point(target)) == parse_point(target)
