"""Read a database's tables, sequences and schema from the catalog, with the same queries on PostgreSQL 11 and later."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass

from psycopg2.sql import Literal

from ha.move.scope import Session, quoted

__all__ = [
    "RELATIONS",
    "USER_OBJECT",
    "Table",
    "digest_query",
    "first_object",
    "read_schema",
    "sequence_values",
    "sequences",
    "tables",
]

USER_OBJECT = """
{0}.oid >= 16384 AND {1}::regnamespace::text !~ '^(pg_|information_schema$|kube_flask_move)'
AND NOT EXISTS (SELECT FROM pg_depend WHERE classid = {0}.tableoid AND objid = {0}.oid AND deptype = 'e')
"""
"""The condition for an object that neither PostgreSQL, an extension nor the move has created. It takes the alias of
the catalog and the column with the schema."""
RELATIONS = f"""
WITH relations AS (
    SELECT c.oid, relname, relnamespace, relkind, relowner, relacl, relam, reloftype, reloptions, reltuples,
        relpersistence, relreplident, relrowsecurity, relforcerowsecurity, relispartition, relpartbound,
        relispopulated, nspname, pg_catalog.format('%I.%I', nspname, relname) AS name
    FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
    WHERE relkind IN ('r', 'p', 'S', 'v', 'm', 'c', 'f') AND {USER_OBJECT.format("c", "relnamespace")})
"""
PLAIN_TYPES = (
    "bool, int2, int4, int8, float4, float8, numeric, text, varchar, bpchar, bytea, uuid, json, jsonb,"
    " date, time, timestamp, timestamptz, interval, inet"
)
"""Types whose binary format is the same on every server. Others may contain OIDs, or change with an extension."""
TABLES = f"""{RELATIONS}
SELECT nspname, relname,
    ARRAY(SELECT attname::text FROM pg_attribute
        WHERE attrelid = r.oid AND attnum > 0 AND NOT attisdropped AND attgenerated = '' ORDER BY attnum),
    ARRAY(SELECT attname::text FROM pg_attribute WHERE attrelid = r.oid AND NOT attisdropped AND attgenerated <> ''),
    ARRAY(SELECT DISTINCT attname::text FROM pg_index JOIN pg_attribute ON attrelid = indrelid AND attnum = ANY (indkey)
        WHERE indrelid = r.oid AND (indisprimary OR indisreplident)),
    pg_table_size(r.oid), relforcerowsecurity,
    NOT EXISTS (SELECT FROM pg_attribute WHERE attrelid = r.oid AND attnum > 0 AND NOT attisdropped
        AND atttypid <> ALL ('{{{PLAIN_TYPES}}}'::regtype[]))
