"""Translate the databases and roles: the chart's own, pgpool's custom users, and those of initialization scripts."""

from __future__ import annotations

import re

from kube_flask.commands.import_.draft import Draft, Entry
from kube_flask.commands.import_.values import child, mapping, text
from kube_flask.synth.settings.databases import NAME, RESERVED_DATABASES, RESERVED_ROLES
from kube_flask.synth.settings.extensions import BUNDLED

__all__ = ["OWNER", "SUPERUSER", "application_role", "custom_users", "translate_databases"]

SUPERUSER = "postgres"
OWNER = "app"
"""The role that replaces the superuser for an application that logs in as it."""
IDENTIFIER = r"""(\\?"[\w-]+\\?"|\w+(?![\w$]))"""
CREATE_DATABASE = re.compile(
    rf"\bCREATE\s+DATABASE\s+{IDENTIFIER}(?:[^;\n]{{0,200}}?\bOWNER[\s=]+{IDENTIFIER})?", re.IGNORECASE
)
CREATE_ROLE = re.compile(rf"\bCREATE\s+(USER|ROLE)\s+{IDENTIFIER}([^;]{{0,300}})", re.IGNORECASE)
CREATE_EXTENSION = re.compile(rf"\bCREATE\s+EXTENSION\s+(?:IF\s+NOT\s+EXISTS\s+)?{IDENTIFIER}", re.IGNORECASE)
COMMENT = re.compile(r"^\s*(--|#).*", re.MULTILINE)
INVALID = "a name here has only lower-case letters, digits, '_' and '-', and is not one of kube-flask's own"


def application_role(draft: Draft) -> str:
    """Return the role with which the application logs in here."""
    return OWNER if draft.release.user == SUPERUSER else draft.release.user


def translate_databases(draft: Draft) -> dict[str, str]:
    """Declare the databases and roles, and return each database's name in the release."""
    user_key, user = draft.take("global.postgresql.username", "postgresql.username")
    key, source = draft.take("global.postgresql.database", "postgresql.database")
    role, source = application_role(draft), text(source)
    if not _is_valid(role, RESERVED_ROLES):
        draft.remark(user_key, "unsupported", INVALID)
        draft.remark(key, "unsupported", "its owner is not supported; declare it in `databases`")
        return {}
    name = source if _is_valid(source, RESERVED_DATABASES) else role
    why = (
        "" if name == source else "the old name is reserved or not allowed, so the application needs this one"
    )
    draft.set(f"databases.{name}", {} if name == role else {"owner": role}, key, why=why)
    why = (
        "applications cannot be superusers here, so this role replaces postgres" if user == SUPERUSER else ""
    )
    draft.set(f"roles.{role}.createdb", True, user_key, why=why or "the chart's user may create databases")
    key, limit = draft.number("postgresql.dbUserConnectionLimit")
    if limit:
        draft.set(f"roles.{role}.connections", limit, key)
    _custom_users(draft)
    found = {name: source} | _scripts(draft, role)
    owners = {one.get("owner", database) for database, one in draft.value("databases").items()}
    for other, attributes in draft.value("roles").items():
        # In the chart, every role may connect to every database. A plain owner needs only its own.
        if other != role and (attributes or other not in owners):
            draft.set(f"roles.{other}.databases", list(found))
    return found


def custom_users(draft: Draft) -> list[str]:
    """Return the names of pgpool's custom users."""
    names = draft.release.text("pgpool.customUsers.usernames")
    return [names] if "{" in names else re.findall(r"[^\s,;]+", names)


def _custom_users(draft: Draft) -> None:
    key = "pgpool.customUsers.usernames"
    for name in custom_users(draft):
        _declare_role(draft, name, key)
    if draft.release.text("pgpool.customUsersSecret"):
        if custom_users(draft):
            draft.remark("pgpool.customUsersSecret", "unnecessary", "each role has its own Secret")
        else:
            draft.remark(
                "pgpool.customUsersSecret", "unsupported", "it was not read; declare its users in `roles`"
            )


def _declare_role(draft: Draft, name: str, key: str, **attributes: bool) -> None:
    if name in (SUPERUSER, "repmgr", draft.release.user):
        draft.remark(key, "unnecessary", f"the role {name} needs no further declaration")
    elif not _is_valid(name, RESERVED_ROLES):
        draft.remark(key, "unsupported", INVALID)
    else:
        earlier = draft.entries.get(f"roles.{name}", Entry({}, ()))
        draft.set(f"roles.{name}", earlier.value | attributes, *earlier.keys, key)


def _scripts(draft: Draft, role: str) -> dict[str, str]:
    """Declare what the initialization scripts create, as far as their text shows it. Return the databases."""
    found = {}
    for file, content in mapping(draft.release.first("postgresql.initdbScripts")[1]).items():
        key, script = child("postgresql.initdbScripts", file), COMMENT.sub("", text(content))
        draft.remark(
            key, "unsupported", "no script runs, but the move copies its results; check what it declared"
        )
        for kind, name, options in CREATE_ROLE.findall(script):
            words = set(re.sub(r"'[^']*'", "", options).lower().split())
            attributes = {one: True for one in ("createdb", "createrole") if one in words}
            is_group = "nologin" in words or (kind.lower() == "role" and "login" not in words)
            _declare_role(draft, _unquoted(name), key, **attributes, **({"login": False} if is_group else {}))
        for name, owner in (map(_unquoted, one) for one in CREATE_DATABASE.findall(script)):
            owner = owner if _is_valid(owner, RESERVED_ROLES) else role
            if not _is_valid(name, RESERVED_DATABASES):
                draft.remark(key, "unsupported", f"the database {name}: {INVALID}")
            elif f"databases.{name}" not in draft.entries:
                draft.set(f"databases.{name}", {} if owner == name else {"owner": owner}, key)
                found[name] = name
        for name in dict.fromkeys(map(_unquoted, CREATE_EXTENSION.findall(script))):
            package = "" if name in BUNDLED else ", and its package to postgres.packages"
            draft.notes.append(
                f"{file} creates the extension {name}; add it to databases.NAME.extensions{package}."
            )
    return found


def _unquoted(identifier: str) -> str:
    return identifier.strip('\\"') if '"' in identifier else identifier.lower()


def _is_valid(name: str, reserved: tuple[str, ...]) -> bool:
    return bool(NAME.fullmatch(name)) and name not in reserved and not name.startswith("pg_")
