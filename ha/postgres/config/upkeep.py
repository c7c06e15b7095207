"""Keep a running PostgreSQL's ALTER SYSTEM settings, locales and repmgr extension up to date."""

from __future__ import annotations

import logging

from ha.postgres.config.alter_system import AlterSystem, read_table
from ha.postgres.monitoring.health import Sampler
from ha.postgres.server import Server
from ha.postgres.sessions.platform_sessions import HOME
from ha.quorum.vote_record import Voter

__all__ = ["Upkeep", "follow_image", "widen_locales"]

log = logging.getLogger("ha.maintenance")
STANDBY_S = 5.0
"""The poll interval on a standby, where each poll is a query.

It can be long, because a promotion reads the settings once more anyway. A primary can poll more often, because it only
reads two small files.
"""
LOCALE = "en_US.UTF-8"
DATABASES = """
SELECT datname FROM pg_database WHERE (datallowconn OR datname = 'template0')
 AND EXISTS (SELECT FROM pg_database WHERE datname = 'template0' AND datlocprovider = 'b')
"""
ALLOW = "ALTER DATABASE template0 ALLOW_CONNECTIONS %s"
IMPORT = "SELECT pg_import_system_collations('pg_catalog')"
PRISTINE = "SELECT NOT EXISTS (SELECT FROM pg_class WHERE oid >= 16384)"
"""Finds out whether the database has no user objects (FirstNormalObjectId, transam.h).

Only then may its locale change, because the change would corrupt the order of users' indexes.
"""
ADOPT = """
UPDATE pg_database SET datlocprovider = 'c', datlocale = NULL, datcollate = %s, datctype = %s,
 datcollversion = (SELECT collversion FROM pg_collation WHERE collname = 'en_US.utf8' AND datname = 'template1')
WHERE datname = ANY (%s)
"""
"""Sets the locale of the template databases.

template0 gets no collation version, as after initdb. With a version, it could not be the template for a database with
another locale.
"""
OUTDATED_TEMPLATE = """
SELECT 1 FROM pg_database WHERE datname = 'template1' AND datallowconn
 AND datcollversion <> pg_database_collation_actual_version(oid)
"""
OUTDATED_REPMGR = """
SELECT installed_version, default_version FROM pg_available_extensions
JOIN pg_extension_update_paths('repmgr') ON (source, target) = (installed_version, default_version)
WHERE name = 'repmgr' AND path IS NOT NULL
"""


class Upkeep:
    """Synchronizes ALTER SYSTEM settings and sets up locales. It holds the vote lock only while it writes a file."""

    def __init__(self, voter: Voter, server: Server, sampler: Sampler, altered: AlterSystem) -> None:
        self._voter = voter
        self._server = server
        self._sampler = sampler
        self._altered = altered
        self._prepared = False

    def run_once(self) -> float | None:
        """Publish ALTER SYSTEM changes on a primary, or apply them on a standby.

        Returns the poll interval on a standby, and otherwise None. Raises psycopg2.Error and OSError.
        """
        with self._voter.locked():
            role = self._sampler.status.role
            # An older backup may be restored before this instance is primary again.
            self._prepared = self._prepared and role == "primary"
            if role not in ("primary", "standby"):
                return None
            self._altered.came_up()
        if role == "primary":
            self._altered.publish()
            self._prepare()
            return None
        stored = self._server.with_session(read_table)
        with self._voter.locked():
            # The instance may have been promoted meanwhile, and the promotion has then applied the latest settings.
            if self._sampler.status.role == "standby" and self._altered.follow(stored):
                self._server.reload()
        return STANDBY_S

    def _prepare(self) -> None:
        """Adapt the data to the image when this instance has become primary. Usually this changes nothing."""
        if not self._prepared:
            widen_locales(self._server)
            follow_image(self._server)
            self._prepared = True


def follow_image(server: Server) -> None:
    """On a primary, update what the platform has created with an older libc or repmgr. Raises psycopg2.Error.

    Otherwise CREATE DATABASE fails, repmgrd does not start, and a new primary cannot register.
    """
    if server.query(OUTDATED_TEMPLATE) and server.query(PRISTINE, dbname="template1") == [(True,)]:
        server.query("ALTER DATABASE template1 REFRESH COLLATION VERSION")
        log.info("template1 has no index to rebuild, and now has the collation version of this image")
    for installed, available in server.query(OUTDATED_REPMGR, dbname=HOME):
        server.query("ALTER EXTENSION repmgr UPDATE", dbname=HOME)
        log.info("updated the extension repmgr from %s to %s", installed, available)


def widen_locales(server: Server) -> None:
    """On a primary, import the libc collations and give the templates a libc locale, once. Raises psycopg2.Error.

    CREATE DATABASE and dumps from other servers refer to such locales. kube-flask's own databases keep the builtin
    locale, which sorts by code point and is not affected by libc upgrades.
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
    # This must be the last step: the locale of template0 marks the whole procedure as done.
    is_pristine = server.query(PRISTINE, dbname="template1") == [(True,)]
    templates = ["template0", "template1"] if is_pristine else ["template0"]
    server.query(ADOPT, (LOCALE, LOCALE, templates))
    log.info("%s: new databases have the locale %s", " and ".join(templates), LOCALE)
