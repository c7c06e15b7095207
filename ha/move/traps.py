"""The objects in a source's database that block a move or need a note, each with a query and a message."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Literal

from ha.move.catalog import RELATIONS, USER_OBJECT

__all__ = ["OR_PAUSE", "TRAPS", "Trap", "traps_of"]

OR_PAUSE = ". Or set move.pause, which accepts this"
OF_USERS = " ".join(
    f"UNION ALL SELECT tableoid, oid FROM {name}"
    for name in (
        *(
            "pg_opclass",
            "pg_opfamily",
            "pg_am",
            "pg_language",
            "pg_transform",
            "pg_ts_parser",
            "pg_ts_template",
        ),
        *("pg_foreign_data_wrapper", "pg_foreign_server"),
    )
)
SUPERUSER_OBJECTS = f"""
SELECT pg_describe_object(catalog, id, 0) FROM (
    SELECT p.tableoid, p.oid FROM pg_proc p JOIN pg_language l ON l.oid = prolang
    WHERE {USER_OBJECT.format("p", "pronamespace")} AND (NOT lanpltrusted AND prokind <> 'a' OR proleakproof
        OR to_jsonb(p) ->> 'prosupport' <> '-' OR EXISTS (SELECT FROM pg_aggregate WHERE aggfnoid = p.oid
            AND 'internal'::regtype IN (aggtranstype, aggmtranstype))
        OR EXISTS (SELECT FROM unnest(proconfig) setting WHERE lower(split_part(setting, '=', 1))
            NOT IN (SELECT lower(name) FROM pg_settings WHERE context = 'user')))
    UNION ALL SELECT tableoid, oid FROM pg_type WHERE typtype IN ('b', 'p')
    UNION ALL SELECT tableoid, oid FROM pg_cast WHERE castmethod = 'b' OR NOT EXISTS (
        SELECT FROM pg_type t WHERE t.oid IN (castsource, casttarget) AND t.oid >= 16384
        AND NOT EXISTS (SELECT FROM pg_depend WHERE classid = t.tableoid
            AND objid IN (t.oid, typelem) AND deptype = 'e'))
    {OF_USERS}) o (catalog, id)
