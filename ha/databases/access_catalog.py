"""Read from a database's catalog what the rules of `roles.NAME.access` need. No query touches a user's table."""

from __future__ import annotations

from collections.abc import Mapping

import psycopg2.extensions

from ha.databases.access_rules import Target

__all__ = ["RESTORED", "databases_with_groups", "digest", "read_defaults", "read_objects"]

Cursor = psycopg2.extensions.cursor
RESTORED = "Restored by kube-flask. Declared access leaves this schema out while it has this comment."
"""Marks the schema of a restored table, which has lost the name and the parent that may have kept it private."""
GROUPS = "SELECT oid FROM pg_roles WHERE rolname ~ '^kube_flask[.](read|write)(-granted)?[.]'"
"""The groups of all databases, because a clone or a restored dump brings along those of its source."""
OWNER = """
db AS (SELECT * FROM pg_database WHERE datname = current_database()),
owner (id) AS MATERIALIZED (SELECT coalesce(
    (SELECT r.oid FROM db JOIN pg_roles r ON r.oid = datdba WHERE NOT rolsuper),
    (SELECT oid FROM pg_roles WHERE rolname = %(owner)s))),
members AS MATERIALIZED (
    SELECT r.*, owner.id AS owner,
        r.oid = owner.id OR NOT rolsuper AND pg_has_role(r.oid, owner.id, 'MEMBER') AS is_member
    FROM pg_roles r, owner),
roles AS MATERIALIZED (
    SELECT *, r.oid = owner OR NOT rolsuper AND (pg_has_role(owner, r.oid, 'USAGE') OR is_member AND NOT EXISTS (
        SELECT FROM members other WHERE NOT other.is_member AND other.rolname !~ '^kube_flask[.]'
        AND pg_has_role(r.oid, other.oid, 'USAGE') AND NOT pg_has_role(r.owner, other.oid, 'USAGE'))) AS is_like_owner
    FROM members r)
"""
"""If a superuser owns the database, the declared owner is the limit instead.

`is_like_owner`: the role inherits from no role, such as pg_read_all_data, that gives it more than the owner has.
"""
WITHOUT_GROUPS = f"""({{acl}} IS NULL OR pg_has_role({{role}}, r.oid, 'USAGE') OR pg_has_role({{role}},
        CASE WHEN {{privilege}} IN ('SELECT', 'USAGE') THEN 'pg_read_all_data' ELSE 'pg_write_all_data' END::name,
        'USAGE')
    OR EXISTS (SELECT FROM aclexplode(nullif({{acl}}, '{{{{}}}}')) WHERE privilege_type = {{privilege}} AND CASE grantee
        WHEN 0 THEN true ELSE grantee <> ALL (ARRAY({GROUPS})) AND pg_has_role({{role}}, grantee, 'USAGE') END))"""
"""Whether a role's privilege has a source besides the groups. Else an owner in a group would preserve its excess."""
HELD = f"""ARRAY(SELECT ARRAY[pg_get_userbyid(grantee)::text, privilege_type] FROM aclexplode(nullif({{}}, '{{{{}}}}'))
    WHERE grantor = r.oid AND grantee = ANY (ARRAY({GROUPS})))"""
