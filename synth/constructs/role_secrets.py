"""What the agents are told of databases and roles, and what a role's Secret says to its application."""

from __future__ import annotations

from typing import Any

from synth.settings import Settings
from synth.settings.databases import Login
from synth.settings.ports import POOLED_PORT, PORT

__all__ = ["declared", "secret_keys", "secret_name", "secrets"]


def secret_name(role: str) -> str:
    """Name of the Secret of a role that is not the todo application's."""
    return f"db-{role.replace('_', '-')}"


def secrets(settings: Settings) -> dict[str, dict[str, str]]:
    """The keys of each role's Secret, by the Secret's name."""
    return {secret_name(one.name): secret_keys(settings, one) for one in _own(settings)}


def declared(settings: Settings) -> dict[str, Any]:
    """The databases and roles for the agents (ha/databases/declared.py), which create and alter, and never drop one."""
    databases = {
        name: {"owner": one.owner or name, "extensions": list(one.extensions), "locale": one.locale}
        for name, one in settings.all_databases.items()
    }
    own = {one.name for one in _own(settings)}
    roles = {
        one.name: {
            # The todo application's password is in the Secret that all pods mount.
            "secret": secret_name(one.name) if one.name in own else "",
            "keys": secret_keys(settings, one) if one.name in own else {},
            "in": list(one.role.member_of),
            "databases": list(one.databases),
            "connections": one.role.connections,
            "replication": one.role.replication,
            **({"twin_of": one.role.twin_of} if one.role.twin_of else {}),
        }
        for one in settings.logins
    }
    return {"databases": databases, "roles": roles}


def secret_keys(settings: Settings, login: Login) -> dict[str, str]:
    """What the Secret of a role says, for `envFrom` and for single keys.

    `{plain}` stands for the password, and `{password}` for the password as a part of a URL. The Job writes only
    Secrets that are new; the primary's agent adds keys to those that exist (ha/databases/role_secrets.py).
    """
    database = login.databases[0] if login.databases else "postgres"
    who, credentials = f"{login.name}:{{password}}", f"user={login.name}&password={{password}}"
    each = ",".join(f"{member}:{PORT}" for member in settings.members)
    ways = {
        "": (settings.host("pgpool"), PORT, "", ""),
        "pooled-": (settings.host("pgpool"), POOLED_PORT, "", ""),
        "ro-": (settings.host("pgpool-ro"), PORT, "", ""),
        "direct-": (
            ",".join(settings.members),
            PORT,
            "?target_session_attrs=read-write",
            "targetServerType=primary&",
        ),
    }
    keys = {"user": login.name, "password": "{plain}", "dbname": database}
    for way, (host, port, libpq, jdbc) in ways.items():
        where = each if way == "direct-" else f"{host}:{port}"
        uri = f"postgresql://{who}@{where}/{database}{libpq}"
        jdbc_uri = f"jdbc:postgresql://{where}/{database}?{jdbc}{credentials}"
        variable = way.removesuffix("-").upper()
        keys |= {f"{way}host": host, f"{way}port": str(port), f"{way}uri": uri, f"{way}jdbc-uri": jdbc_uri}
        keys |= {
            "_".join(filter(None, (name, variable))): text
            for name, text in (("DATABASE_URL", uri), ("JDBC_URL", jdbc_uri))
        }
    keys |= {"PGHOST": keys["host"], "PGPORT": str(PORT), "PGUSER": login.name, "PGPASSWORD": "{plain}"}
    return keys | {"PGDATABASE": database}


def _own(settings: Settings) -> list[Login]:
    """All roles but that of the todo application."""
    return [one for one in settings.logins if one.name != "todo" or not settings.todo.enabled]
