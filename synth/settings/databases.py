"""The databases and roles of the user's own applications, and what would not work of them."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, replace
from typing import Annotated

from pydantic import Field

from synth.settings.extensions import lacking
from synth.settings.value_types import Flag, SettingsError, Text, Whole, group, require

__all__ = ["PREDEFINED", "Database", "DatabaseName", "Login", "Role", "RoleName", "checked", "logins"]

NAME = re.compile(r"[a-z]([a-z0-9_-]{0,56}[a-z0-9])?")
"""A role's name is a part of its Secret's, and PostgreSQL cuts names after 63 bytes."""
LANGUAGES = (
    *("ar", "bg", "ca", "cs", "da", "de", "el", "en", "es", "fi", "fr", "he", "hi", "hr", "hu", "id", "it"),
    *("ja", "ko", "nb", "nl", "pl", "pt", "ro", "ru", "sk", "sv", "tr", "uk", "vi", "zh"),
)
"""Those of the postgres image (LANGUAGES in the Dockerfile)."""
LOCALE = re.compile(rf"({'|'.join(LANGUAGES)})_[A-Z]{{2}}\.(UTF-8|utf8)|C(\.(UTF-8|utf8))?|POSIX")
EXTENSION = re.compile(r"[a-z][a-z0-9_-]*")

NAME_IS = "name: lower-case letters, digits, '_' and '-', at most 58, a letter first"
DatabaseName = Annotated[str, Text(NAME, f"a database's {NAME_IS}")]
RoleName = Annotated[str, Text(NAME, f"a role's {NAME_IS}")]
Extension = Annotated[str, Text(EXTENSION, "an extension's name, such as pg_trgm")]
Locale = Annotated[
    str, Text(LOCALE, f"a locale such as de_DE.UTF-8, or C; languages: {' '.join(LANGUAGES)}", optional=True)
]

TAKEN_DATABASES = ("postgres", "repmgr", "template0", "template1")
TAKEN_ROLES = ("postgres", "repmgr", "monitor", "public", "none")
PREDEFINED = (
    *("pg_checkpoint", "pg_create_subscription", "pg_maintain", "pg_monitor", "pg_read_all_data"),
    *("pg_read_all_settings", "pg_read_all_stats", "pg_signal_backend", "pg_stat_scan_tables"),
    *("pg_use_reserved_connections", "pg_write_all_data"),
)
"""PostgreSQL's own roles that others may be members of."""
UNSAFE = ("pg_execute_server_program", "pg_read_server_files", "pg_write_server_files")
"""A member of these roles can read every password in the pod."""


@group
class Database:
    """One database. It is created and altered, never dropped; what is left out of the settings later stays."""

    owner: Annotated[str, Text(NAME, f"a role's {NAME_IS}", optional=True)] = ""
    """The role that owns it; it need not be among `roles`. Empty = one of the database's name."""
    extensions: tuple[Extension, ...] = ()
    """Created in it. Those of other packages than PostgreSQL's own come with `postgres.packages`."""
    locale: Locale = ""
    """How it sorts and compares text, from its creation on; empty = en_US.UTF-8."""


@group
class Role:
    """One role that logs in; its password is in the Secret `db-NAME`. Never dropped."""

    member_of: Annotated[tuple[str, ...], Field(alias="in")] = ()
    """Roles whose rights it has: others of these, or PostgreSQL's own, such as pg_read_all_data."""
    databases: tuple[DatabaseName, ...] = ()
    """Which it may connect to, beside those that it owns. Empty = all of `databases`, if it owns none."""
    connections: Annotated[int, Whole(0, 10000)] = 0
    """How many it may have at once, on the primary and on each standby; 0 = as many as there are."""
    replication: Flag = False
    """Whether it may read the stream of changes (change data capture), directly at the servers."""
    twin_of: Annotated[str, Text(NAME, f"a role's {NAME_IS}", optional=True)] = ""
    """The role as which it acts, in that one's databases: `kube-flask rotate --role` alternates between the two."""


@dataclass(frozen=True)
class Login:
    """A role with everything said of it, and the databases that it may connect to; the first is its own."""

    name: str
    role: Role
    databases: tuple[str, ...]


