"""Find what would break a move, before anything is changed on the source. Each message says what to do."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from ha.databases.declared import Declared
from ha.move.source import OLDEST, OLDEST_WITH_PAUSE
from ha.move.source_fence import OPEN_WRITER
from ha.move.traps import TRAPS

__all__ = ["DatabaseFacts", "Finding", "RoleFacts", "ServerFacts", "findings", "is_same_locale"]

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
class RoleFacts:
    """A role on the source. `refusal` is the error of a login with the password from its Secret."""

    can_login: bool = True
    is_superuser: bool = False
    groups: Sequence[str] = ()
    refusal: str = ""
    cannot_close: str = ""
    other_databases: Sequence[str] = ()
    attributes: Sequence[str] = ()
    """Those of BYPASSRLS, CREATEDB and CREATEROLE that the role has only on the source."""
    inherits_only_here: Sequence[str] = ()
    """The groups whose privileges the role has here, and on the source only after SET ROLE."""


@dataclass(frozen=True)
class DatabaseFacts:
    """A database on the source, with the locale and the extensions of its counterpart on the target."""

    size: int = 0
    encoding: str = "UTF8"
    locale: str = "en_US.UTF-8"
    target_locale: str = "en_US.UTF-8"
    missing_extensions: Sequence[str] = ()
    used_roles: Collection[str] = ()
    """The roles that own something or have a privilege, except for administrators, and those that a policy names."""
    traps: Mapping[str, Sequence[str]] = field(default_factory=dict)
    ctype: str = ""
    target_ctype: str = ""
    open_writers: Sequence[str] = ()
    exposed: Sequence[tuple[str, bool]] = ()
    """The administrators' tables on which the new owner would gain rights, and whether each has row security."""
    notes: Sequence[str] = ()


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
    has_unknown_probes: bool = False
    """Whether the source is Bitnami's, and move.probe_role is not set."""
    other_databases: Sequence[str] = ()
    renamed_with_tls: Sequence[str] = ()
    """The databases that have another name on the source, if it offers TLS."""
    pauses: bool = False
    """Whether the move copies during one pause, and so needs no replication."""
    cannot_rename: bool = False
    """Whether the role in move.probe_role needs a stand-in, which only a superuser can create."""


def is_same_locale(one: str, other: str) -> bool:
    """Return whether two spellings, such as en_US.UTF-8 and en_US.utf8, name the same locale."""
    return one.lower().replace("-", "") == other.lower().replace("-", "")


def findings(
    facts: ServerFacts,
    declared: Declared,
    roles: Collection[str],
    *,
    allow_unlimited_slot: bool = False,
    creates_owner: bool = False,
) -> list[Finding]:
    """Return all findings. `roles` are the declared roles that may connect to the moving databases."""
    found = [*map(Finding, _server(facts)), *_roles(facts, declared, roles), *_server_notes(facts)]
    if not creates_owner and not any(role.can_login for name, role in facts.roles.items() if name in roles):
        text = (
            "none of the declared roles can log in to the source. Declare the application's role, or set"
            f" move.create_owner if it logs in as {facts.user}"
        )
        found.append(Finding(text))
    if not (facts.limits_slots or facts.pauses):
        text = (
            "a replication slot could fill the source's disk. Choose a limit that fits its free space, and run on the"
            " source: ALTER SYSTEM SET max_slot_wal_keep_size = '4GB'; then SELECT pg_reload_conf()."
            " If the source lacks that parameter, set move.allow_unlimited_slot and watch its disk"
        )
        found.append(Finding(text, not allow_unlimited_slot))
    for name, database in facts.databases.items():
        found += [
            Finding(f"database {name}: {one.text}", one.blocks)
            for one in _database(name, database, declared, roles)
        ]
    return found


def _server_notes(facts: ServerFacts) -> list[Finding]:
    notes = [
        f"the source's database {name} does not move. Declare it, or keep the source and its address for it"
        for name in facts.other_databases
    ]
    notes += [
        f"database {name}: until the switch, its new name works at port 5432 only without TLS, and at port 6432"
        for name in facts.renamed_with_tls
    ]
    if facts.has_unknown_probes:
        notes.append(
            "set move.probe_role to the user of Bitnami's chart. Otherwise the switch locks its probes out"
        )
    return [Finding(note, blocks=False) for note in notes]


