"""Read a database's tables, sequences and schema from the catalog, with the same queries on PostgreSQL 13 and later."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

from ha.move.scope import Session, quoted

__all__ = [
    "RELATIONS",
    "USER_OBJECT",
    "Table",
    "read_schema",
    "schema_difference",
    "schema_digest",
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
    SELECT c.*, nspname, format('%I.%I', nspname, relname) AS name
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
    ARRAY(SELECT DISTINCT attname::text FROM pg_index JOIN pg_attribute ON attrelid = indrelid AND attnum = ANY (indkey)
        WHERE indrelid = r.oid AND (indisprimary OR indisreplident)),
    pg_table_size(r.oid), relforcerowsecurity,
    NOT EXISTS (SELECT FROM pg_attribute WHERE attrelid = r.oid AND attnum > 0 AND NOT attisdropped
        AND atttypid <> ALL ('{{{PLAIN_TYPES}}}'::regtype[]))
FROM relations r WHERE relkind = 'r' ORDER BY 5 DESC, 1, 2
"""
SCHEMA = f"""{RELATIONS}, objects (object, detail) AS (
    SELECT format('relation %s of kind %s', name, relkind), concat_ws(' ', oid, relowner, relacl, relpersistence,
        relreplident, relrowsecurity, relforcerowsecurity, reloptions, relpartbound) FROM relations
    UNION ALL SELECT format('column %s.%I %s', name, attname, format_type(atttypid, atttypmod)),
        concat_ws(' ', attnum, attnotnull, attidentity, attgenerated, attcollation, attacl, adbin)
        FROM relations r JOIN pg_attribute ON attrelid = r.oid AND attnum > 0 AND NOT attisdropped
        LEFT JOIN pg_attrdef ON (adrelid, adnum) = (attrelid, attnum)
    UNION ALL SELECT format('index %s on %s', indexrelid::regclass, name), concat_ws(' ', indexrelid, indisreplident)
        FROM relations r JOIN pg_index ON indrelid = r.oid WHERE indisvalid AND relkind <> 'p'
    UNION ALL SELECT format('constraint %I on %s', conname, name), concat_ws(' ', c.oid, convalidated, condeferrable)
        FROM relations r JOIN pg_constraint c ON conrelid = r.oid WHERE contype <> 'n' AND conparentid = 0
    UNION ALL SELECT format('trigger %I on %s', tgname, name), concat_ws(' ', t.oid, tgenabled, tgfoid)
        FROM relations r JOIN pg_trigger t ON tgrelid = r.oid WHERE NOT tgisinternal AND tgparentid = 0
    UNION ALL SELECT format('rule %I on %s', rulename, name), concat_ws(' ', ev_enabled, md5(ev_action::text))
        FROM relations r JOIN pg_rewrite ON ev_class = r.oid
    UNION ALL SELECT format('policy %I on %s', polname, name), concat_ws(' ', polroles, polqual, polwithcheck)
        FROM relations r JOIN pg_policy ON polrelid = r.oid
    UNION ALL SELECT format('sequence %s from %s to %s by %s', name, seqmin, seqmax, seqincrement), seqcycle::text
        FROM relations r JOIN pg_sequence ON seqrelid = r.oid
    UNION ALL SELECT format('function %s', p.oid::regprocedure), md5(p::text) FROM pg_proc p
        WHERE {USER_OBJECT.format("p", "pronamespace")}
        AND NOT EXISTS (SELECT FROM pg_depend WHERE classid = p.tableoid AND objid = p.oid AND deptype = 'i')
    UNION ALL SELECT format('type %s %s', t.oid::regtype,
            ARRAY(SELECT enumlabel FROM pg_enum WHERE enumtypid = t.oid ORDER BY enumsortorder)),
        concat_ws(' ', typacl, typnotnull, typdefault,
            ARRAY(SELECT oid FROM pg_constraint WHERE contypid = t.oid ORDER BY 1))
        FROM pg_type t WHERE typtype IN ('e', 'd', 'r') AND {USER_OBJECT.format("t", "typnamespace")}
    UNION ALL SELECT format('extension %I', extname), extversion FROM pg_extension WHERE extname <> 'plpgsql'
    UNION ALL SELECT 'large objects', '' WHERE EXISTS (SELECT FROM pg_largeobject_metadata))
"""
"""Describes each object twice. `object` is the same on every server, and `detail` shows changes on one server."""
SEQUENCES_AT_ONCE = 100


@dataclass(frozen=True)
class Table:
    """A table or partition that holds rows. `columns` omits generated columns, and `key` may be empty."""

    schema: str
    name: str
    columns: Sequence[str]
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


def read_schema(session: Session) -> dict[str, str]:
    """Return the detail of each object."""
    return dict(session.rows(f"{SCHEMA} SELECT object, detail FROM objects"))


def schema_digest(session: Session) -> str:
    """Return a value that changes with `read_schema`, without transferring the schema."""
    return str(session.column(f"{SCHEMA} SELECT sum(hashtextextended(object || detail, 0)) FROM objects")[0])


def schema_difference(source: Mapping[str, str], target: Mapping[str, str]) -> list[str]:
    """Return a line for each object that only one side has. The target may have more extensions."""
    extra = {one for one in target.keys() - source.keys() if not one.startswith("extension ")}
    return [
        *(f"the target lacks {one}" for one in sorted(source.keys() - target.keys())),
        *(f"only the target has {one}" for one in sorted(extra)),
    ]
