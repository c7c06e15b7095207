"""Remember in the database whether a lineage has backups, for a new primary that cannot read the repository."""

from __future__ import annotations

from ha.backup.repository_config import repository_path
from ha.base.settings import Settings
from ha.databases.platform_tables import BACKED_UP, RESTORE_TESTS
from ha.postgres.server import Server

__all__ = ["had_backups", "record_backups"]

RECORD = f"""{BACKED_UP};
INSERT INTO kube_flask.backed_up SELECT %s::text, %s::text EXCEPT TABLE kube_flask.backed_up
ON CONFLICT (lineage) DO UPDATE SET repository = excluded.repository
"""
HAD = f"""{BACKED_UP}; {RESTORE_TESTS};
SELECT coalesce((SELECT repository = %s FROM kube_flask.backed_up WHERE lineage = %s),
                EXISTS (SELECT FROM kube_flask.restore_tests WHERE lineage = %s))
"""
"""Release 0.16 has recorded only the restore tests that a lineage has passed."""


def _location(settings: Settings) -> str:
    backup = settings.backup
    return f"{backup.kind}://{backup.host}:{backup.port}/{backup.bucket}{repository_path(settings)}"


def record_backups(settings: Settings, server: Server, lineage: str, *, exist: bool) -> None:
    """Record whether the configured repository has backups of the lineage. Raises psycopg2.Error."""
    server.query(RECORD, (lineage, _location(settings) if exist else ""), dbname="repmgr")


def had_backups(settings: Settings, server: Server, lineage: str) -> bool:
    """Return whether the configured repository had backups of the lineage at its last read. Raises psycopg2.Error."""
    [(had,)] = server.query(HAD, (_location(settings), lineage, lineage), dbname="repmgr")
    return bool(had)
