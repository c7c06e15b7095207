"""The settings for application databases and roles, and their validation."""

from __future__ import annotations

import graphlib
import re
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, field, replace
from typing import Annotated, Literal

from pydantic import Field

from kube_flask.synth.settings.extensions import extension_error
from kube_flask.synth.settings.input_limits import MAX_NAMESPACES, MAX_ROLES
from kube_flask.synth.settings.value_types import (
    DNS_NAME,
    Flag,
    IntRange,
    SettingsError,
    Text,
    group,
    label,
    require,
)
from kube_flask.synth.settings.versions import DEFAULT

__all__ = [
    "PREDEFINED",
    "Database",
    "DatabaseName",
    "Login",
    "PasswordSource",
    "Role",
    "RoleName",
    "check_named_databases",
    "granted_roles",
    "logins",
    "validate_databases",
]

NAME = re.compile(r"[a-z]([a-z0-9_-]{0,56}[a-z0-9])?")
"""A database or role name. A role's name becomes part of a Secret's name, and PostgreSQL truncates at 63 bytes."""
COUNTRIES = {
    "ar": "AE BH DZ EG IN IQ JO KW LB LY MA OM QA SA SD SS SY TN YE",
    **{"bg": "BG", "ca": "AD ES FR IT", "cs": "CZ", "da": "DK", "de": "AT BE CH DE IT LI LU", "el": "CY GR"},
    "en": "AG AU BW CA DK GB HK IE IL IN NG NZ PH SC SG US ZA ZM ZW",
    "es": "AR BO CL CO CR CU DO EC ES GT HN MX NI PA PE PR PY SV US UY VE",
    **{"fi": "FI", "fr": "BE CA CH FR LU", "he": "IL", "hi": "IN", "hr": "HR", "hu": "HU", "id": "ID"},
    **{"it": "CH IT", "ja": "JP", "ko": "KR", "nb": "NO", "nl": "AW BE NL", "pl": "PL", "pt": "BR PT"},
    **{"ro": "RO", "ru": "RU UA", "sk": "SK", "sv": "FI SE", "tr": "CY TR", "uk": "UA", "vi": "VN"},
    "zh": "CN HK SG TW",
}
"""The languages whose locales the postgres image has (LANGUAGES in the Dockerfile), with glibc's countries."""
LANGUAGES = tuple(COUNTRIES)
LOCALE = re.compile(rf"({'|'.join(LANGUAGES)})_[A-Z]{{2}}\.(UTF-8|utf8)|C(\.(UTF-8|utf8))?|POSIX")
EXTENSION = re.compile(r"[a-z][a-z0-9_-]*")

NAME_RULES = "name: lower-case letters, digits, '_' and '-', at most 58, a letter first"
DatabaseName = Annotated[str, Text(NAME, f"a database's {NAME_RULES}")]
RoleName = Annotated[str, Text(NAME, f"a role's {NAME_RULES}")]
Extension = Annotated[str, Text(EXTENSION, "an extension's name, such as pg_trgm")]
Locale = Annotated[
    str, Text(LOCALE, f"a locale such as de_DE.UTF-8 or C (languages {', '.join(LANGUAGES)})", optional=True)
]
NOT_IN_NAME = r'"*\x00-\x1f'
"""Quotes and wildcards are refused, because an exclusion that matches nothing protects nothing."""
SchemaName = Annotated[
    str, Text(re.compile(rf"[^{NOT_IN_NAME}]{{1,63}}"), "a schema's name, without quotes or wildcards")
]
TableName = Annotated[
    str,
    Text(
        re.compile(rf"[^{NOT_IN_NAME}]{{1,63}}\.[^{NOT_IN_NAME}]{{1,63}}"),
        "a schema and a table, such as public.salaries, without quotes or wildcards",
    ),
]
SecretName = Annotated[str, Text(DNS_NAME, "the name of a Secret", optional=True)]
SecretKey = Annotated[
    str,
    Text(
        re.compile(r"(?!\.\.|\.$)[-._a-zA-Z0-9]{1,253}"), "a Secret's key: letters, digits, '-', '_' and '.'"
    ),
]