def checked(
    databases: Mapping[str, Database], roles: Mapping[str, Role], packages: Collection[str] = ()
) -> None:
    """Raise SettingsError for what each part alone does not show."""
    for name, database in databases.items():
        where = f"databases.{name}"
        require(
            name not in TAKEN_DATABASES, where, "is a database of the platform itself; choose another name"
        )
        owner = database.owner or name
        setting = f"{where}.owner" if database.owner else where
        _free(setting, owner)
        for extension in database.extensions:
            if why := lacking(extension, packages):
                raise SettingsError(f"{where}.extensions", why)
    for name, role in roles.items():
        _free(f"roles.{name}", name)
        for other in role.member_of:
            setting = f"roles.{name}.in"
            why = f"names {other}, whose members can read every password in the pod; grant single rights instead"
            require(other not in UNSAFE, setting, why)
            known = other in PREDEFINED or other in {*roles, *_owners(databases)}
            why = f"names {other}; there is no such role: write one of `roles`, or {', '.join(PREDEFINED)}"
            require(known and other != name, setting, why)
        for other in role.databases:
            why = f"names {other}, which is not among `databases`; add it there"
            require(other in databases, f"roles.{name}.databases", why)
    _twins(databases, roles)
    _without_circle(roles)
    secrets: dict[str, str] = {}
    for login in (*roles, *_owners(databases)):
        same = secrets.setdefault(login.replace("_", "-"), login)
        why = f"and {same} would share a Secret, whose name has no '_'; rename one"
        require(same == login, f"{'roles' if login in roles else 'databases'}.{login}", why)


def logins(databases: Mapping[str, Database], roles: Mapping[str, Role]) -> Iterator[Login]:
    """Every role that logs in, owners that are not among the roles too."""
    for name in dict.fromkeys([*_owners(databases), *roles]):
        role = roles.get(name, Role())
        if role.twin_of:
            role = replace(role, member_of=(role.twin_of,))
        acts_as = role.twin_of or name
        owned = [one for one, database in databases.items() if (database.owner or one) == acts_as]
        others = roles.get(acts_as, Role()).databases or (() if owned else tuple(databases))
        yield Login(name, role, tuple(dict.fromkeys([*owned, *others])))


def _twins(databases: Mapping[str, Database], roles: Mapping[str, Role]) -> None:
    every, twins = {*roles, *_owners(databases)}, dict[str, str]()
    for name, role in roles.items():
        if not (other := role.twin_of):
            continue
        setting = f"roles.{name}.twin_of"
        why = f"names {other}; there is no such role: write a database's owner, or another one of `roles`"
        require(other in every and other != name, setting, why)
        require(not roles.get(other, Role()).twin_of, setting, f"names {other}, which is a twin itself")
        first = twins.setdefault(other, name)
        require(first == name, setting, f"names {other}, which has the twin {first}; one is enough")
        is_plain = not (role.member_of or role.databases or name in _owners(databases))
        is_plain = is_plain and not any(name in one.member_of for one in roles.values())
        why = f"gives {name} the rights of {other} and no others; name {other} for `in`, `databases` and `owner`"
        require(is_plain, setting, why)
        current = f"{other}-current".replace("_", "-")
        why = f"needs the Secret db-{current}, which is that of another role; rename that one"
        require(current not in {one.replace("_", "-") for one in every}, setting, why)


def _owners(databases: Mapping[str, Database]) -> list[str]:
    return list(dict.fromkeys(database.owner or name for name, database in databases.items()))


def _free(setting: str, role: str) -> None:
    taken = role in TAKEN_ROLES or role.startswith("pg_")
    require(
        not taken, setting, f"makes {role} a role of yours, which is the platform's own; choose another name"
    )


def _without_circle(roles: Mapping[str, Role]) -> None:
    for name in roles:
        reached, todo = set[str](), list(roles[name].member_of)
        while todo:
            other = todo.pop()
            require(other != name, f"roles.{name}.in", f"makes {name} a member of itself; leave one out")
            if other not in reached and other in roles:
                todo += roles[other].member_of
            reached.add(other)
