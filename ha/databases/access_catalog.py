"""Read from a database's catalog what the rules of `roles.NAME.access` need. No query touches a user's table."""

from __future__ import annotations

from collections.abc import Mapping

import psycopg2.extensions

from ha.databases.access_rules import Target

__all__ = ["databases_with_groups", "digest", "read_defaults", "read_objects"]

Cursor = psycopg2.extensions.cursor
GROUPS = "SELECT oid FROM pg_roles WHERE rolname ~ '^kube_flask[.](read|write)(-granted)?[.]'"
"""The groups of all databases, because a clone or a restored dump brings along those of its source."""
OWNER = """
db AS (SELECT * FROM pg_database WHERE datname = current_database()),
owner (id) AS MATERIALIZED (SELECT coalesce(
    (SELECT r.oid FROM db JOIN pg_roles r ON r.oid = datdba WHERE NOT rolsuper),
    (SELECT oid FROM pg_roles WHERE rolname = %(owner)s))),
roles AS MATERIALIZED (
    SELECT r.*, owner.id AS owner,
        r.oid = owner.id OR NOT rolsuper AND pg_has_role(r.oid, owner.id, 'MEMBER') AS is_member
    FROM pg_roles r, owner)
"""
"""If a superuser owns the database, the declared owner is the limit instead."""
HELD = f"""ARRAY(SELECT ARRAY[pg_get_userbyid(grantee)::text, privilege_type] FROM aclexplode(nullif({{}}, '{{{{}}}}'))
    WHERE grantor = r.oid AND grantee = ANY (ARRAY({GROUPS})))"""
