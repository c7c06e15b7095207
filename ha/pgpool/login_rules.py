"""Detect changes of the login rules that the catalog digests (catalog_digests.py) do not show."""

from __future__ import annotations

import math
from collections.abc import Callable, Collection
from typing import Any

from ha.postgres.sessions.sql import QueryFailed

__all__ = ["HbaWatch", "VerifierWatch"]

Ask = Callable[[str], tuple[Any, ...]]
HBA_MODIFIED = "SELECT extract(epoch FROM kube_flask.hba_modified())::float8"
MARGIN_S = 2.0
"""A file's time is rounded down to a second, and a backend reloads a little later than the postmaster."""
VERIFIERS = """
SELECT coalesce(json_object_agg(usename, md5(passwd)), '{{}}')
FROM unnest(ARRAY[{names}]::text[]) AS name, kube_flask.pool_login(convert_from(decode(name, 'hex'), 'UTF8')::name)
"""


class HbaWatch:
    """Tells the reloads that may have changed pg_hba.conf from the others, which are frequent."""

    def __init__(self) -> None:
        self._loaded_at: float | None = None

    def has_changed(self, loaded_at: float, ask: Ask) -> bool:
        """Return whether the rules may differ from those at the last call. Raises QueryFailed.

        loaded_at: the primary's pg_conf_load_time().
        """
        modified_at = -math.inf
        if self._loaded_at is not None and loaded_at != self._loaded_at:
            try:
                [modified_at] = ask(HBA_MODIFIED)
            except QueryFailed as error:
                # A primary of the previous release lacks the function.
                if not error.answered:
                    raise
                modified_at = math.inf
        before, self._loaded_at = self._loaded_at, loaded_at
        return before is not None and modified_at >= before - MARGIN_S


class VerifierWatch:
    """Does the checks of `auth_query` for the roles of a move, which PgBouncer authenticates from its auth_file."""

    def __init__(self) -> None:
        self._digests: dict[str, str] = {}

    def outdated(self, roles: Collection[str], ask: Ask) -> set[str]:
        """Return the roles that may not log in, or have a new password since the last call. Raises QueryFailed."""
        if not roles:
            return set()
        names = ", ".join(f"'{role.encode().hex()}'" for role in sorted(roles))
        before, [self._digests] = self._digests, ask(VERIFIERS.format(names=names))
        now = self._digests
        return {role for role in roles if role not in now or now[role] != before.get(role, now[role])}
