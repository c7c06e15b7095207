"""`ha unlock` advises a restore only if the WAL archive has a commit that the surviving instance lacks."""

from dataclasses import replace
from datetime import UTC, datetime
from unittest.mock import Mock

import pytest

from ha.backup.catalog import Commit, Stanza
from ha.commands import restore_advice
from ha.postgres.monitoring.status import NodeStatus
from ha.quorum.record import Record

OURS, COPY = "20261218-210405-3f9c", "20261224-000000-c0c0"
AT = datetime(2026, 12, 20, tzinfo=UTC)
ME = NodeStatus("postgres-1", "standby", 2, 1000, vote_record=Record(lineage=OURS))
ALONE = {"postgres-0": None, "postgres-1": ME, "postgres-2": None}


@pytest.fixture
def commits(monkeypatch):
    """The last commit of each lineage, in a repository that a restored copy shares."""
    found = {COPY: Commit(AT, 9, 9000)}
    tool = Mock(
        stanzas=lambda timeout_s: [Stanza(lineage) for lineage in found],
        last_commit=lambda stanza: found.get(stanza.lineage),
    )
    monkeypatch.setattr(restore_advice, "reader", lambda _: tool)
    return found


@pytest.mark.parametrize(
    ("commit", "is_ahead"),
    [
        pytest.param(Commit(AT, 2, 960), False, id="the survivor has the last commit"),
        pytest.param(Commit(AT, 1, 500), False, id="the survivor is on a later timeline"),
        pytest.param(None, False, id="no backup"),
        pytest.param(Commit(AT, 2, 1000), True, id="the next record"),
        pytest.param(Commit(AT, 3, 900), True, id="the survivor has missed an election"),
    ],
)
def test_a_restore_is_advised_only_if_the_archive_is_ahead(settings, commits, commit, is_ahead):
    commits[OURS] = commit
    advice = restore_advice.compare_with_archive(settings, ALONE)
    assert ("restore --in-place" in advice) is is_ahead
    assert ("first let postgres-0 and postgres-2 run again" in advice) is is_ahead


def test_instances_that_respond_need_not_be_replaced(settings, commits):
    commits[OURS] = Commit(AT, 2, 2000)
    advice = restore_advice.compare_with_archive(settings, {name: replace(ME, name=name) for name in ALONE})
    assert advice.endswith(f"Instead, run `kube-flask restore --in-place --at latest --lineage {OURS}`.")


def test_an_unreadable_repository_gives_no_advice(settings, monkeypatch):
    monkeypatch.setattr(restore_advice, "reader", Mock(side_effect=OSError("timeout")))
    assert restore_advice.compare_with_archive(settings, ALONE).endswith("is ahead of postgres-1: timeout")
