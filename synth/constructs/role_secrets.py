"""The agents' list of databases and roles, and the connection details in each role's Secret."""

from __future__ import annotations

from typing import Any
from urllib.parse import urlencode

from kube_flask.synth.client_options import CONNECT_TIMEOUT_S, JDBC_OPTIONS, LIBPQ_OPTIONS, TLS_KEYS
from kube_flask.synth.constructs.pooler_services import (
    HEADLESS_SERVICE,
    READ_ONLY_SERVICE,
    READ_WRITE_SERVICE,
    fixed_addresses,
)
from kube_flask.synth.settings import Settings
from kube_flask.synth.settings.databases import Login, PasswordSource
from kube_flask.synth.settings.ports import POOLED_PORT, PORT
from kube_flask.synth.settings.sources import UsageError

__all__ = [
    "check_extra_keys",
    "databases_json",
    "first_host",
    "identities",
    "key_templates",
    "other_namespaces",
    "password_source",
    "rotated_secrets",
    "second_name",
    "secret_keys",
    "secret_name",
    "secrets",
]

VARIABLES = {"uri": "DATABASE_URL", "jdbc-uri": "JDBC_URL", "libpq-uri": "LIBPQ_URL"}
"""The environment variable that repeats each URL key."""


def first_host(settings: Settings) -> str:
    """Return the host for reads and writes that is known to work without reading the certificate.

    A user's own certificate may lack `pgpool-rw`. The primary's agent moves the Secrets to that name once it has seen
    it in the certificate (ha/databases/client_host.py).
    """
    return settings.host(HEADLESS_SERVICE if settings.tls.secret else READ_WRITE_SERVICE)


def secret_name(role: str) -> str:
    """Return the name of a role's Secret, without the prefix of a named deployment."""
    return f"db-{role.replace('_', '-')}"


def secrets(settings: Settings) -> dict[str, dict[str, str]]:
    """Return the key templates of each role's Secret, by the Secret's name."""
    return {
        settings.named(secret_name(one.name)): secret_keys(settings, one)
        for one in _roles_with_secret(settings)
    }


def identities(settings: Settings) -> dict[str, dict[str, Any]]:
    """Return the role, its database and its settings for each role's Secret, by the Secret's name."""
    return {
        settings.named(secret_name(one.name)): _identity(one) | _secret_settings(settings, one)
        for one in _roles_with_secret(settings)
    }


def rotated_secrets(settings: Settings) -> list[str]:
    """Return the Secrets that `kube-flask rotate --role` writes. None of them exists before its first rotation."""
    with_twin = (login.role.twin_of for login in settings.logins if login.role.twin_of)
    return [f"{settings.named(secret_name(role))}-current" for role in with_twin]


def second_name(settings: Settings, login: Login) -> str:
    """Return the role's `secret_name`. A restored copy has none, because the application would connect to it."""
    return "" if settings.restore.purpose == "copy" else login.role.secret_name


def password_source(settings: Settings, login: Login) -> PasswordSource:
    """Return the role's `password_from`. A restored copy generates its passwords, as that Secret is the source's."""
    return PasswordSource() if settings.restore.purpose == "copy" else login.role.password_from


def check_extra_keys(settings: Settings) -> None:
    """Raise UsageError if `secret_keys` replaces a generated key, or repeats one that does not exist."""
    generated = key_templates(settings, "")
    for name, role in settings.roles.items():
        for key, repeated in role.secret_keys.items():
            setting = f"roles.{name}.secret_keys.{key}"
            if key in (*generated, *TLS_KEYS):
                raise UsageError(f"{setting} is a key that kube-flask writes itself; remove it")
            if repeated not in generated:
                raise UsageError(f"{setting} is {repeated}; write the key to repeat: {', '.join(generated)}")


def other_namespaces(settings: Settings, login: Login) -> list[str]:
    """Return the namespaces that get a copy of the role's Secret. The deployment's own has the original."""
    if settings.restore.purpose == "copy":
        return []
    return [one for one in dict.fromkeys(login.role.namespaces) if one != settings.namespace]


