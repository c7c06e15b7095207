"""Describe a database of the scratch copy for the manifest, and let the temporary role read it."""

from __future__ import annotations

from ha.backup.partial.request import Manifest, Request
from ha.loader.archive import read_search_path
from ha.loader.materialized_views import filled_views
from ha.loader.ownership import read_ownership
from ha.loader.session import Session, quoted

__all__ = ["describe_database"]

DATABASE = """
SELECT pg_get_userbyid(datdba), pg_database_size(oid), coalesce(shobj_description(oid, 'pg_database'), ''),
    format('ENCODING %L LC_COLLATE %L LC_CTYPE %L', pg_encoding_to_char(encoding), datcollate, datctype)
    || CASE datlocprovider
        WHEN 'i' THEN format(' LOCALE_PROVIDER icu ICU_LOCALE %L', coalesce(j->>'datlocale', j->>'daticulocale'))
        WHEN 'b' THEN format(' LOCALE_PROVIDER builtin BUILTIN_LOCALE %L', j->>'datlocale')
        ELSE ' LOCALE_PROVIDER libc' END
    || coalesce(' ICU_RULES ' || quote_literal(j->>'daticurules'), '')
FROM pg_database d, to_jsonb(d) j WHERE datname = current_database()
"""
SCHEMAS = """
SELECT nspname FROM pg_namespace n WHERE nspname !~ '^pg_' AND nspname <> 'information_schema'
AND NOT EXISTS (SELECT FROM pg_depend WHERE classid = n.tableoid AND objid = n.oid AND deptype = 'e')
"""
EXTENSIONS = """
SELECT extname, nspname FROM pg_extension e JOIN pg_namespace n ON n.oid = extnamespace
WHERE extname <> 'plpgsql' ORDER BY e.oid
"""
WITH_CODE = """
SELECT nspname FROM pg_namespace n WHERE nspname !~ '^(pg_|information_schema$)'
AND EXISTS (SELECT FROM pg_proc WHERE pronamespace = n.oid) ORDER BY oid LIMIT 50
"""
"""An application may set its search path in each session. The limit keeps the path within a startup packet."""
SETTINGS = """
SELECT coalesce(rolname, ''), split_part(setting, '=', 1), substr(setting, strpos(setting, '=') + 1)
FROM pg_db_role_setting LEFT JOIN pg_roles r ON r.oid = setrole, unnest(setconfig) setting
WHERE setdatabase = (SELECT oid FROM pg_database WHERE datname = current_database())
"""
LEFT_OUT = """
SELECT 'the rows of the unlogged table ' || oid::regclass FROM pg_class WHERE relkind = 'r' AND relpersistence = 'u'
UNION ALL SELECT 'PUBLICATION ' || pubname FROM pg_publication
UNION ALL SELECT 'SUBSCRIPTION ' || subname FROM pg_subscription
    WHERE subdbid = (SELECT oid FROM pg_database WHERE datname = current_database())
UNION ALL SELECT 'the security label of ' || pg_describe_object(classoid, objoid, objsubid) FROM pg_seclabel
UNION ALL SELECT DISTINCT 'the use of the tablespace ' || spcname
    FROM pg_class JOIN pg_tablespace t ON t.oid = reltablespace WHERE NOT relisshared
UNION ALL SELECT format('version %s of the extension %s; the copy has %s', installed_version, name, default_version)
    FROM pg_available_extensions WHERE installed_version <> default_version
"""
READ = """
SELECT format('GRANT USAGE ON SCHEMA %%1$I TO %%2$I; GRANT SELECT ON ALL TABLES IN SCHEMA %%1$I TO %%2$I;'
    'GRANT SELECT ON ALL SEQUENCES IN SCHEMA %%1$I TO %%2$I', nspname, %s)
FROM pg_namespace WHERE nspname !~ '^(pg_|information_schema$)'
"""
"""Not pg_read_all_data, which includes the password verifiers of the whole cluster."""


def describe_database(inside: Session, request: Request, access: list[str]) -> Manifest:
    """Return the manifest, without the archive's contents and the digests. `access` reopens the database."""
    [(owner, size, comment, options)] = inside.rows(DATABASE)
    manifest = Manifest(
        owner,
        size,
        search_path=read_search_path(inside, owner, inside.column(WITH_CODE)),
        ownership=read_ownership(inside, builtin=True),
        left_out=inside.column(LEFT_OUT),
        put_back=[
            f"ALTER DATABASE {quoted(request.new_name)} RENAME TO {quoted(request.database)};",
            *access,
        ],
        options=options,
        schemas=inside.column(SCHEMAS),
        extensions=inside.rows(EXTENSIONS),
        views=filled_views(inside),
        settings=inside.rows(SETTINGS),
        comment=comment,
    )
    inside.run_generated(READ, (request.role,))
    inside.run("ALTER ROLE {} SET lo_compat_privileges = on", request.role)
    return manifest
