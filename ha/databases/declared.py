"""Read the declared databases, roles, parameters and instance counts, which the agents follow without a restart."""

from __future__ import annotations

import hashlib
import json
import logging
import math
import time
from collections.abc import Mapping
from dataclasses import dataclass, field
from functools import lru_cache
from pathlib import Path
from typing import Any

from ha.base.settings import CONFIG
from ha.net.kubernetes import ApiError, KubernetesApi
from ha.postgres.config.derived_parameters import Sizing
from ha.postgres.config.hba_rules import valid_rules

__all__ = ["CONFIG_MAP", "TODO", "Database", "Declared", "DeclaredSource", "Hosts", "Role", "role_keys"]

log = logging.getLogger("ha.declared")
CONFIG_MAP = "ha"


@dataclass(frozen=True)
class Database:
    """A declared database. The agent creates and alters it, but never drops it."""

    owner: str
    extensions: tuple[str, ...] = ()
    locale: str = ""
    private_schemas: tuple[str, ...] = ()
    private_tables: tuple[str, ...] = ()


@dataclass(frozen=True)
class Hosts:
    """The host name in a role's key templates, and the one to use instead while the certificate lacks it."""

    preferred: str = ""
    fallback: str = ""
    addresses: tuple[tuple[str, str], ...] = ()
    """Each host whose cluster IP the settings fix, with that address."""


@dataclass(frozen=True)
class Role:
    """A declared role.

    - secret: the Secret whose key `password` is its password. If empty, the mounted file `NAME-password` is used.
    - keys: templates for the Secret's other keys. {password} is the URL-encoded password, and {plain} the literal one.
    - twin_of: the role that its sessions switch to with SET ROLE.
    - namespaces: the other namespaces that get a copy of its Secret.
    - access: `read` or `write`, by database.
    - password_from: the Secret and key from which the primary's agent copies the password into `secret`.
    - secret_name: the name of another copy of its Secret, in this namespace and in `namespaces`.
    - login: false for a group role, which has no password.
    - attributes: those of CREATEDB and CREATEROLE that it has.
    """

    secret: str = ""
    keys: Mapping[str, str] = field(default_factory=dict)
    member_of: tuple[str, ...] = ()
    databases: tuple[str, ...] = ()
    connections: int = 0
    replication: bool = False
    twin_of: str = ""
    hosts: Hosts = Hosts()
    namespaces: tuple[str, ...] = ()
    access: Mapping[str, str] = field(default_factory=dict)
    password_from: tuple[str, str] | None = None
    secret_name: str = ""
    login: bool = True
    attributes: tuple[str, ...] = ()


@dataclass(frozen=True)
class Declared:
    """Everything that the settings declare. `instances` is the desired number of voters and of read replicas."""

    databases: Mapping[str, Database]
    roles: Mapping[str, Role]
    parameters: Mapping[str, str]
    instances: tuple[int, int] | None = None
    sizing: Sizing = field(default_factory=Sizing)
    pg_hba: tuple[str, ...] = ()
    moving: tuple[str, ...] = ()
    """The databases of the setting `move`."""
    backup: Mapping[str, Any] = field(default_factory=dict)
    switches: bool = False
    """The setting `move.switch`."""
    growth: Mapping[str, Any] = field(default_factory=dict)
    """How the data volumes grow; empty without the setting `storage.max_size`."""
    digest: str = field(default="", compare=False)
    """The SHA-256 of databases.json, by which `kube-flask deploy` recognises its own settings."""

    @property
    def is_default(self) -> bool:
        """Whether the databases and roles are those of TODO only because none could be read."""
        return self.roles is TODO.roles

    @classmethod
    def parse(cls, files: Mapping[str, str]) -> Declared:
        """Parse the ConfigMap's data, ignoring what a newer release adds. Raises ValueError."""
        try:
            raw = json.loads(files["databases.json"]) if "databases.json" in files else None
            agent = json.loads(files.get("ha.json", "{}"))
            return cls(
                databases=TODO.databases if raw is None else _databases(raw["databases"]),
                roles=TODO.roles
                if raw is None
                else _roles(raw["roles"] | raw.get("groups", {}), raw.get("role_secrets", {})),
                parameters=_texts(json.loads(files.get("parameters.json", "{}"))),
                instances=_instances(agent),
                sizing=Sizing.parse(json.loads(files.get("sizing.json", "{}"))),
                pg_hba=valid_rules(json.loads(files.get("pg_hba.json", "[]"))),
                moving=tuple(agent.get("move", {}).get("databases", ())),
                switches=agent.get("move", {}).get("switch") is True,
                backup=dict(json.loads(files.get("ha.json", "{}")).get("backup", {})),
                growth=dict(json.loads(files.get("growth.json", "{}")).get("data", {})),
                digest=hashlib.sha256(files.get("databases.json", "").encode()).hexdigest(),
            )
        except (KeyError, TypeError, AttributeError) as error:
            raise ValueError(f"databases.json: {error!r}") from error


