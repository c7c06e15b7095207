"""What `ha unlock` says about the WAL archive, in a repository that a restored copy shares."""

from datetime import UTC, datetime
from unittest.mock import Mock

from ha.backup.catalog import Backup, Span, Stanza
from ha.commands import backup
from ha.commands.status import Report

OURS, COPY = "20261218-210405-3f9c", "20261224-000000-c0c0"
ENDS = {OURS: datetime(2026, 12, 20, tzinfo=UTC), COPY: datetime(2026, 12, 25, tzinfo=UTC)}


def test_the_end_of_the_archive_is_that_of_this_clusters_lineage(settings, monkeypatch):
    made = (Backup("F", True, 1000),)
    tool = Mock(
        stanzas=lambda timeout_s: [Stanza(lineage, made) for lineage in ENDS],
        spans=lambda stanza: [Span(made, (), ENDS[stanza.lineage])],
    )
    nodes = ({"name": "postgres-0", "error": "down"}, {"name": "postgres-1", "memory": {"lineage": OURS}})
    monkeypatch.setattr(backup, "reader", lambda _: tool)
    monkeypatch.setattr(backup, "collect", lambda _: Report(nodes, (), ()))
    assert "archived up to 2026-12-20" in backup.describe_archive_end(settings)