RESERVED_DATABASES = ("postgres", "repmgr", "template0", "template1")
RESERVED_ROLES = ("postgres", "repmgr", "monitor", "public", "none")
PREDEFINED = (
    *("pg_checkpoint", "pg_create_subscription", "pg_maintain", "pg_monitor", "pg_read_all_data"),
    *("pg_read_all_settings", "pg_read_all_stats", "pg_signal_backend", "pg_stat_scan_tables"),
    *("pg_use_reserved_connections", "pg_write_all_data"),
)
"""The predefined PostgreSQL roles that may be granted."""
OF_LOGINS = (
    "connections",
    "replication",
    "twin_of",
    "namespaces",
    "password_from",
    "secret_name",
    "secret_keys",
)
"""The settings that mean nothing for a group role."""
SYSTEM_NAMESPACE = re.compile(r"kube-(system|public|node-lease)|openshift(-.*)?|gke-managed-.*")
"""The namespaces of Kubernetes and its distributions, whose service accounts and Secrets control the cluster."""
UNSAFE = ("pg_execute_server_program", "pg_read_server_files", "pg_write_server_files")
"""A member of these roles can read every password in the pod."""


@group
class Database:
    """A database. It is created and altered but never dropped, even if it is removed from the settings."""

    owner: Annotated[str, Text(NAME, f"a role's {NAME_RULES}", optional=True)] = ""
    """The role that owns the database; it need not be listed in `roles`. If empty, it has the database's name."""
    extensions: tuple[Extension, ...] = ()
    """Extensions to create in the database. Those not bundled with PostgreSQL need `postgres.packages`."""
    locale: Locale = ""
    """The database's locale, such as `C`, fixed when it is created. If empty, en_US.UTF-8 is used."""
    private_schemas: tuple[SchemaName, ...] = ()
    """Schemas that `roles.NAME.access` leaves out."""
    private_tables: tuple[TableName, ...] = ()
    """Tables, views and sequences that `roles.NAME.access` leaves out, such as `public.salaries`."""

    def __post_init__(self) -> None:
        language, _, country = self.locale.partition(".")[0].partition("_")
        if country and country not in COUNTRIES[language].split():
            why = f"is {self.locale}, which does not exist; the countries of {language} are {COUNTRIES[language]}"
            raise SettingsError("locale", why)


@group
class PasswordSource:
    """An existing Secret with a role's password. kube-flask follows its changes and never writes it."""

    secret: SecretName = ""
    """A Secret in the same namespace with the role's password. If empty, a password is generated."""
    key: SecretKey = "password"
    """The key that has the password."""

    def __post_init__(self) -> None:
        require(
            bool(self.secret) or self.key == "password", "secret", "is missing; name the Secret with that key"
        )


@group
class Role:
    """A role, with its password in the Secret `db-NAME`. It is never dropped."""

    member_of: Annotated[tuple[str, ...], Field(alias="in")] = ()
    """Roles granted to this role: other configured roles, or predefined ones such as `pg_read_all_data`."""
    databases: tuple[DatabaseName, ...] = ()
    """Databases that the role may connect to, besides those it owns or has in `access`.
    A login role must name a database in one of these ways, itself or through a group, unless it has `createdb` or
    `createrole`.
    """
    connections: Annotated[int, IntRange(0, 10000)] = 0
    """The role's connection limit on each instance; 0 means no limit."""
    replication: Flag = False
    """Whether the role may use logical replication (change data capture)."""
    twin_of: Annotated[str, Text(NAME, f"a role's {NAME_RULES}", optional=True)] = ""
    """Makes this role a second login for the named role, for `kube-flask rotate --role`."""
    namespaces: tuple[Annotated[str, label("a namespace")], ...] = ()
    """Existing namespaces that get an up-to-date copy of the role's Secret. All roles together may name 100
    namespaces."""
    access: dict[DatabaseName, Literal["read", "write", "none"]] = field(default_factory=dict)
    """`read` or `write` on the present and future tables and sequences of a database, such as `{shop: read}`.
    `none` revokes it, and the right to connect.
    """
    password_from: PasswordSource = field(default_factory=PasswordSource)
    secret_name: SecretName = ""
    """A second name for the role's Secret, here and in `namespaces`."""
    secret_keys: dict[SecretKey, SecretKey] = field(default_factory=dict)
    """Extra keys of the role's Secret, each with the key that it repeats, such as `{username: user}`."""
    login: Flag = True
    """If false, this is a group role for `in`, without a password or Secret. Its members get its databases."""
    createdb: Flag = False
    """Whether the role may create databases."""
    createrole: Flag = False
    """Whether the role may create roles, and manage those. See docs/how-to/roles.md before you declare one later."""

    def __post_init__(self) -> None:
        for name in () if self.login else OF_LOGINS:
            is_set = self.password_from.secret if name == "password_from" else getattr(self, name)
            require(not is_set, name, "is set for a role with login: false; set it for a member")

    @property
    def attributes(self) -> list[str]:
        """Those of CREATEDB and CREATEROLE that the role has."""
        return ["CREATEDB"] * self.createdb + ["CREATEROLE"] * self.createrole

    @property
    def granted_access(self) -> dict[str, str]:
        """The entries of `access` that grant something."""
        return {database: level for database, level in self.access.items() if level != "none"}


