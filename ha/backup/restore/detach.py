"""Detach recovered data from the cluster that was backed up."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

from ha.backup.restore.recovered_server import Connect
from ha.databases.platform_tables import ARCHIVE, OWN_LINEAGE
from ha.postgres.config.alter_system import AlterSystem, read_table
from ha.postgres.sessions.platform_sessions import HOME

__all__ = ["detach"]

OWN = f"""
{ARCHIVE};
ALTER TABLE kube_flask.lineages ADD COLUMN IF NOT EXISTS origin text, ADD COLUMN IF NOT EXISTS last_commit timestamptz;
DELETE FROM kube_flask.epochs;
DELETE FROM repmgr.nodes;
INSERT INTO kube_flask.lineages (lineage, origin, last_commit)
    VALUES (%(lineage)s, %(origin)s, pg_last_xact_replay_timestamp()) ON CONFLICT DO NOTHING;
{OWN_LINEAGE};
SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots
"""
"""Detaches the restored data from its source: removes the source's election history, repmgr nodes and slots."""


def detach(data: Path, connect: Connect, lineage: str, origin: str, owner: str) -> None:
    """Make recovered data that of the installation `owner`, which writes `lineage`. Raises psycopg2.Error, OSError."""
    with closing(connect(HOME)) as session, session.cursor() as cursor:
        cursor.execute(OWN, {"lineage": lineage, "origin": origin, "owner": owner, "doubt": ""})
        # Take the ALTER SYSTEM settings from the agents' table of parameters, which was replayed with the data.
        # postgresql.auto.conf is only as recent as the backup.
        AlterSystem(data, connect).follow(read_table(session))
