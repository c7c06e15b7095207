"""Check whether the primary serves a new client, for `ha status` and the metrics.

No election, probe of the kubelet or rollout uses these results: clients that fill a limit must cause none of them.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass

from prometheus_client import Metric
from prometheus_client.core import GaugeMetricFamily

from ha.base.on_demand import OnDemand
from ha.base.settings import Settings
from ha.net.http import PREFIX
from ha.postgres.sessions.platform_sessions import AGENT, HOME, SUPERUSER_PARAMETERS, options
from ha.postgres.sessions.refusals import reason
from ha.postgres.sessions.sql import FULL, QueryFailed, ask
from ha.status.model import ANSWER_S, Cause

__all__ = [
    "ANSWER_S",
    "LOGIN_S",
    "SCRAPE_S",
    "Cause",
    "PrimaryCheck",
    "Verdict",
    "failed_login",
    "patiently",
    "serving_family",
]

SCRAPE_S = 1.0
"""How long a scrape waits for a check. After that it reports the previous result."""
LOGIN_S = 30.0
"""When a pending login is given up. Its backend may stay, so a shorter time would use up connection slots."""
PATIENCE_S, AGAIN_S = 2.0, 0.5
"""A failed check is repeated for PATIENCE_S, so that a switchover or a brief peak does not count as an outage."""
USAGE = """
SELECT (SELECT count(*) FROM pg_stat_get_activity(NULL) WHERE backend_type = 'client backend') - 1,
       current_setting('max_connections')::int - current_setting('superuser_reserved_connections')::int
           - coalesce(current_setting('reserved_connections', true)::int, 0),
       (SELECT source FROM pg_settings WHERE name = 'default_transaction_read_only' AND setting = 'on'),
       CASE WHEN (SELECT max(age(datfrozenxid)) FROM pg_database) > 2000000000 THEN pg_current_xact_id() END
"""
"""The other sessions, the number at which ordinary roles are refused, and where a read-only default comes from.

Near a wraparound, it also requests a transaction ID, as every write does. Always doing so would make an idle cluster
commit, and so archive WAL.
"""
NO_TRANSACTION_ID = "to avoid wraparound data loss"
READ_ONLY_BY = {"configuration file": "postgres.parameters or ALTER SYSTEM", "global": "ALTER ROLE ALL"}
"""The sources that affect all clients. A single read-only database or role is its owner's choice."""
ANY_ROLE = "kube_flask.any_role"
"""A role that does not exist, and therefore meets the pg_hba.conf rules for users' roles."""


@dataclass(frozen=True)
class Verdict:
    """The result of one check. `cause` is None if a new client is served. `used` of `limit` connections are open."""

    cause: Cause | None = None
    detail: str = ""
    used: int = 0
    limit: int = 0


def failed_login(error: QueryFailed, used: int = 0, limit: int = 0) -> Verdict:
    """Return the verdict for a login or first query that has failed."""
    return Verdict(Cause.REFUSED if error.ended else Cause.HANGS, reason(error)[:200], used, limit)


def patiently(check: Callable[[], Verdict]) -> OnDemand[Verdict]:
    """Return the check in a form that runs on demand, and repeats it for PATIENCE_S while it fails."""

    def repeated() -> Verdict:
        deadline = time.monotonic() + PATIENCE_S
        while (verdict := check()).cause and time.monotonic() < deadline:
            time.sleep(AGAIN_S)
        return verdict

    return OnDemand(repeated, Verdict(Cause.HANGS), ANSWER_S)


def serving_family(verdicts: Mapping[str, Verdict | None]) -> Metric:
    """Return the metric for these verdicts, by what a client goes through. None means that there is none yet."""
    family = GaugeMetricFamily(f"{PREFIX}serves_clients", "1 if a new client is served.", labels=["through"])
    for through, verdict in verdicts.items():
        if verdict is not None:
            family.add_metric([through], verdict.cause is None)
    return family


class PrimaryCheck:
    """Logs in to the local PostgreSQL. has_own_rules: whether the settings have pg_hba.conf rules."""

    def __init__(self, settings: Settings, has_own_rules: Callable[[], bool]) -> None:
        self._settings, self._has_own_rules = settings, has_own_rules
        self._limit = 0

    def run(self) -> Verdict:
        """Check once, for up to twice LOGIN_S."""
        # The other superuser has a default of its own for this parameter, which would hide the clients' value.
        pinned = {k: v for k, v in SUPERUSER_PARAMETERS.items() if k != "default_transaction_read_only"}
        login = {"user": AGENT, "dbname": HOME, "application_name": "ha-status", "options": options(pinned)}
        try:
            used, self._limit, source, _ = ask(
                USAGE, within_s=LOGIN_S, host=str(self._settings.run), port=self._settings.port, **login
            )
        except QueryFailed as error:
            if FULL.search(str(error)):
                return Verdict(Cause.FULL, "", self._limit, self._limit)
            if NO_TRANSACTION_ID in str(error):
                return Verdict(Cause.WRAPAROUND)
            return failed_login(error)
        if used >= self._limit:
            return Verdict(Cause.FULL, "", used, self._limit)
        if source in READ_ONLY_BY:
            return Verdict(Cause.READ_ONLY, READ_ONLY_BY[source], used, self._limit)
        # Users' own rules may reject every role that they do not name.
        is_closed = not self._has_own_rules() and self._rejects_clients()
        return Verdict(Cause.CLOSED if is_closed else None, "", used, self._limit)

    def _rejects_clients(self) -> bool:
        """Return whether the loaded pg_hba.conf rejects users' roles.

        PostgreSQL decides that before it requests a password. A client that has none then leaves, which is not logged.
        """
        no_password = {"password": "", "passfile": "/nonexistent", "sslmode": "prefer"}
        where = {"host": "127.0.0.1", "port": self._settings.port, "dbname": "postgres"}
        try:
            ask("SELECT", within_s=LOGIN_S, user=ANY_ROLE, **where, **no_password)
        except QueryFailed as error:
            return "pg_hba.conf" in str(error) and "no password supplied" not in str(error)
        return False
