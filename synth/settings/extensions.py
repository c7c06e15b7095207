"""The extensions bundled in the postgres image, and the Debian packages that provide others."""

from __future__ import annotations

import difflib
from collections.abc import Collection, Mapping

from kube_flask.synth.settings.versions import DEFAULT, MAJORS, in_image, package_for

__all__ = ["BUNDLED", "PACKAGES", "extension_error", "preload_error"]

BUNDLED = (
    *("amcheck", "autoinc", "bloom", "btree_gin", "btree_gist", "citext", "cube", "dblink", "dict_int"),
    *("dict_xsyn", "earthdistance", "file_fdw", "fuzzystrmatch", "hstore", "insert_username", "intagg"),
    *("intarray", "isn", "lo", "ltree", "moddatetime", "pageinspect", "pg_buffercache", "pg_freespacemap"),
    *("pg_prewarm", "pg_stat_statements", "pg_surgery", "pg_trgm", "pg_visibility", "pg_walinspect"),
    *("pgcrypto", "pgrowlocks", "pgstattuple", "plpgsql", "postgres_fdw", "refint", "repmgr", "seg"),
    *("sslinfo", "tablefunc", "tcn", "tsm_system_rows", "tsm_system_time", "unaccent", "uuid-ossp", "xml2"),
)
"""The contents of pg_available_extensions in the default image without extra packages."""
PACKAGES = {
    **dict.fromkeys(
        ("postgis", "postgis_raster", "postgis_topology", "postgis_sfcgal", "postgis_tiger_geocoder"),
        "postgresql-{}-postgis-3",
    ),
    **dict.fromkeys(("plperl", "plperlu"), "postgresql-plperl-{}"),
    **dict.fromkeys(("pltcl", "pltclu"), "postgresql-pltcl-{}"),
    "plpython3u": "postgresql-plpython3-{}",
    "age": "postgresql-{}-age",
    "hll": "postgresql-{}-hll",
    "http": "postgresql-{}-http",
    "hypopg": "postgresql-{}-hypopg",
    "ip4r": "postgresql-{}-ip4r",
    "orafce": "postgresql-{}-orafce",
    "pg_cron": "postgresql-{}-cron",
    "pg_hint_plan": "postgresql-{}-pg-hint-plan",
    "pg_partman": "postgresql-{}-partman",
    "pg_repack": "postgresql-{}-repack",
    "pgaudit": "postgresql-{}-pgaudit",
    "pglogical": "postgresql-{}-pglogical",
    "pgrouting": "postgresql-{}-pgrouting",
    "pgtap": "postgresql-{}-pgtap",
    "plpgsql_check": "postgresql-{}-plpgsql-check",
    "rum": "postgresql-{}-rum",
    "timescaledb": "postgresql-{}-timescaledb",
    "vector": "postgresql-{}-pgvector",
}
"""Common extensions, mapped to their Debian package. `{}` stands for the major version."""
MISTAKEN = {
    **dict.fromkeys(("pgvector", "pg_vector", "pg-vector"), "vector"),
    **dict.fromkeys(("cron", "pgcron", "pg-cron"), "pg_cron"),
    **dict.fromkeys(("uuid", "uuid_ossp", "uuidossp"), "uuid-ossp"),
    **dict.fromkeys(("trgm", "pgtrgm", "pg-trgm"), "pg_trgm"),
}
"""Project and package names that users mistake for an extension's name, mapped to the real name."""
PRELOADED = (
    *("citus", "pg_cron", "pg_qualstats", "pg_squeeze", "pg_stat_kcache", "pg_wait_sampling", "pgaudit"),
    *("pglogical", "timescaledb"),
)
"""Extensions that cannot be created or used unless the library of the same name is in shared_preload_libraries."""


def preload_error(
    extension: str, database: str, preloaded: Collection[str], parameters: Mapping[str, str]
) -> str:
    """Return an error message if these parameters keep the extension from working in this database, else ""."""
    if extension in PRELOADED and extension not in preloaded:
        return (
            f"names {extension}, which must be loaded at startup; add it to "
            "postgres.parameters.shared_preload_libraries"
        )
    if extension == "pg_cron" and parameters.get("cron.database_name") != database:
        return f"names pg_cron, which works in one database; set postgres.parameters.cron.database_name to {database}"
    return ""


def extension_error(extension: str, packages: Collection[str], major: int = DEFAULT) -> str | None:
    """Return an error message if this major version with these packages is known to lack the extension, else None."""
    added_in = {name: number for number, row in MAJORS.items() for name in row.extensions}
    package = PACKAGES.get(extension, "").format(major)
    if extension in BUNDLED or added_in.get(extension) in in_image(major):
        return None
    if package in (package_for(one, major) for one in packages):
        return None
    if extension in added_in:
        return f"names {extension}, which needs postgres.version {added_in[extension]} or higher"
    if package:
        return f"names {extension}, which is not bundled; add {package} to postgres.packages"
    if extension in MISTAKEN:
        return f"names {extension}; the extension is called {MISTAKEN[extension]}"
    if packages:
        # One of the packages may provide it: PACKAGES does not list every extension.
        return None
    close = difflib.get_close_matches(extension, [*BUNDLED, *PACKAGES], n=1, cutoff=0.75)
    hint = f"did you mean {close[0]}? If not, add" if close else "add"
    return f"names {extension}, which is not bundled; {hint} its Debian package to postgres.packages"
