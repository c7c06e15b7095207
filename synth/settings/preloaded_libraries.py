"""Which libraries the postgres image can load at its start, and which Debian package brings another one."""

from __future__ import annotations

import difflib
from collections.abc import Collection

__all__ = ["absent"]

OWN = (
    *("auth_delay", "auto_explain", "basic_archive", "passwordcheck", "pg_prewarm", "pg_stat_statements"),
    *("pgcrypto", "plpgsql", "postgres_fdw", "repmgr", "sepgsql"),
)
PACKAGES = {
    name: f"postgresql-17-{package}"
    for name, package in {
        **{name: name.replace("_", "-") for name in ("pg_failover_slots", "pg_hint_plan", "pg_qualstats")},
        **{name: name.replace("_", "-") for name in ("pg_stat_kcache", "pg_wait_sampling", "set_user")},
        **{name: name for name in ("age", "credcheck", "pgaudit", "pgauditlogtofile", "pglogical")},
        **{"pg_cron": "cron", "pg_partman_bgw": "partman", "pg_squeeze": "squeeze"},
        **{"plpgsql_check": "plpgsql-check", "timescaledb": "timescaledb"},
    }.items()
}
"""By the packages of Debian 13."""


def absent(library: str, packages: Collection[str]) -> str:
    """Why an image with these packages does not have it; empty when it has, or when nobody knows."""
    if library in OWN or PACKAGES.get(library) in packages:
        return ""
    if library in PACKAGES:
        return f"names {library}, which is not PostgreSQL's own; add {PACKAGES[library]} to postgres.packages"
    near = difflib.get_close_matches(library, [*OWN, *PACKAGES], 1, 0.8)
    return f"names {library}, which nobody has; did you mean {near[0]}?" if near else ""
