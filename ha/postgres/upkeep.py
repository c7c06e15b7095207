"""Keep a running PostgreSQL's ALTER SYSTEM settings and locales up to date."""

from __future__ import annotations

import logging

from ha.postgres.alter_system import AlterSystem, read_table
from ha.postgres.health import Sampler
from ha.postgres.server import Server
from ha.quorum.vote_record import Voter

__all__ = ["Upkeep", "widen_locales"]

log = logging.getLogger("ha.maintenance")
STANDBY_S = 5.0
"""The pause on a standby, which has to query PostgreSQL and does so again when promoted. A primary only reads two small
files."""
LOCALE = "en_US.UTF-8"
DATABASES = """
SELECT datname FROM pg_database WHERE (datallowconn OR datname = 'template0')
 AND EXISTS (SELECT FROM pg_database WHERE datname = 'template0' AND datlocprovider = 'b')
"""
ALLOW = "ALTER DATABASE template0 ALLOW_CONNECTIONS %s"
IMPORT = "SELECT pg_import_system_collations('pg_catalog')"
PRISTINE = "SELECT NOT EXISTS (SELECT FROM pg_class WHERE oid >= 16384)"
"""Whether no user's object exists (FirstNormalObjectId, transam.h), whose index would be in another order."""
ADOPT = """
UPDATE pg_database SET datlocprovider = 'c', datlocale = NULL, datcollate = %s, datctype = %s,
 datcollversion = (SELECT collversion FROM pg_collation WHERE collname = 'en_US.utf8' AND datname = 'template1')
WHERE datname = ANY (%s)
"""
"""template0 has no version, as initdb leaves it: a database of another locale would not be made from it."""


class Upkeep:
    """Updates settings and locales. It holds the vote's lock only while it writes a file."""

    def __init__(self, voter: Voter, server: Server, sampler: Sampler, altered: AlterSystem) -> None:
        self._voter = voter
        self._server = server
        self._sampler = sampler
        self._altered = altered
        self._prepared = False

    def visit(self) -> float | None:
        """Look after a server that answers; returns for how long a standby is left alone.

        Raises psycopg2.Error and OSError.
        """
        with self._voter.alone():
            role = self._sampler.status.role
            if role not in ("primary", "standby"):
                return None
            self._altered.came_up()
        if role == "primary":
            self._altered.tell()
            self._prepare()
            return None
        stored = self._server.visit(read_table)
        with self._voter.alone():
            # Meanwhile it may have been promoted, which has taken over what is newest.
            if self._sampler.status.role == "standby" and self._altered.follow(stored):
                self._server.reload()
        return STANDBY_S

    def _prepare(self) -> None:
        """Widen the locales, once per agent; on data that has them already this changes nothing."""
        if not self._prepared:
            widen_locales(self._server)
            self._prepared = True


def widen_locales(server: Server) -> None:
    """On a primary: give the templates a locale of the C library, once. Raises psycopg2.Error.

    CREATE DATABASE and dumps of other servers name such locales. The platform's own databases sort by code point, as
    the builtin locale does, which no upgrade of the C library changes.
    """
    databases = [name for (name,) in server.query(DATABASES)]
    if not databases:
        return
    server.query(ALLOW, (True,))
    try:
        for name in databases:
            server.query(IMPORT, dbname=name)
    finally:
        server.query(ALLOW, (False,))
    # The last step, by which the whole is known to be done.
    is_pristine = server.query(PRISTINE, dbname="template1") == [(True,)]
    templates = ["template0", "template1"] if is_pristine else ["template0"]
    server.query(ADOPT, (LOCALE, LOCALE, templates))
    log.info("%s: new databases have the locale %s", " and ".join(templates), LOCALE)
