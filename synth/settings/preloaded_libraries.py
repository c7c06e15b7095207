"""The preloadable libraries bundled in the postgres image, and the Debian packages that provide others."""

from __future__ import annotations

import difflib
from collections.abc import Collection

__all__ = ["library_error"]

BUNDLED = (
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
"""Libraries, mapped to their Debian 13 package."""


def library_error(library: str, packages: Collection[str]) -> str:
    """Return an error message if an image with these packages is known to lack the library, else an empty string."""
    if library in BUNDLED or PACKAGES.get(library) in packages:
        return ""
    if library in PACKAGES:
        return f"names {library}, which is not bundled; add {PACKAGES[library]} to postgres.packages"
    near = difflib.get_close_matches(library, [*BUNDLED, *PACKAGES], 1, 0.8)
    return f"names {library}, which is not a known library; did you mean {near[0]}?" if near else ""