FROM relations r, (SELECT ''::"char") before_12 (attgenerated) WHERE relkind = 'r' ORDER BY 6 DESC, 1, 2
"""
"""Where pg_attribute lacks the column attgenerated, the subqueries find that name in `before_12`."""
ACL = """ARRAY(SELECT item FROM unnest(coalesce({0}, acldefault({1}::"char", {2}))) item
    WHERE item::text !~ '^["]?kube_flask')"""
"""An object's privileges without those of the move's readers. It takes the list, its kind and the owner."""
OTHER_CATALOGS = {
    "pg_collation": "collnamespace",
    "pg_conversion": "connamespace",
    "pg_operator": "oprnamespace",
    "pg_opclass": "opcnamespace",
    "pg_opfamily": "opfnamespace",
    "pg_statistic_ext": "stxnamespace",
    "pg_ts_config": "cfgnamespace",
    "pg_ts_dict": "dictnamespace",
    "pg_ts_parser": "prsnamespace",
    "pg_ts_template": "tmplnamespace",
}
OTHER_OBJECTS = " ".join(
    f"UNION ALL SELECT pg_describe_object(o.tableoid, o.oid, 0), o::text FROM {name} o"
    f" WHERE {USER_OBJECT.format('o', schema)}"
    for name, schema in OTHER_CATALOGS.items()
)
OBJECTS = f"""
    SELECT format('relation %s of kind %s', name, relkind), concat_ws(' ', oid, relowner, relpersistence, relreplident,
        {ACL.format("relacl", "CASE relkind WHEN 'S' THEN 's' ELSE 'r' END", "relowner")}, relam, reloftype,
        relrowsecurity, relforcerowsecurity, reloptions, relpartbound) FROM relations
    UNION ALL SELECT format('column %s.%I %s', name, attname, format_type(atttypid, atttypmod)),
        concat_ws(' ', attnum, a.xmin, attacl, adbin)
        FROM relations r JOIN pg_attribute a ON attrelid = r.oid AND attnum > 0 AND NOT attisdropped
        LEFT JOIN pg_attrdef ON (adrelid, adnum) = (attrelid, attnum)
    UNION ALL SELECT format('index %s on %s', indexrelid::regclass, name),
        concat_ws(' ', indexrelid, indisreplident, indisclustered,
            (SELECT reloptions FROM pg_class WHERE oid = indexrelid))
        FROM relations r JOIN pg_index ON indrelid = r.oid WHERE indisvalid OR relkind = 'p'
    UNION ALL SELECT format('constraint %I on %s', conname, name), concat_ws(' ', c.oid, c.xmin)
        FROM relations r JOIN pg_constraint c ON conrelid = r.oid
    UNION ALL SELECT format('trigger %I on %s', tgname, name), md5(t::text)
        FROM relations r JOIN pg_trigger t ON tgrelid = r.oid WHERE NOT tgisinternal
    UNION ALL SELECT format('rule %I on %s', rulename, name), concat_ws(' ', ev_enabled, ev_qual, md5(ev_action::text))
        FROM relations r JOIN pg_rewrite ON ev_class = r.oid
    UNION ALL SELECT format('policy %I on %s', polname, name), p::text
        FROM relations r JOIN pg_policy p ON polrelid = r.oid
    UNION ALL SELECT format('sequence %s', name), concat_ws(' ', s,
        (SELECT (refobjid, refobjsubid) FROM pg_depend
            WHERE (classid, objid, deptype) = ('pg_class'::regclass, r.oid, 'a') LIMIT 1))
        FROM relations r JOIN pg_sequence s ON seqrelid = r.oid
    UNION ALL SELECT format('parent %s of %s', inhparent::regclass, name), inhseqno::text
        FROM relations r JOIN pg_inherits ON inhrelid = r.oid
    UNION ALL SELECT format('function %s', p.oid::regprocedure),
        md5(concat(p, (SELECT g FROM pg_aggregate g WHERE aggfnoid = p.oid)))
        FROM pg_proc p WHERE {USER_OBJECT.format("p", "pronamespace")}
    UNION ALL SELECT format('type %s', t.oid::regtype), concat_ws(' ', typowner, typacl, typnotnull, typdefault,
            ARRAY(SELECT enumlabel FROM pg_enum WHERE enumtypid = t.oid ORDER BY enumsortorder),
            ARRAY(SELECT (oid, conname, convalidated) FROM pg_constraint WHERE contypid = t.oid ORDER BY oid))
        FROM pg_type t WHERE typelem = 0 AND (typtype <> 'c' OR typacl IS NOT NULL)
        AND {USER_OBJECT.format("t", "typnamespace")}
    UNION ALL SELECT 'large objects', '' WHERE EXISTS (SELECT FROM pg_largeobject_metadata)
"""
"""The objects that keep a database from being empty, each with a detail that shows a change.

