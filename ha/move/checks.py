"""Find what would break a move, before anything is changed on the source. Each message says what to do."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from ha.databases.declared import Declared
from ha.move.catalog import RELATIONS, USER_OBJECT
from ha.move.source import OLDEST

__all__ = ["TRAPS", "DatabaseFacts", "Finding", "RoleFacts", "ServerFacts", "findings", "is_same_locale"]

MB = 1 << 20
USABLE = 0.7
"""The share of the target's free space that the copy may take. The rest is for its WAL."""
SHOWN = 5
DATA_GROUPS = ("pg_read_all_data", "pg_write_all_data")


@dataclass(frozen=True)
class Finding:
    """A message for the operator. One that blocks keeps the copy from starting."""

    text: str
    blocks: bool = True


@dataclass(frozen=True)
class Trap:
    """A query for the names of troublesome objects in one database, and the message for each name."""

    query: str
    message: str
    blocks: bool = True


TRAPS = {
    "no key": Trap(
        f"""{RELATIONS} SELECT name FROM relations r WHERE relkind = 'r' AND relreplident <> 'f' AND NOT EXISTS (
        SELECT FROM pg_index WHERE indrelid = r.oid AND indimmediate AND indisvalid
        AND CASE relreplident WHEN 'd' THEN indisprimary WHEN 'i' THEN indisreplident END)""",
        "{0} has no usable primary key, so publishing it would make UPDATE and DELETE fail. Add one that is not"
        " deferrable, or run on the source: SET lock_timeout = '1s'; ALTER TABLE {0} REPLICA IDENTITY FULL",
    ),
    "no equality": Trap(
        f"""{RELATIONS} SELECT DISTINCT name FROM relations r JOIN pg_attribute ON attrelid = r.oid AND NOT attisdropped
        WHERE relkind = 'r' AND relreplident = 'f'
        AND atttypid::regtype::text ~ '^(json|xml|point|line|lseg|box|path|polygon|circle)(\\[\\])?$'""",
        "{0} has REPLICA IDENTITY FULL and a column that cannot be compared, such as json. Give it a primary key,"
        " and run on the source: ALTER TABLE {0} REPLICA IDENTITY DEFAULT",
    ),
    "no index": Trap(
        f"""{RELATIONS} SELECT name FROM relations r WHERE relkind = 'r' AND relreplident = 'f' AND reltuples > 100000
        AND NOT EXISTS (SELECT FROM pg_index WHERE indrelid = r.oid)""",
        "{0} is large and has no index, so the target scans it for each updated or deleted row",
        blocks=False,
    ),
    "unlogged": Trap(
        f"{RELATIONS} SELECT name FROM relations WHERE relkind = 'r' AND relpersistence = 'u'",
        "{0} is unlogged, so it cannot be replicated. Drop it, or run on the source, which locks and rewrites it:"
        " ALTER TABLE {0} SET LOGGED",
    ),
    "large objects": Trap(
        "SELECT count(*)::text FROM pg_largeobject_metadata HAVING count(*) > 0",
        "it has {0} large objects, which cannot be replicated. Convert them to bytea, or migrate with a dump",
    ),
    "always trigger": Trap(
        f"""{RELATIONS} SELECT format('%s ENABLE TRIGGER %I', name, tgname)
        FROM relations r JOIN pg_trigger ON tgrelid = r.oid WHERE tgenabled IN ('A', 'R')""",
        "an ALWAYS or REPLICA trigger would fire on both sides. Run on the source: ALTER TABLE {0}",
    ),
    "superuser object": Trap(
        f"""SELECT format('function %s', p.oid::regprocedure) FROM pg_proc p JOIN pg_language l ON l.oid = prolang
        WHERE NOT lanpltrusted AND prokind <> 'a' AND {USER_OBJECT.format("p", "pronamespace")}
        AND NOT EXISTS (SELECT FROM pg_depend WHERE classid = p.tableoid AND objid = p.oid AND deptype = 'i')
        UNION ALL SELECT format('operator class %I', opcname) FROM pg_opclass c
        WHERE {USER_OBJECT.format("c", "opcnamespace")}
        UNION ALL SELECT format('foreign server %I', srvname) FROM pg_foreign_server""",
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
        UNION SELECT datdba FROM pg_database WHERE datname = current_database()) o (owner)
        WHERE NOT pg_has_role(owner, 'USAGE')""",
        "the user in move.from needs the privileges of every owner. Run on the source: GRANT {0}",
    ),
    "row security": Trap(
        f"{RELATIONS} SELECT name FROM relations WHERE relkind = 'r' AND row_security_active(oid)",
        "row-level security hides rows of {0} from the user in move.from. Give that user BYPASSRLS",
    ),
    "unreadable": Trap(
        f"""{RELATIONS} SELECT name FROM relations JOIN pg_roles o ON o.oid = relowner
        WHERE relkind IN ('r', 'p', 'S') AND rolsuper
        AND current_setting('is_superuser')::boolean AND current_setting('server_version_num')::int < 140000""",
        "on PostgreSQL 13, the move cannot read a superuser's table. Run on the source: ALTER TABLE {0} OWNER TO"
        " followed by the application's role",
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


@dataclass(frozen=True)
class RoleFacts:
    """A role on the source. `refusal` is the error of a login with the password from its Secret."""

    can_login: bool = True
    is_superuser: bool = False
    groups: Sequence[str] = ()
    refusal: str = ""
    cannot_close: str = ""
    other_databases: Sequence[str] = ()


@dataclass(frozen=True)
class DatabaseFacts:
    """A database on the source, with the locale and the extensions of its counterpart on the target."""

    size: int = 0
    encoding: str = "UTF8"
    locale: str = "en_US.UTF-8"
    target_locale: str = "en_US.UTF-8"
    missing_extensions: Sequence[str] = ()
    used_roles: Collection[str] = ()
    """The roles that own something or have a privilege, except for owners that are superusers or the administrator."""
    traps: Mapping[str, Sequence[str]] = field(default_factory=dict)


@dataclass(frozen=True)
class ServerFacts:
    """The source, and the target's capacity. `databases` is keyed by the names on the target."""

    user: str
    major: int
    target_major: int
    databases: Mapping[str, DatabaseFacts]
    roles: Mapping[str, RoleFacts]
    wal_level: str = "logical"
    limits_slots: bool = True
    free_slots: int = 10
    sees_sessions: bool = True
    replication_refusal: str = ""
    target_free: int = 1 << 40
    target_workers: int = 4
    synchronous_standby_names: str = ""


def is_same_locale(one: str, other: str) -> bool:
    """Return whether two spellings, such as en_US.UTF-8 and en_US.utf8, name the same locale."""
    return one.lower().replace("-", "") == other.lower().replace("-", "")


def findings(facts: ServerFacts, declared: Declared, roles: Collection[str]) -> list[Finding]:
    """Return all findings. `roles` are the declared roles that may connect to the moving databases."""
    found = [*map(Finding, _server(facts)), *_roles(facts, declared, roles)]
    for name, database in facts.databases.items():
        found += [
            Finding(f"database {name}: {one.text}", one.blocks)
            for one in _database(name, database, declared, roles)
        ]
    return found


def _server(facts: ServerFacts) -> Iterator[str]:
    count = len(facts.databases)
    if not OLDEST <= facts.major <= facts.target_major:
        yield f"the source runs PostgreSQL {facts.major}; a move needs {OLDEST} to {facts.target_major}"
    if facts.wal_level != "logical":
        yield (
            f"the source has wal_level = {facts.wal_level}. Set it to logical and restart the source"
            " (Bitnami: POSTGRESQL_WAL_LEVEL=logical; RDS: rds.logical_replication = 1)"
        )
    elif facts.replication_refusal:
        yield (
            f"{facts.user} cannot open a replication connection ({facts.replication_refusal})."
            " Give it REPLICATION (RDS: GRANT rds_replication)"
        )
    if not facts.limits_slots:
        yield (
            "a replication slot could fill the source's disk. Choose a limit that fits its free space, and run on the"
            " source: ALTER SYSTEM SET max_slot_wal_keep_size = '10GB'; then SELECT pg_reload_conf()"
        )
    if "*" in facts.synchronous_standby_names:
        yield (
            "the source has * in synchronous_standby_names, so the move could acknowledge commits in place of a"
            " standby. Replace * with the standbys' names from: SELECT application_name FROM pg_stat_replication"
        )
    if facts.free_slots < count:
        yield f"the move needs {count} free slots and WAL senders. Raise max_replication_slots and max_wal_senders"
    if not facts.sees_sessions:
        yield f"{facts.user} must see and terminate sessions. Grant it pg_read_all_stats and pg_signal_backend"
    if facts.target_workers < count:
        yield f"set postgres.parameters.max_logical_replication_workers to {count}, and raise max_worker_processes"
    if (size := sum(one.size for one in facts.databases.values())) > USABLE * facts.target_free:
        yield (
            f"the copy takes {size // MB} MB and more for its WAL, and the primary has {facts.target_free // MB} MB"
            " free. Enlarge the volumes with `kube-flask grow`"
        )


def _roles(facts: ServerFacts, declared: Declared, roles: Collection[str]) -> Iterator[Finding]:
    if facts.user in (declared.databases[name].owner for name in facts.databases):
        yield Finding(f"the switch locks {facts.user} out of the source. Name another user in move.from")
    used = {role for database in facts.databases.values() for role in database.used_roles}
    for name, role in facts.roles.items():
        if name == facts.user:
            continue
        if name in roles:
            yield from _declared_role(name, role, declared.roles[name].member_of, {*used, *DATA_GROUPS})
        elif role.can_login and not role.is_superuser and {*roles, "pg_write_all_data"} & set(role.groups):
            yield Finding(
                f"the role {name} could still write on the source after the switch. Declare it in `roles`"
            )


def _declared_role(
    name: str, role: RoleFacts, member_of: Collection[str], used: Collection[str]
) -> Iterator[Finding]:
    if role.is_superuser:
        yield Finding(
            f"the role {name} is a superuser on the source. Run there: ALTER ROLE {name} NOSUPERUSER"
        )
    if role.refusal:
        yield Finding(
            f"the role {name} cannot log in to the source ({role.refusal})."
            " Put its old password into the key `password` of its Secret"
        )
    if role.cannot_close:
        yield Finding(
            f"the switch could not lock the role {name} out of the source ({role.cannot_close}). The user in"
            " move.from needs CREATEROLE, and from PostgreSQL 16 also that role WITH ADMIN OPTION"
        )
    for group in role.groups:
        if group not in member_of:
            yield Finding(
                f"the role {name} is in {group} on the source. Add that to roles.{name}.in", group in used
            )
    if role.other_databases:
        others = ", ".join(role.other_databases)
        yield Finding(
            f"the switch also locks the role {name} out of these databases on the source: {others}", False
        )


def _database(
    name: str, facts: DatabaseFacts, declared: Declared, roles: Collection[str]
) -> Iterator[Finding]:
    if facts.encoding != "UTF8":
        yield Finding(f"its encoding is {facts.encoding}, and a move needs UTF8. Migrate it with a dump")
    if not is_same_locale(facts.locale, facts.target_locale):
        yield Finding(
            f"text sorts by {facts.locale} on the source, and by {facts.target_locale} here."
            f" Set databases.{name}.locale to the one that you want",
            blocks=not declared.databases[name].locale,
        )
    for extension in facts.missing_extensions:
        yield Finding(f"the extension {extension} is missing here. Add it to databases.{name}.extensions")
    for role in sorted(set(facts.used_roles) - {*roles, "postgres"}):
        yield Finding(
            f"the role {role} owns objects or has privileges. Declare it in `roles`, with this database"
        )
    for kind, names in facts.traps.items():
        trap = TRAPS[kind]
        yield from (Finding(trap.message.format(one), trap.blocks) for one in names[:SHOWN])
        if len(names) > SHOWN:
            yield Finding(f"the same holds for {len(names) - SHOWN} more ({kind})", trap.blocks)
