"""Choose the role with which PgBouncer looks up passwords: the lookup role, or `monitor` if the primary refuses it.

A primary of an earlier release lacks the lookup role, or does not maintain its password and pg_hba.conf rule.
"""

from __future__ import annotations

import logging
import time

from ha.base import twin_logins
from ha.base.settings import Settings
from ha.databases.pgbouncer_auth_query import LOOKUP_ROLES
from ha.pgpool.servers import as_pool_agent
from ha.postgres.sessions.sql import FULL, QueryFailed, ask

__all__ = ["LookupRole"]

log = logging.getLogger("ha.pooled")
LOGIN_S = 0.5
RETRY_S = 60.0
CHECK = "SELECT FROM kube_flask.pool_lookup(session_user)"


class LookupRole:
    """Tests the lookup role once for each primary and password, and each RETRY_S until a test has succeeded."""

    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self.works = False
        self._tested: object = None
        self._retry_at = 0.0

    @property
    def name(self) -> str:
        """The role for PgBouncer's auth_user."""
        monitor = twin_logins.user(self._settings.secrets, "monitor")
        return LOOKUP_ROLES[monitor] if self.works else monitor

    def test(self, address: str) -> None:
        """Log in to the primary at this address if a test is due. Without an answer, the choice stays as it is."""
        login = as_pool_agent(self._settings)
        # Like PgBouncer, send no options.
        login |= {"user": LOOKUP_ROLES[login["user"]], "application_name": "pool-lookup", "options": ""}
        if (address, login) == self._tested and time.monotonic() < self._retry_at:
            return
        self._tested, self._retry_at = (address, login), time.monotonic() + RETRY_S
        # Like PgBouncer, verify only the CA: the address is in no certificate.
        try:
            ask(CHECK, within_s=LOGIN_S, host=address, **login | {"sslmode": "verify-ca"})
        except QueryFailed as error:
            if error.answered and not FULL.search(str(error)) and "the database system is" not in str(error):
                log.info("PgBouncer looks up passwords as monitor for now: %s", error)
                self.works = False
        else:
            self.works, self._retry_at = True, float("inf")