def databases_json(settings: Settings) -> dict[str, Any]:
    """Return the contents of databases.json. The agents create and alter these databases and roles but drop none."""
    databases = {
        name: {
            "owner": one.owner or name,
            "extensions": list(one.extensions),
            "locale": one.locale,
            **({"private_schemas": list(one.private_schemas)} if one.private_schemas else {}),
            **({"private_tables": list(one.private_tables)} if one.private_tables else {}),
        }
        for name, one in settings.all_databases.items()
    }
    with_secret = {one.name for one in _roles_with_secret(settings)}
    roles = {
        one.name: {
            # The todo application's password is in the Secret that all pods mount.
            "secret": settings.named(secret_name(one.name)) if one.name in with_secret else "",
            "keys": _identity(one) if one.name in with_secret else {},
            "in": list(one.role.member_of),
            "databases": list(one.databases),
            "connections": one.role.connections,
            "replication": one.role.replication,
            **({"twin_of": one.role.twin_of} if one.role.twin_of else {}),
            **({"access": access} if (access := one.role.granted_access) else {}),
            **({"namespaces": copies} if (copies := other_namespaces(settings, one)) else {}),
            **({"secret_name": second} if (second := second_name(settings, one)) else {}),
            **_secret_settings(settings, one),
            **({"attributes": attributes} if (attributes := one.role.attributes) else {}),
            **({} if one.role.login else {"login": False}),
        }
        for one in (*settings.logins, *settings.groups)
    }
    groups = {one.name: roles.pop(one.name) for one in settings.groups}
    declared = {"databases": databases, "roles": roles} | ({"groups": groups} if groups else {})
    if not with_secret:
        return declared
    # All roles share one set of templates, because the ConfigMap's size limits the number of roles.
    role_secrets = {
        "keys": key_templates(settings, settings.host(READ_WRITE_SERVICE)),
        "fallback_host": settings.host(HEADLESS_SERVICE) if settings.tls_secret else "",
        **({"addresses": addresses} if (addresses := fixed_addresses(settings)) else {}),
    }
    return declared | {"role_secrets": role_secrets}


def secret_keys(settings: Settings, login: Login) -> dict[str, str]:
    """Return the keys of a role's new Secret, with placeholders for the password."""
    return _for_role(key_templates(settings, first_host(settings)), login)


def key_templates(settings: Settings, host: str) -> dict[str, str]:
    """Return the key templates of any role's Secret, usable with `envFrom` or as single keys.

    `{user}` and `{dbname}` stand for the role and its database, `{plain}` for the password, and `{password}` for the
    URL-encoded password. The create-secret Job writes only new Secrets; the primary's agent updates existing ones
    (ha/databases/role_secrets.py).
    """
    endpoints = {
        "": ([host], PORT),
        "pooled-": ([host], POOLED_PORT),
        "ro-": ([settings.host(READ_ONLY_SERVICE)], PORT),
        "direct-": (list(settings.members), PORT),
    }
    keys = {"user": "{user}", "password": "{plain}", "dbname": "{dbname}"}
    tls = {"sslmode": "require"} if settings.tls.mode == "require" else {}
    for prefix, (hosts, port) in endpoints.items():
        keys |= {f"{prefix}host": ",".join(hosts), f"{prefix}port": str(port)}
        address = ",".join(f"{one}:{port}" for one in hosts)
        suffix = f"_{prefix[:-1].upper()}" if prefix else ""
        for key, url in _urls(address, tls, finds_primary=prefix == "direct-").items():
            keys |= {prefix + key: url, VARIABLES[key] + suffix: url}
    keys |= {"PGHOST": host, "PGPORT": str(PORT), "PGUSER": "{user}", "PGPASSWORD": "{plain}"}
    keys |= {"PGDATABASE": "{dbname}"}
    return keys | {"PGCONNECT_TIMEOUT": str(CONNECT_TIMEOUT_S)}


def _urls(address: str, tls: dict[str, str], *, finds_primary: bool) -> dict[str, str]:
    """Return an endpoint's URLs by key.

    `uri` has none of libpq's timeouts, because asyncpg and pgx reject them. It leaves `sslmode` to `PGSSLMODE`, because
    Node's `pg` discards the application's `ssl` option, and with it the CA, if the URL has that parameter.
    """
    libpq = {"target_session_attrs": "read-write"} if finds_primary else {}
    jdbc = ({"targetServerType": "primary"} if finds_primary else {}) | dict(JDBC_OPTIONS)
    jdbc |= tls | {"user": "{user}", "password": "{password}"}
    uri = f"postgresql://{{user}}:{{password}}@{address}/{{dbname}}"
    return {
        "uri": f"{uri}?{urlencode(libpq)}" if libpq else uri,
        "jdbc-uri": f"jdbc:postgresql://{address}/{{dbname}}?{urlencode(jdbc, safe='{}')}",
        "libpq-uri": f"{uri}?{urlencode({**libpq, **LIBPQ_OPTIONS, **tls})}",
    }


def _identity(login: Login) -> dict[str, str]:
    return {"user": login.name, "dbname": login.databases[0] if login.databases else "postgres"}


def _for_role(templates: dict[str, str], login: Login) -> dict[str, str]:
    # The Job's script does the same. It cannot be imported here, because the wheel has it unchanged, for the ConfigMap.
    user, dbname = _identity(login).values()
    keys = {key: text.replace("{user}", user).replace("{dbname}", dbname) for key, text in templates.items()}
    return keys | {key: keys[other] for key, other in login.role.secret_keys.items() if other in keys}


def _secret_settings(settings: Settings, login: Login) -> dict[str, Any]:
    source, extra = password_source(settings, login), login.role.secret_keys
    return {
        **({"password_from": {"secret": source.secret, "key": source.key}} if source.secret else {}),
        **({"secret_keys": extra} if extra else {}),
    }


def _roles_with_secret(settings: Settings) -> list[Login]:
    """Return the roles that get their own Secret: all except the demo application's."""
    return [one for one in settings.logins if one.name != "todo" or not settings.todo.enabled]