def _instances(raw: Mapping[str, Any]) -> tuple[int, int] | None:
    members = len(raw.get("members", ()))
    return (members, int(raw.get("readers", 0))) if members in (3, 5) else None


def _texts(raw: Mapping[str, Any]) -> dict[str, str]:
    """Convert all values to text: a person may have edited the ConfigMap by hand."""
    return {name: str(value) for name, value in raw.items()}


def _databases(raw: Mapping[str, Any]) -> dict[str, Database]:
    return {
        name: Database(
            one["owner"],
            tuple(one.get("extensions", ())),
            one.get("locale", ""),
            tuple(one.get("private_schemas", ())),
            tuple(one.get("private_tables", ())),
        )
        for name, one in raw.items()
    }


def role_keys(
    identity: Mapping[str, str], shared: Mapping[str, str], extra: Mapping[str, str]
) -> dict[str, str]:
    """Insert a role's `user` and `dbname` into the key templates that all roles share, and add its extra keys."""
    if not identity:
        return {}
    user, dbname = identity["user"], identity["dbname"]
    keys = {key: text.replace("{user}", user).replace("{dbname}", dbname) for key, text in shared.items()}
    return keys | {key: keys[other] for key, other in extra.items()}


def _roles(raw: Mapping[str, Any], secrets: Mapping[str, Any]) -> dict[str, Role]:
    shared = secrets.get("keys", {})
    addresses = tuple(_texts(secrets.get("addresses", {})).items())
    hosts = Hosts(shared.get("host", ""), secrets.get("fallback_host", ""), addresses)
    return {
        name: Role(
            secret=one.get("secret", ""),
            keys=role_keys(one.get("keys", {}), shared, one.get("secret_keys", {})),
            member_of=tuple(one.get("in", ())),
            databases=tuple(one.get("databases", ())),
            connections=one.get("connections", 0),
            replication=one.get("replication", False),
            twin_of=one.get("twin_of", ""),
            hosts=hosts if one.get("keys") else Hosts(),
            namespaces=tuple(one.get("namespaces", ())),
            access=_texts(one.get("access", {})),
            password_from=(source["secret"], source["key"]) if (source := one.get("password_from")) else None,
            secret_name=one.get("secret_name", ""),
            login=one.get("login", True),
            attributes=tuple(one.get("attributes", ())),
        )
        for name, one in raw.items()
    }


TODO = Declared({"todo": Database("todo")}, {"todo": Role(databases=("todo",))}, {})
"""What is declared until a ConfigMap with databases.json has been read."""


@lru_cache(maxsize=2)
def _parsed(files: tuple[tuple[str, str], ...]) -> Declared:
    return Declared.parse(dict(files))


class DeclaredSource:
    """Reads the settings from the API server, or from the mounted ConfigMap if the API server is down.

    The API server has a change right after `kubectl apply`. The mounted files follow within 90 s.
    """

    def __init__(self, api: KubernetesApi, config: Path = CONFIG, config_map: str = CONFIG_MAP) -> None:
        self.api = api
        self._config_map = config_map
        self._folder = config.parent
        self._read = self._mounted()
        self._now = self._read or TODO
        self.current_at = -math.inf
        """The monotonic time at which the settings were last known to be current."""

    @property
    def now(self) -> Declared:
        """The settings that were read last."""
        return self._now

    def refresh(self) -> Declared:
        """Read the settings again. If they cannot be read, the last ones stay in effect."""
        began, former, self._read = time.monotonic(), self._read, self._mounted()
        try:
            self._now = _parsed(tuple(self.api.config_map(self._config_map).items()))
        except (ApiError, ValueError) as error:
            log.debug("the mounted files are used: %s", error)
            # Use the mounted files only once they change. Until then they may be older than the API server's last
            # answer.
            if self._read is None or self._read == former:
                return self._now
            self._now = self._read
        self.current_at = began
        return self._now

    def _mounted(self) -> Declared | None:
        try:
            optional = (
                name
                for name in ("sizing.json", "pg_hba.json", "growth.json")
                if (self._folder / name).exists()
            )
            names = ("databases.json", "parameters.json", "ha.json", *optional)
            return _parsed(tuple((name, (self._folder / name).read_text()) for name in names))
        except FileNotFoundError:
            return None
        except (OSError, ValueError) as error:
            log.error("%s: %s; keeping the last valid settings", self._folder, error)
            return None