A column's `xmin` changes with ALTER COLUMN TYPE, also if only USING rewrites its values, which is not replicated. It
stays the same after TRUNCATE, which is replicated, and after VACUUM FULL, which changes no value.
"""
SURROUNDINGS = f"""{OTHER_OBJECTS}
    UNION ALL SELECT pg_describe_object(tableoid, oid, 0), '' FROM (
        SELECT tableoid, oid FROM pg_cast UNION ALL SELECT tableoid, oid FROM pg_foreign_server
        UNION ALL SELECT tableoid, oid FROM pg_foreign_data_wrapper UNION ALL SELECT tableoid, oid FROM pg_am
        UNION ALL SELECT tableoid, oid FROM pg_language UNION ALL SELECT tableoid, oid FROM pg_transform
        UNION ALL SELECT tableoid, oid FROM pg_event_trigger) o WHERE oid >= 16384
    UNION ALL SELECT 'text search mappings', sum(hashtext(m::text))::text FROM pg_ts_config_map m WHERE mapcfg >= 16384
    UNION ALL SELECT format('extension %I', extname), concat_ws(' ', oid, extversion, extnamespace) FROM pg_extension
    UNION ALL SELECT 'privileges on functions of extensions', sum(hashtext(concat(oid, proacl)))::text FROM pg_proc
        WHERE oid >= 16384 AND proacl IS NOT NULL AND pronamespace::regnamespace::text !~ '^pg_temp'
    UNION ALL SELECT 'privileges on tables of extensions', sum(hashtext(concat(c.oid, relacl)))::text FROM pg_class c
        JOIN pg_depend ON (classid, objid, deptype) = (c.tableoid, c.oid, 'e') WHERE relacl IS NOT NULL
    UNION ALL SELECT format('schema %I', nspname), concat_ws(' ', nspowner, {ACL.format("nspacl", "'n'", "nspowner")})
        FROM pg_namespace WHERE nspname !~ '^(pg_|kube_flask)'
    UNION ALL SELECT 'comments', sum(hashtext(d::text))::text FROM pg_description d
        WHERE objoid >= 16384 OR objoid = 2200
    UNION ALL SELECT 'default privileges', sum(hashtext(d::text))::text FROM pg_default_acl d
    UNION ALL SELECT 'privileges on the database', concat_ws(' ', datdba, ARRAY(
        SELECT item FROM aclexplode(nullif(coalesce(datacl, acldefault('d', datdba)), '{{}}')) item
        WHERE privilege_type <> 'CONNECT')) FROM pg_database WHERE datname = current_database()
    UNION ALL SELECT format('parameter %s', split_part(setting, '=', 1)), string_agg(concat(setrole, setting), ' '
        ORDER BY setrole, setdatabase) FROM pg_db_role_setting, unnest(setconfig) setting
        WHERE setdatabase IN (0, (SELECT oid FROM pg_database WHERE datname = current_database()))
        AND (pg_get_userbyid(setrole) = ANY (:roles) OR setrole = 0 AND setting !~ '^default_transaction_read_only=')
        GROUP BY 1
"""
"""What else the copy takes from the source. The read-only default is left out, because the switch sets it."""
SEQUENCES_AT_ONCE = 100


@dataclass(frozen=True)
class Table:
    """A table or partition that holds rows. `columns` omits generated columns, and `key` may be empty."""

    schema: str
    name: str
    columns: Sequence[str]
    generated: Sequence[str]
    key: Sequence[str]
    size: int
    forces_row_security: bool
    has_plain_types: bool

    @property
    def sql(self) -> str:
        """The quoted name."""
        return quoted(self.schema, self.name)

    def __str__(self) -> str:
        return f"{self.schema}.{self.name}"


def tables(session: Session) -> list[Table]:
    """Return the tables, largest first."""
    return [Table(*row) for row in session.rows(TABLES)]


def sequences(session: Session) -> list[str]:
    """Return the quoted names of the sequences."""
    rows = session.rows(f"{RELATIONS} SELECT nspname, relname FROM relations WHERE relkind = 'S'")
    return [quoted(*row) for row in rows]


def sequence_values(session: Session, names: Sequence[str]) -> list[tuple[int, bool]]:
    """Return last_value and is_called of each sequence. pg_sequences hides the value after RESTART."""
    return [row for query in _sequence_queries(names) for row in session.rows(query)]


def _sequence_queries(names: Sequence[str]) -> Iterator[str]:
    for start in range(0, len(names), SEQUENCES_AT_ONCE):
        batch = enumerate(names[start : start + SEQUENCES_AT_ONCE])
        union = " UNION ALL ".join(f"SELECT {n} AS n, last_value, is_called FROM {name}" for n, name in batch)
        yield f"SELECT last_value, is_called FROM ({union}) s ORDER BY n"


def first_object(session: Session) -> str:
    """Return the description of one object that a user has created, or "" if the database is empty."""
    return str(session.column(f"{RELATIONS} SELECT coalesce(max(object), '') FROM ({OBJECTS}) o (object)")[0])


def read_schema(session: Session, roles: Collection[str]) -> dict[str, str]:
    """Return the detail of each object. It shows a change on one server, and differs between servers."""
    return dict(session.rows(_query(session, roles, "object, detail")))


def digest_query(session: Session, roles: Collection[str]) -> str:
    """Return the query for one value that changes with `read_schema`."""
    return _query(session, roles, "sum(hashtextextended(concat(object, detail), 0))::text")


def _query(session: Session, roles: Collection[str], columns: str) -> str:
    names = f"{Literal(list(roles)).as_string(session.connection)}::name[]"
    return f"{RELATIONS} SELECT {columns} FROM ({OBJECTS} {SURROUNDINGS.replace(':roles', names)}) o (object, detail)"