def _server(facts: ServerFacts) -> Iterator[str]:
    oldest = OLDEST_WITH_PAUSE if facts.pauses else OLDEST
    if not oldest <= facts.major <= facts.target_major:
        remedy = ". Set move.pause" if OLDEST_WITH_PAUSE <= facts.major < oldest else ""
        yield f"the source runs PostgreSQL {facts.major}; a move needs {oldest} to {facts.target_major}{remedy}"
    if not facts.pauses:
        yield from _replication(facts)
    if facts.cannot_rename:
        yield f"move.probe_role needs a superuser in move.from, and {facts.user} is none"
    if not facts.sees_sessions:
        yield f"{facts.user} must see and terminate sessions. Grant it pg_read_all_stats and pg_signal_backend"
    if (size := sum(one.size for one in facts.databases.values())) > USABLE * facts.target_free:
        yield (
            f"the copy takes {size // MB} MB and more for its WAL, and the primary has {facts.target_free // MB} MB"
            " free. Enlarge the volumes with `kube-flask grow`"
        )


def _replication(facts: ServerFacts) -> Iterator[str]:
    count = len(facts.databases)
    if facts.wal_level != "logical":
        yield (
            f"the source has wal_level = {facts.wal_level}. Set it to logical and restart the source"
            " (RDS: rds.logical_replication = 1), or set move.pause. Do not restart the pods of Bitnami's chart, which"
            " can leave two primaries; with a superuser in move.from, `kube-flask move restart` does it safely"
        )
    elif facts.replication_refusal:
        yield (
            f"{facts.user} cannot open a replication connection ({facts.replication_refusal})."
            " Give it REPLICATION (RDS: GRANT rds_replication)"
        )
    if "*" in facts.synchronous_standby_names:
        yield (
            "the source has * in synchronous_standby_names, so the move could acknowledge commits in place of a"
            " standby. Replace * with the standbys' names from: SELECT application_name FROM pg_stat_replication"
        )
    if facts.free_slots < count:
        yield f"the move needs {count} free slots and WAL senders. Raise max_replication_slots and max_wal_senders"
    if facts.target_workers < count:
        yield f"set postgres.parameters.max_logical_replication_workers to {count}, and raise max_worker_processes"


def _roles(facts: ServerFacts, declared: Declared, roles: Collection[str]) -> Iterator[Finding]:
    if facts.user in (declared.databases[name].owner for name in facts.databases):
        yield Finding(f"the switch locks {facts.user} out of the source. Name another user in move.from")
    used = {role for database in facts.databases.values() for role in database.used_roles}
    moving = {name: role for name, role in facts.roles.items() if name in roles and name != facts.user}
    for name, role in moving.items():
        # An owner gets the administrator's objects, so it needs no membership in that role here.
        is_owner = any(declared.databases[one].owner == name for one in facts.databases)
        member_of = [*declared.roles[name].member_of, *([facts.user] if is_owner else [])]
        yield from _declared_role(name, role, member_of, {*used, *DATA_GROUPS})
    writers = {role for database in facts.databases.values() for role in database.open_writers}
    yield from (Finding(OPEN_WRITER.format(role)) for role in sorted(writers))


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
    for group in role.inherits_only_here:
        yield Finding(
            f"the role {name} has the privileges of {group} here, and on the source only after SET ROLE."
            f" Run here as postgres: GRANT {group} TO {name} WITH INHERIT FALSE"
        )
    for attribute in role.attributes:
        # Only the settings keep the agent from adopting what such a role creates (ha/databases/role_attributes.py).
        remedy = (
            f"set roles.{name}.{attribute.lower()}"
            if attribute in ("CREATEDB", "CREATEROLE")
            else f"run here as postgres: ALTER ROLE {name} {attribute}"
        )
        yield Finding(f"the attribute {attribute} is not copied. If needed, {remedy}", False)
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
        case = (
            "" if is_same_locale(facts.ctype, facts.target_ctype) else "; upper and lower case may differ too"
        )
        yield Finding(
            f"text sorts by {facts.locale} on the source, and by {facts.target_locale} here{case}."
            f" Set databases.{name}.locale to the one that you want",
            blocks=not declared.databases[name].locale,
        )
    elif not is_same_locale(facts.ctype, facts.target_ctype):
        yield Finding(
            f"upper and lower case follow {facts.ctype} on the source, and {facts.target_ctype} here."
            f" Set databases.{name}.locale to {facts.ctype}"
        )
    yield from _exposed(facts.exposed, declared.databases[name].owner)
    yield from (Finding(note, blocks=False) for note in facts.notes)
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


def _exposed(tables: Sequence[tuple[str, bool]], owner: str) -> Iterator[Finding]:
    for table, has_policies in tables[:SHOWN]:
        gain = (
            "skip its row-level security"
            if has_policies
            else "get privileges on it that it lacks on the source"
        )
        yield Finding(
            f"{table} belongs to an administrator and would go to {owner}, which would then {gain}. Give it to"
            " another declared role on the source, or accept that by running there:"
            f" ALTER TABLE {table} OWNER TO {owner}"
        )
    if len(tables) > SHOWN:
        yield Finding(
            f"the same holds for {len(tables) - SHOWN} more. To accept all, grant their owner to {owner} on the source"
        )