@dataclass(frozen=True)
class Login:
    """A role with its settings and the databases that it may connect to. The first is its default database."""

    name: str
    role: Role
    databases: tuple[str, ...]


def validate_databases(
    databases: Mapping[str, Database],
    roles: Mapping[str, Role],
    packages: Collection[str] = (),
    major: int = DEFAULT,
) -> None:
    """Validate databases and roles against each other and the installed packages. Raises SettingsError."""
    _check_namespaces(roles)
    for name, database in databases.items():
        where = f"databases.{name}"
        require(name not in RESERVED_DATABASES, where, "is a reserved database name; choose another name")
        owner = database.owner or name
        setting = f"{where}.owner" if database.owner else where
        _check_not_reserved(setting, owner)
        for extension in database.extensions:
            if why := extension_error(extension, packages, major):
                raise SettingsError(f"{where}.extensions", why)
    every = {*roles, *_owners(databases)}
    require(
        len(every) <= MAX_ROLES,
        "roles" if len(roles) > len(databases) else "databases",
        f"results in {len(every):,} roles and owners, but the limit is {MAX_ROLES:,}; give several databases the same "
        "`owner`, or use several deployments",
    )
    for name, role in roles.items():
        _check_not_reserved(f"roles.{name}", name)
        for other in role.member_of:
            setting = f"roles.{name}.in"
            why = f"names {other}, whose members can read every password in the pod; grant specific privileges instead"
            require(other not in UNSAFE, setting, why)
            known = other in PREDEFINED or other in every
            why = f"names {other}; there is no such role: write one of `roles`, or {', '.join(PREDEFINED)}"
            require(known and other != name, setting, why)
        _check_databases_of(name, role, databases)
    _check_twins(databases, roles)
    _check_no_cycle(roles)
    _check_not_owners(databases, roles)
    secrets: dict[str, str] = {}
    for login in (*roles, *_owners(databases)):
        same = secrets.setdefault(login.replace("_", "-"), login)
        why = f"and {same} would share a Secret, because '_' becomes '-' in its name; rename one"
        require(same == login, f"{'roles' if login in roles else 'databases'}.{login}", why)


def logins(databases: Mapping[str, Database], roles: Mapping[str, Role]) -> Iterator[Login]:
    """Yield every role, including group roles and the database owners that are not listed in `roles`."""
    plain = Role()
    owned: dict[str, list[str]] = {}
    for name, database in databases.items():
        owned.setdefault(database.owner or name, []).append(name)
    for name in dict.fromkeys([*owned, *roles]):
        role = roles.get(name, plain)
        if role.twin_of:
            role = replace(
                role, member_of=(role.twin_of,), secret_keys=roles.get(role.twin_of, plain).secret_keys
            )
        named = dict.fromkeys(
            database
            for one, source in _with_groups(role.twin_of or name, roles).items()
            for database in (*owned.get(one, ()), *source.databases, *source.granted_access)
        )
        yield Login(name, role, tuple(named))


def _with_groups(name: str, roles: Mapping[str, Role]) -> dict[str, Role]:
    """Return a role and the group roles whose databases it gets."""
    groups = (one for one in sorted(granted_roles(name, roles)) if one in roles and not roles[one].login)
    return {name: roles.get(name) or Role()} | {one: roles[one] for one in groups}


def check_named_databases(databases: Mapping[str, Database], roles: Mapping[str, Role]) -> None:
    """Raise SettingsError for the login roles that name no database, with the setting that keeps their rights."""
    alone, members = list[str](), list[str]()
    for one in logins(databases, roles) if databases else ():
        if one.role.login and not (one.databases or one.role.twin_of or one.role.attributes):
            sources = _with_groups(one.name, roles)
            if not any(source.access for source in sources.values()):
                (members if len(sources) > 1 else alone).append(one.name)
    if not (names := alone or members):
        return
    every, none = f"`databases: [{', '.join(databases)}]`", f"`access: {{{next(iter(databases))}: none}}`"
    remedy = (
        f"{every} keeps the rights that such a role had in 0.16.0, and {none} gives it no database"
        if alone
        else f"Its groups name none either; {none} keeps it without a database"
    )
    others = f". The same applies to {', '.join(names[1:])}" if names[1:] else ""
    why = f"is missing; list the databases that this role may connect to. {remedy}{others}"
    raise SettingsError(f"roles.{names[0]}.databases", why)