WHERE id >= 16384
AND NOT EXISTS (SELECT FROM pg_depend WHERE classid = catalog AND objid = id AND deptype IN ('e', 'i'))
"""


@dataclass(frozen=True)
class Trap:
    """A query for the names of troublesome objects in one database, and the message for each name."""

    query: str
    message: str
    blocks: bool = True
    only: Literal["replication", "pause", ""] = ""
    """The way of copying that it concerns, if not both."""


def traps_of(*, pauses: bool) -> dict[str, Trap]:
    """Return the traps of one way of copying."""
    other = "replication" if pauses else "pause"
    return {kind: trap for kind, trap in TRAPS.items() if trap.only != other}


TRAPS = {
    "no key": Trap(
        f"""{RELATIONS} SELECT name FROM relations r WHERE relkind = 'r' AND relreplident <> 'f' AND NOT EXISTS (
        SELECT FROM pg_index WHERE indrelid = r.oid AND indimmediate AND indisvalid
        AND CASE relreplident WHEN 'd' THEN indisprimary WHEN 'i' THEN indisreplident END)""",
        "{0} has no usable primary key, so publishing it would make UPDATE and DELETE fail. Add one that is not"
        " deferrable, or run on the source: SET lock_timeout = '1s'; ALTER TABLE {0} REPLICA IDENTITY FULL"
        + OR_PAUSE,
        only="replication",
    ),
    "no equality": Trap(
        f"""{RELATIONS} SELECT DISTINCT name FROM relations r JOIN pg_attribute ON attrelid = r.oid AND NOT attisdropped
        WHERE relkind = 'r' AND relreplident = 'f'
        AND atttypid::regtype::text ~ '^(json|xml|point|line|lseg|box|path|polygon|circle)(\\[\\])?$'""",
        "{0} has REPLICA IDENTITY FULL and a column that cannot be compared, such as json. Give it a primary key,"
        " and run on the source: ALTER TABLE {0} REPLICA IDENTITY DEFAULT" + OR_PAUSE,
        only="replication",
    ),
    "no index": Trap(
        f"""{RELATIONS} SELECT name FROM relations r WHERE relkind = 'r' AND relreplident = 'f' AND reltuples > 100000
        AND NOT EXISTS (SELECT FROM pg_index WHERE indrelid = r.oid)""",
        "{0} is large and has no index, so the target scans it for each updated or deleted row",
        blocks=False,
        only="replication",
    ),
    "unlogged": Trap(
        f"{RELATIONS} SELECT name FROM relations WHERE relkind = 'r' AND relpersistence = 'u'",
        "{0} is unlogged, so it cannot be replicated. Drop it, or run on the source, which locks and rewrites it:"
        " ALTER TABLE {0} SET LOGGED" + OR_PAUSE,
        only="replication",
    ),
    "large objects": Trap(
        "SELECT count(*)::text FROM pg_largeobject_metadata HAVING count(*) > 0",
        "it has {0} large objects, which cannot be replicated. Convert them to bytea" + OR_PAUSE,
        only="replication",
    ),
    "unreadable large objects": Trap(
        "SELECT current_user::text FROM pg_largeobject_metadata WHERE current_setting('is_superuser') = 'off' LIMIT 1",
        "it has large objects, which only a superuser can lock, and {0} is none. Name one in move.from, or migrate"
        " with a dump",
        only="pause",
    ),
    "with oids": Trap(
        f"""{RELATIONS} SELECT name FROM relations r JOIN pg_attribute ON attrelid = r.oid
        WHERE attnum < 0 AND attname = 'oid'""",
        "{0} has OIDs, which PostgreSQL 12 has removed. Run on the source: ALTER TABLE {0} SET WITHOUT OIDS",
    ),
    "always trigger": Trap(
        f"""{RELATIONS} SELECT format('%s ENABLE TRIGGER %I', name, tgname)
        FROM relations r JOIN pg_trigger ON tgrelid = r.oid WHERE tgenabled IN ('A', 'R')""",
        "an ALWAYS or REPLICA trigger would fire on both sides. Run on the source: ALTER TABLE {0}"
        + OR_PAUSE,
        only="replication",
    ),
    "superuser object": Trap(
        SUPERUSER_OBJECTS,
        "only a superuser can create the {0}, and the move loads nothing as a superuser."
        " Drop it, or migrate with a dump",
    ),
    "subscription": Trap(
        """SELECT quote_ident(subname) FROM pg_subscription JOIN pg_database d ON d.oid = subdbid
        WHERE datname = current_database() AND subenabled""",
        "its subscription would keep writing after the switch. Run on the source: ALTER SUBSCRIPTION {0} DISABLE",
    ),
    "other move": Trap(
        "SELECT nspname::text FROM pg_namespace WHERE nspname ~ '^kube_flask_move_[0-9a-f]+$'",
        "another deployment is moving it. If that one is gone, drop the publication, the schema and the role {0},"
        " and the replication slots that start with that name",
    ),
    "read-only": Trap(
        """SELECT quote_ident(datname) FROM pg_db_role_setting JOIN pg_database d ON d.oid = setdatabase
        WHERE datname = current_database() AND setrole = 0 AND setconfig::text ~ 'default_transaction_read_only='""",
        "it may have been moved already. If not, run on the source:"
        " ALTER DATABASE {0} RESET default_transaction_read_only",
    ),
    "not owner": Trap(
        f"""{RELATIONS} SELECT DISTINCT format('%s TO %I', owner::regrole, current_user) FROM (
        SELECT relowner FROM relations
        UNION SELECT nspowner FROM pg_namespace WHERE oid IN (SELECT relnamespace FROM relations)
            AND NOT has_schema_privilege('public', oid, 'USAGE') AND nspowner::regrole::text <> 'pg_database_owner'
        UNION SELECT datdba FROM pg_database WHERE datname = current_database()) o (owner)
        WHERE NOT pg_has_role(owner, 'USAGE')""",
        "the user in move.from needs the privileges of every owner. Run on the source: GRANT {0}",
    ),
    "row security": Trap(
        f"{RELATIONS} SELECT name FROM relations WHERE relkind = 'r' AND row_security_active(oid)",
        "row-level security hides rows of {0} from the user in move.from. Give that user BYPASSRLS",
    ),
    "generated key": Trap(
        f"""{RELATIONS} SELECT DISTINCT name FROM relations r
        JOIN pg_attribute ON attrelid = r.oid AND attgenerated <> ''
        WHERE relkind = 'r' AND CASE relreplident WHEN 'f' THEN current_setting('server_version_num')::int >= 180000
        ELSE EXISTS (SELECT FROM pg_index WHERE indrelid = r.oid AND attnum = ANY (indkey)
            AND CASE relreplident WHEN 'd' THEN indisprimary ELSE indisreplident END) END""",
        "the replica identity of {0} has a generated column, which is not replicated. Give it a unique index on other"
        " columns, and run on the source: ALTER TABLE {0} REPLICA IDENTITY USING INDEX followed by that index"
        + OR_PAUSE,
        only="replication",
    ),
    "ambiguous procedure": Trap(
        f"""SELECT format('%s(%s)', p.oid::regproc, pg_get_function_identity_arguments(p.oid)) FROM pg_proc p
        WHERE prokind = 'p' AND {USER_OBJECT.format("p", "pronamespace")} AND EXISTS (
            SELECT FROM pg_proc o WHERE (o.proname, o.pronamespace) = (p.proname, p.pronamespace) AND o.oid <> p.oid
            AND array_to_string(o.proargtypes, ' ') = array_to_string(p.proallargtypes, ' '))""",
        "the procedure {0} differs from another routine only by OUT parameters, so the move cannot set their owners."
        " Rename it",
    ),
    "consumer": Trap(
        """SELECT slot_name::text FROM pg_replication_slots
        WHERE database = current_database() AND slot_name !~ '^kube_flask_move_'""",
        "the consumer of the replication slot {0} gets no changes after the switch. Set it up again here",
        blocks=False,
    ),
    "publication": Trap(
        "SELECT quote_ident(pubname) FROM pg_publication WHERE pubname !~ '^kube_flask_move_'",
        "the publication {0} is not copied. Create it after the switch",
        blocks=False,
    ),
    "tablespace": Trap(
        """SELECT DISTINCT quote_ident(spcname) FROM pg_class JOIN pg_tablespace t ON t.oid = reltablespace
        WHERE t.oid >= 16384""",
        "the tablespace {0} is not copied. Its tables and indexes go into the default one",
        blocks=False,
    ),
    "security label": Trap(
        "SELECT DISTINCT provider FROM pg_seclabel",
        "the security labels of {0} cannot be copied, and may protect data. Remove them, or migrate with a dump",
    ),
    "enum": Trap(
        f"""SELECT t.oid::regtype::text FROM pg_type t
        WHERE typtype = 'e' AND {USER_OBJECT.format("t", "typnamespace")}""",
        "the enum {0} gets another OID. Restart applications whose driver caches type OIDs, after the switch",
        blocks=False,
    ),
    "materialized view": Trap(
        f"{RELATIONS} SELECT name FROM relations WHERE relkind = 'm'",
        "the materialized view {0} is filled once, during the copy. Refresh it after the switch",
        blocks=False,
        only="replication",
    ),
    "event trigger": Trap(
        """SELECT quote_ident(evtname) FROM pg_event_trigger t
        WHERE NOT EXISTS (SELECT FROM pg_depend WHERE classid = t.tableoid AND objid = t.oid AND deptype = 'e')""",
        "the event trigger {0} is not copied. Create it as postgres after the switch",
        blocks=False,
    ),
    "extension table": Trap(
        "SELECT id::regclass::text FROM pg_extension, unnest(extconfig) id",
        "rows that you have added to the extension's table {0} are not copied",
        blocks=False,
    ),
}
