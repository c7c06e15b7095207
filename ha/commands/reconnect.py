"""`ha reconnect`: recycle PgBouncer's server connections in all pooler pods."""

from __future__ import annotations

import sys
from concurrent.futures import ThreadPoolExecutor
from http import HTTPStatus

from ha.base.settings import Settings
from ha.net.http import RequestError, call
from ha.net.services import pool_addresses

__all__ = ["reconnect"]

TIMEOUT_S = 20.0


def reconnect(settings: Settings, database: str | None) -> int:
    """Recycle the server connections to one database, or to all. Return 0 if every pooler pod has done so.

    Raises SettingsError if the token is missing.
    """
    settings.secrets.require("read_token")
    pools = sorted(pool_addresses(settings))
    if not pools:
        print("ha reconnect: no pooler pod was found; see `kube-flask status`", file=sys.stderr)
        return 1
    with ThreadPoolExecutor(len(pools)) as threads:
        results = list(threads.map(lambda pool: _request(settings, pool, database), pools))
    for pool, (is_done, text) in zip(pools, results, strict=True):
        print(f"ha reconnect: pooler pod {pool}: {text}", file=sys.stdout if is_done else sys.stderr)
    return 0 if all(is_done for is_done, _ in results) else 1


def _request(settings: Settings, pool: str, database: str | None) -> tuple[bool, str]:
    """Return whether this pooler pod has recycled the connections, and a message."""
    try:
        answer = call(
            "POST", settings, pool, "reconnect", TIMEOUT_S, {"database": database}, token="read_token"
        )
        if answer.status_code == HTTPStatus.NOT_FOUND:
            return False, "it runs no PgBouncer"
        if not answer.ok:
            return False, answer.text.strip()
        names = answer.json()["recycled"]
    except RequestError as error:
        return False, f"no response ({type(error).__name__}); see `kube-flask status`"
    if names:
        return True, f"recycled the server connections to {', '.join(names)}"
    return True, f"no server connections to {'any database' if database is None else repr(database)}"
