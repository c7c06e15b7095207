"""Which backups are left after one has failed."""

from dataclasses import replace
from datetime import UTC, datetime

import pytest

from ha.backup.catalog import Backup, Span
from ha.backup.recovery_target import RecoveryPoint
from ha.backup.restore.backup_choice import Choice, after_failure, for_a_clone, with_older
from ha.backup.restore.wal_gaps import Gap

NEW, MIDDLE, OLD = ALL = tuple(Backup(str(first), True, first, first=first) for first in (30, 20, 10))
AT = datetime(2026, 12, 20, tzinfo=UTC)
LATEST, TIME, POINT = RecoveryPoint(), RecoveryPoint(AT), RecoveryPoint(name="here")


def gap(number):
    return Gap("lineage", number, "segment", AT)


@pytest.mark.parametrize(
    ("choice", "met", "wanted", "left", "needs"),
    [
        pytest.param(Choice(ALL), None, LATEST, (MIDDLE, OLD), "", id="a damaged backup"),
        pytest.param(Choice((OLD,)), None, LATEST, (), "older", id="the last listed backup"),
        pytest.param(Choice((OLD,), is_complete=True), None, LATEST, (), "", id="the oldest backup"),
        pytest.param(Choice(ALL), gap(35), LATEST, (), "", id="a gap after all backups"),
        pytest.param(Choice((OLD, MIDDLE, NEW)), gap(20), LATEST, (NEW,), "", id="a backup after the gap"),
        pytest.param(Choice((NEW,), gap=gap(20)), None, LATEST, (), "", id="an earlier gap still counts"),
        pytest.param(Choice(ALL), gap(35), TIME, (MIDDLE, OLD), "", id="a gap after the target"),
        pytest.param(Choice(ALL, lacks_point=True), gap(35), POINT, (MIDDLE, OLD), "point", id="unsearched"),
        pytest.param(Choice(ALL[1:], lacks_point=True), None, POINT, (OLD,), "", id="one needs no search"),
        pytest.param(Choice(ALL), gap(35), POINT, (), "", id="a gap before a point that was found"),
    ],
)
def test_what_is_left_after_a_failure(choice, met, wanted, left, needs):
    found = after_failure(choice, met, wanted)
    assert (found.left, found.needs_older, found.needs_point) == (left, needs == "older", needs == "point")


@pytest.mark.parametrize(("listed", "left"), [(ALL, (MIDDLE, OLD)), ((), ())])
def test_older_backups_are_listed_once_and_none_is_tried_twice(listed, left):
    found = with_older(after_failure(Choice((NEW,))), listed)
    assert (found.left, found.needs_older) == (left, False)


def test_a_clone_takes_only_intact_backups_after_the_last_gap():
    spans = [Span((OLD,), ()), Span((MIDDLE, NEW, replace(NEW, damaged=True)), ())]
    assert (for_a_clone(spans), for_a_clone([])) == ((NEW, MIDDLE), ())