def granted_roles(name: str, roles: Mapping[str, Role]) -> set[str]:
    """Return the roles that a role is a member of, directly or through others."""
    found, new = set[str](), {name}
    while new := {other for one in new if one in roles for other in roles[one].member_of} - found:
        found |= new
    return found


def _check_namespaces(roles: Mapping[str, Role]) -> None:
    namespaces: set[str] = set()
    for name, role in roles.items():
        namespaces.update(role.namespaces)
        why = f"brings the namespaces with copies of Secrets to {len(namespaces):,}; the limit is {MAX_NAMESPACES}"
        require(len(namespaces) <= MAX_NAMESPACES, f"roles.{name}.namespaces", why)
        for one in role.namespaces:
            why = f"names {one}, a system namespace in which the instances must have no rights; use another"
            require(not SYSTEM_NAMESPACE.fullmatch(one), f"roles.{name}.namespaces", why)


def _check_not_owners(databases: Mapping[str, Database], roles: Mapping[str, Role]) -> None:
    """Refuse an access below `write` for a database's owner or its members, which can write and drop regardless."""
    for name, role in roles.items():
        limited = {database: level for database, level in role.access.items() if level != "write"}
        groups = granted_roles(name, roles) if limited else set()
        for database, level in limited.items():
            setting, owner = f"roles.{name}.access.{database}", databases[database].owner or database
            why = f"is {level}, but {name} owns that database and can always write; give the access to another role"
            require(owner != name, setting, why)
            why = (
                f"is {level}, but {name} is a member of the owner {owner} and can always write; "
                f"remove that membership from roles.{name}.in"
            )
            require(owner not in groups, setting, why)


def _check_databases_of(name: str, role: Role, databases: Mapping[str, Database]) -> None:
    for setting, named in (("databases", role.databases), ("access", role.access)):
        for other in named:
            why = f"names {other}, which is not listed in `databases`; add it there"
            require(other in databases, f"roles.{name}.{setting}", why)


def _check_twins(databases: Mapping[str, Database], roles: Mapping[str, Role]) -> None:
    """Validate `twin_of`. A twin is a second login for a role, used to rotate its password."""
    every, twins = {*roles, *_owners(databases)}, dict[str, str]()
    with_privileges = {*_owners(databases), *(one for role in roles.values() for one in role.member_of)}
    secrets = {one.replace("_", "-") for one in every}
    for name, role in roles.items():
        if not (other := role.twin_of):
            continue
        setting = f"roles.{name}.twin_of"
        why = f"names {other}; there is no such role: write a database's owner, or another one of `roles`"
        require(other in every and other != name, setting, why)
        require(not roles.get(other, Role()).twin_of, setting, f"names {other}, which is a twin itself")
        require(roles.get(other, Role()).login, setting, f"names {other}, which has no login")
        why = f"is set for a twin, which acts as {other}; set it for that role"
        require(not role.attributes, f"roles.{name}.{'createdb' if role.createdb else 'createrole'}", why)
        first = twins.setdefault(other, name)
        require(first == name, setting, f"names {other}, which already has the twin {first}; remove one")
        is_plain = not (role.member_of or role.databases or role.access or name in with_privileges)
        why = f"gives {name} exactly the privileges of {other}; use {other} for `in`, `databases`, `access` and `owner`"
        require(is_plain, setting, why)
        why = f"is set for a twin; set it for {other}, whose copies always hold the login that is in use"
        for shared in ("namespaces", "secret_name", "secret_keys"):
            require(not getattr(role, shared), f"roles.{name}.{shared}", why)
        current = f"{other}-current".replace("_", "-")
        why = f"needs the Secret db-{current}, which belongs to another role; rename that role"
        require(current not in secrets, setting, why)


def _owners(databases: Mapping[str, Database]) -> list[str]:
    return list(dict.fromkeys(database.owner or name for name, database in databases.items()))


def _check_not_reserved(setting: str, role: str) -> None:
    taken = role in RESERVED_ROLES or role.startswith("pg_")
    require(not taken, setting, f"uses the reserved role name {role}; choose another name")


def _check_no_cycle(roles: Mapping[str, Role]) -> None:
    try:
        graphlib.TopologicalSorter({name: role.member_of for name, role in roles.items()}).prepare()
    except graphlib.CycleError as error:
        name = min(error.args[1])
        raise SettingsError(
            f"roles.{name}.in", f"makes {name} a member of itself; remove the cycle"
        ) from None
