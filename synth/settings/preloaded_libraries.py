"""The preloadable libraries bundled in the postgres image, and the Debian packages that provide others."""

from __future__ import annotations

import difflib
from collections.abc import Collection

from kube_flask.synth.settings.versions import DEFAULT, MAJORS, in_image, package_for

__all__ = ["library_error"]

BUNDLED = (
    *("auth_delay", "auto_explain", "basic_archive", "passwordcheck", "pg_prewarm", "pg_stat_statements"),
    *("pgcrypto", "plpgsql", "postgres_fdw", "repmgr", "sepgsql"),
)
PACKAGES = {
    name: f"postgresql-{{}}-{package}"
    for name, package in {
        **{name: name.replace("_", "-") for name in ("pg_failover_slots", "pg_hint_plan", "pg_qualstats")},
        **{name: name.replace("_", "-") for name in ("pg_stat_kcache", "pg_wait_sampling", "set_user")},
        **{name: name for name in ("age", "credcheck", "pgaudit", "pgauditlogtofile", "pglogical")},
        **{"pg_cron": "cron", "pg_partman_bgw": "partman", "pg_squeeze": "squeeze"},
        **{"plpgsql_check": "plpgsql-check", "timescaledb": "timescaledb"},
    }.items()
}
"""Libraries, mapped to their Debian package. `{}` stands for the major version."""


def library_error(library: str, packages: Collection[str], major: int = DEFAULT) -> str:
    """Return an error message if this major version with these packages is known to lack the library, else ""."""
    added_in = {name: number for number, row in MAJORS.items() for name in row.libraries}
    package = PACKAGES.get(library, "").format(major)
    if library in BUNDLED or added_in.get(library) in in_image(major):
        return ""
    if package in (package_for(one, major) for one in packages):
        return ""
    if library in added_in:
        return f"names {library}, which needs postgres.version {added_in[library]} or higher"
    if package:
        return f"names {library}, which is not bundled; add {package} to postgres.packages"
    near = difflib.get_close_matches(library, [*BUNDLED, *PACKAGES], 1, 0.8)
    return f"names {library}, which is not a known library; did you mean {near[0]}?" if near else ""