"""A superuser grants and revokes in the name of the object's owner, and so cannot revoke another grantor's grant."""
DEFAULTS = f"""
WITH {OWNER}, creators AS (
    SELECT datdba FROM db UNION SELECT grantee FROM db, aclexplode(nullif(datacl, '{{}}'))
    UNION SELECT nspowner FROM pg_namespace UNION SELECT relowner FROM pg_class WHERE relpersistence <> 't')
SELECT keyword, quote_ident(rolname) AS name, rolsuper AS is_superusers, {HELD.format("defaclacl")} AS held,
    CASE WHEN r.oid IN (TABLE creators) AND rolname !~ '^(pg_|kube_flask[._])' AND is_like_owner
    THEN ARRAY['USAGE', 'SELECT', 'INSERT', 'UPDATE', 'DELETE'] ELSE '{{}}' END AS limit
FROM roles r CROSS JOIN (VALUES ('n', 'SCHEMA'), ('r', 'TABLE'), ('S', 'SEQUENCE')) kinds (kind, keyword)
LEFT JOIN pg_default_acl ON (defaclrole, defaclnamespace, defaclobjtype) = (r.oid, 0, kind::"char")
"""
"""Roles that have created nothing are left out, because default privileges would make a plain DROP ROLE fail.

So is a member with other roles' privileges, whose next view may show pg_authid.
"""
SCHEMAS = f"""
{OWNER}, lending AS (
    SELECT pronamespace FROM pg_proc p JOIN roles r ON r.oid = proowner WHERE p.oid >= 16384 AND prosecdef
    AND NOT is_like_owner AND prorettype <> 'trigger'::regtype AND has_function_privilege('public', p.oid, 'EXECUTE')),
schemas AS MATERIALIZED (
    SELECT n.*, owner_uses, is_restored, owner_uses OR is_member AND has_schema_privilege(r.oid, n.oid, 'USAGE')
            AND n.oid NOT IN (TABLE lending) AS is_usable,
        is_restored OR nspname ~ '^(pg_|information_schema$|kube_flask([._]|$))' AS is_reserved
    FROM pg_namespace n JOIN roles r ON r.oid = nspowner, LATERAL (SELECT
        has_schema_privilege(owner, n.oid, 'USAGE')
            AND {WITHOUT_GROUPS.format(role="owner", acl="nspacl", privilege="'USAGE'")},
        rolname ^@ 'kube_flask.restore.' OR obj_description(n.oid, 'pg_namespace') IS NOT DISTINCT FROM '{RESTORED}'
    ) facts (owner_uses, is_restored))
"""
"""A member's schema that is closed to the owner may be all that protects a SECURITY DEFINER function in it."""
READ_SCHEMAS = f"""
WITH {SCHEMAS}
SELECT 'SCHEMA' AS keyword, quote_ident(nspname) AS name, n.oid, nspname AS schema, {HELD.format("nspacl")} AS held,
    CASE WHEN is_usable THEN ARRAY['USAGE'] ELSE '{{}}' END AS limit, is_reserved OR objid IS NOT NULL AS is_internal,
    r.oid = owner AND nspacl IS NOT NULL AS is_owners_with_acl, is_restored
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
        AND {WITHOUT_GROUPS.format(role="judge", acl="relacl", privilege="privilege")}
    ) AS limit,
    is_reserved OR objid IS NOT NULL AS is_internal, rolsuper AS is_superusers, is_restored,
    r.oid = owner AND relacl IS NOT NULL AS is_owners_with_acl,
    owner_uses AND has_table_privilege(owner, c.oid, 'SELECT')
        AND {WITHOUT_GROUPS.format(role="owner", acl="relacl", privilege="'SELECT'")} AS database_owner_reads,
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
SELECT (SELECT sum(hash_record_extended(
        (oid, relname, relnamespace, relowner, relacl, reloptions, relrowsecurity, relforcerowsecurity), 0))
    FROM pg_class WHERE relkind IN ('r', 'p', 'v', 'm', 'f', 'S') AND relpersistence <> 't')
+ sum(hashtextextended(xmin::text, 0)) FROM (
    SELECT xmin FROM pg_namespace WHERE nspname !~ '^pg_' UNION ALL SELECT xmin FROM pg_inherits
    UNION ALL SELECT d.xmin FROM pg_namespace n JOIN pg_description d ON (objoid, classoid) = (n.oid, n.tableoid)
    UNION ALL SELECT xmin FROM pg_proc WHERE oid >= 16384 AND prosecdef
    UNION ALL SELECT xmin FROM pg_rewrite UNION ALL SELECT xmin FROM pg_policy UNION ALL SELECT xmin FROM pg_default_acl
    UNION ALL SELECT xmin FROM pg_authid UNION ALL SELECT xmin FROM pg_auth_members) versions
"""
"""Relations count by their columns in pg_class, because each TRUNCATE and REFRESH writes a new version of that row."""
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
