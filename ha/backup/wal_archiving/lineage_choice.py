"""Choose the lineage into which a new primary archives: the data's present one, or in doubt a new one.

A lineage is one continuous history of a cluster. The vote record is locked only to store the lineage there, so no
failover waits for the backup repository.
"""

from __future__ import annotations

import logging
from contextlib import closing
from dataclasses import replace
from datetime import UTC, datetime
from typing import NamedTuple

from ha.backup.catalog import Stanza, is_of_other_data, sound, stanza_of
from ha.backup.identity.installation_state import InstallationState
from ha.backup.lineage import mint, newest
from ha.backup.pgbackrest import PgBackRest
from ha.backup.wal_archiving.archive_position import ArchiveTerm
from ha.backup.wal_archiving.continuity import why_not_continued, why_not_owned, why_superseded
from ha.base.settings import Settings
from ha.databases.platform_tables import LINEAGES, OWN_LINEAGE
from ha.postgres.server import Server
from ha.quorum.record import Record
from ha.quorum.vote_record import Voter

__all__ = ["Chosen", "LineageChoice"]

log = logging.getLogger("ha.archive")


class Chosen(NamedTuple):
    """The lineage's stanza, the data's earlier lineages, and why it left the last of them unasked, or ""."""

    stanza: Stanza
    continues: tuple[str, ...]
    doubt: str


class LineageChoice:
    """Finds or creates a primary's stanza. Raises CommandFailed, psycopg2.Error, SettingsError, OSError, ValueError."""

    def __init__(
        self,
        settings: Settings,
        voter: Voter,
        server: Server,
        tool: PgBackRest,
        installation: InstallationState,
    ) -> None:
        self._settings, self._voter, self._server = settings, voter, server
        self._tool, self._installation = tool, installation

    def choose(self, term: ArchiveTerm, system_id: str | None, conflict: str = "") -> Chosen:
        """Return the lineage to write, after recording it. conflict: what has shown that it has another writer."""
        rows = {name: (owner, doubt) for name, owner, doubt in self._server.query(LINEAGES, dbname="repmgr")}
        memory, me = self._voter.record, self._installation.now
        assert isinstance(memory, Record)
        known = sorted({memory.lineage, *rows} - {""})
        if not (lineage := newest(known)):
            return self._begin(term, known, "")
        owner, doubt = rows.get(lineage, (None, None))
        self._tool.configure(lineage)
        stanzas = self._tool.stanzas()
        stanza = sound(stanza_of(lineage, stanzas), term.before, term.timeline)
        if is_of_other_data(stanza, system_id):
            return self._begin(term, known, "")
        if why := why_not_owned(me, owner, stanza, has_site=self._settings.site is not None):
            # Without a stanza there is nothing to warn of: `ha unlock` names a lineage in the vote record only.
            return self._begin(term, known, why if stanza.archive else "")
        wal = self._settings.volume / "pgdata" / "pg_wal"
        if (
            why := conflict
            or why_superseded(me, lineage, stanzas)
            or why_not_continued(self._tool, stanza, term, wal)
        ):
            return self._begin(term, known, why)
        if owner != me.id:
            self._record_in_database(lineage, "")
        self._record_in_vote(lineage, term)
        return Chosen(self._created(stanza), tuple(one for one in known if one != lineage), doubt or "")

    def _begin(self, term: ArchiveTerm, known: list[str], doubt: str) -> Chosen:
        """Begin a lineage that continues the known ones."""
        lineage = mint(datetime.now(UTC), known)
        self._record_in_database(lineage, doubt)
        self._record_in_vote(lineage, term)
        if doubt:
            log.warning("decision new lineage %s, instead of %s: %s", lineage, newest(known), doubt)
        return Chosen(self._created(Stanza(lineage)), tuple(known), doubt)

    def _created(self, stanza: Stanza) -> Stanza:
        """Run stanza-create only if needed, because each pgBackRest call takes CPU from clients after a failover."""
        if stanza.archive and not stanza.why:
            return stanza
        self._tool.configure(stanza.lineage)
        self._tool.create(stanza.lineage)
        created = self._tool.stanza(stanza.lineage)
        if created.why or created.last or created.backups:
            # The first read has failed only temporarily, and nothing in the stanza was checked.
            raise OSError(created.why or stanza.why or f"{stanza.lineage} has changed while it was read")
        return created

    def _record_in_database(self, lineage: str, doubt: str) -> None:
        """Record the lineage and its owner.

        With a doubt, the commit waits for the standbys, as archiving would, or until PostgreSQL stops. So a deposed
        primary that has found its successor's WAL begins no lineage.
        """
        with closing(self._server.connect("repmgr")) as session, session.cursor() as cursor:
            if doubt:
                cursor.execute("SET synchronous_commit = on")
            cursor.execute(
                OWN_LINEAGE, {"lineage": lineage, "owner": self._installation.now.id, "doubt": doubt}
            )

    def _record_in_vote(self, lineage: str, term: ArchiveTerm) -> None:
        with self._voter.locked():
            memory = self._voter.record
            if (
                self._voter.primary_in_epoch == term.epoch
                and isinstance(memory, Record)
                and memory.lineage != lineage
            ):
                self._voter.persist(replace(memory, lineage=lineage))