"""A superuser grants and revokes in the name of the object's owner, and so cannot revoke another grantor's grant."""
DEFAULTS = f"""
WITH {OWNER}, creators AS (
    SELECT datdba FROM db UNION SELECT grantee FROM db, aclexplode(nullif(datacl, '{{}}'))
    UNION SELECT nspowner FROM pg_namespace UNION SELECT relowner FROM pg_class WHERE relpersistence <> 't')
SELECT keyword, quote_ident(rolname) AS name, rolsuper AS is_superusers, {HELD.format("defaclacl")} AS held,
    CASE WHEN r.oid IN (TABLE creators) AND rolname !~ '^(pg_|kube_flask[._])' AND (r.oid = owner OR NOT rolsuper
        AND (pg_has_role(owner, r.oid, 'USAGE') OR is_member AND NOT pg_has_role(r.oid, 'pg_read_all_data', 'USAGE')))
    THEN ARRAY['USAGE', 'SELECT', 'INSERT', 'UPDATE', 'DELETE'] ELSE '{{}}' END AS limit
FROM roles r CROSS JOIN (VALUES ('n', 'SCHEMA'), ('r', 'TABLE'), ('S', 'SEQUENCE')) kinds (kind, keyword)
LEFT JOIN pg_default_acl ON (defaclrole, defaclnamespace, defaclobjtype) = (r.oid, 0, kind::"char")
"""
"""Roles that have created nothing are left out, because default privileges would make a plain DROP ROLE fail.

So is a member that reads all data, whose next view may show pg_authid.
"""
SCHEMAS = f"""
{OWNER}, schemas AS MATERIALIZED (
    SELECT n.*, has_schema_privilege(CASE WHEN is_member THEN r.oid ELSE owner END, n.oid, 'USAGE') AS is_usable,
        has_schema_privilege(owner, n.oid, 'USAGE') AS owner_uses,
        nspname ~ '^(pg_|information_schema$|kube_flask([._]|$))' AS is_reserved
    FROM pg_namespace n JOIN roles r ON r.oid = nspowner)
"""
READ_SCHEMAS = f"""
WITH {SCHEMAS}
SELECT 'SCHEMA' AS keyword, quote_ident(nspname) AS name, n.oid, nspname AS schema, {HELD.format("nspacl")} AS held,
    CASE WHEN is_usable THEN ARRAY['USAGE'] ELSE '{{}}' END AS limit, is_reserved OR objid IS NOT NULL AS is_internal,
    r.oid = owner AND nspacl IS NOT NULL AS is_owners_with_acl
FROM schemas n JOIN roles r ON r.oid = nspowner
LEFT JOIN pg_depend ON (classid, objid, deptype) = ('pg_namespace'::regclass, n.oid, 'e')
WHERE nspname !~ '^(pg_|information_schema$)' ORDER BY n.oid
"""
READ_RELATIONS = f"""
WITH {SCHEMAS}
SELECT CASE relkind WHEN 'S' THEN 'SEQUENCE' ELSE 'TABLE' END AS keyword, format('%%I.%%I', nspname, relname) AS name,
    c.oid, relkind AS kind, nspname AS schema, relname AS relation,
    CASE WHEN nspname ~ '^(pg_|information_schema$)' THEN '{{}}' ELSE {HELD.format("relacl")} END AS held,
    ARRAY(SELECT privilege FROM unnest(ARRAY['SELECT', 'INSERT', 'UPDATE', 'DELETE', 'USAGE']) privilege
        WHERE is_usable AND CASE
            WHEN relkind <> 'S' THEN has_table_privilege(judge, c.oid, nullif(privilege, 'USAGE'))
            WHEN privilege NOT IN ('INSERT', 'DELETE') THEN has_sequence_privilege(judge, c.oid, privilege) END
    ) AS limit,
    is_reserved OR objid IS NOT NULL AS is_internal, rolsuper AS is_superusers,
    r.oid = owner AND relacl IS NOT NULL AS is_owners_with_acl,
    owner_uses AND has_table_privilege(owner, c.oid, 'SELECT') AS database_owner_reads,
    CASE relkind WHEN 'S' THEN ARRAY(SELECT refobjid::bigint FROM pg_depend d
            WHERE (d.classid, d.objid, d.refclassid) = (c.tableoid, c.oid, c.tableoid) AND d.deptype IN ('a', 'i'))
        ELSE ARRAY(SELECT inhparent::bigint FROM pg_inherits WHERE inhrelid = c.oid) END AS parents,
    CASE WHEN relkind IN ('v', 'm') AND nspname !~ '^(pg_catalog|information_schema)$' THEN ARRAY(
        SELECT DISTINCT found[1]::bigint FROM pg_rewrite, regexp_matches(ev_action::text, ' :relid ([0-9]+)', 'g') found
        WHERE (ev_class, ev_type) = (c.oid, '1') AND found[1]::oid <> c.oid) ELSE '{{}}' END AS sources,
    EXISTS (SELECT FROM pg_options_to_table(reloptions)
        WHERE CASE option_name WHEN 'security_invoker' THEN option_value::boolean END) AS is_invokers,
    rolsuper OR rolbypassrls AS owner_bypasses_policies, relrowsecurity AS has_row_security,
    relforcerowsecurity AND c.oid NOT IN (SELECT polrelid FROM pg_policy WHERE polroles <> '{{0}}') AS binds_every_role
FROM pg_class c JOIN schemas n ON n.oid = relnamespace JOIN roles r ON r.oid = relowner
CROSS JOIN LATERAL (SELECT CASE WHEN is_member THEN r.oid ELSE owner END) judges (judge)
LEFT JOIN pg_depend ON (classid, objid, deptype) = (c.tableoid, c.oid, 'e')
WHERE relkind IN ('r', 'p', 'v', 'm', 'f', 'S') AND relpersistence <> 't' ORDER BY c.oid
"""
"""A view's sources come from its stored query, because pg_depend omits system catalogs such as pg_authid."""
DIGEST = """
SELECT count(*) || ' ' || sum(hashtextextended(xmin::text, 0)) FROM (
    SELECT xmin FROM pg_class WHERE relkind IN ('r', 'p', 'v', 'm', 'f', 'S') AND relpersistence <> 't'
    UNION ALL SELECT xmin FROM pg_namespace WHERE nspname !~ '^pg_' UNION ALL SELECT xmin FROM pg_inherits
    UNION ALL SELECT xmin FROM pg_rewrite UNION ALL SELECT xmin FROM pg_policy UNION ALL SELECT xmin FROM pg_default_acl
    UNION ALL SELECT xmin FROM pg_authid UNION ALL SELECT xmin FROM pg_auth_members) versions
"""
WITH_GROUPS = f"""
SELECT datname FROM pg_database WHERE oid IN (
    SELECT dbid FROM pg_shdepend WHERE refclassid = 'pg_authid'::regclass AND refobjid = ANY (ARRAY({GROUPS})))
"""


def read_objects(cursor: Cursor, owner: str) -> list[Target]:
    """Return the schemas and then the relations. `owner` is the declared owner. Raises psycopg2.Error."""
    return [
        *_targets(cursor, READ_SCHEMAS, {"owner": owner}),
        *_targets(cursor, READ_RELATIONS, {"owner": owner}),
    ]


def read_defaults(cursor: Cursor, owner: str) -> list[Target]:
    """Return the default privileges of every role. `owner` is the declared owner. Raises psycopg2.Error."""
    return _targets(cursor, DEFAULTS, {"owner": owner})


def digest(cursor: Cursor) -> str:
    """Return a text that changes whenever the objects or their privileges may have. Raises psycopg2.Error."""
    cursor.execute(DIGEST)
    return str(cursor.fetchall()[0][0])


def databases_with_groups(cursor: Cursor) -> set[str]:
    """Return the databases in which any group has a privilege. Raises psycopg2.Error."""
    cursor.execute(WITH_GROUPS)
    return {name for (name,) in cursor.fetchall()}


def _targets(cursor: Cursor, query: str, values: Mapping[str, str]) -> list[Target]:
    cursor.execute(query, values)
    fields = [column.name for column in cursor.description or ()]
    return [Target(**dict(zip(fields, row, strict=True))) for row in cursor.fetchall()]
