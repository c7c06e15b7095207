"""The settings for migrating databases from another PostgreSQL server."""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Iterable
from dataclasses import field
from typing import Annotated, Any

from pydantic import BeforeValidator, Field, Strict

from synth.settings.databases import DatabaseName, Login
from synth.settings.value_types import Text, group, name, require

__all__ = ["Move", "MoveSetting"]

EXAMPLE = '"host=old-postgresql.web.svc.cluster.local user=postgres"'
OWN_SERVICES = (
    "postgres",
    "postgres-reader",
    "pgpool",
    "pgpool-rw",
    "pgpool-ro",
    "pgpool-peers",
    "pgpool-external",
)
HOST = r"[A-Za-z0-9:]([-A-Za-z0-9_.:]{0,252})"
KEYWORDS = {
    "host": (re.compile(rf"{HOST}(,{HOST})*"), "host names or IP addresses, separated by commas"),
    "port": (re.compile(r"[1-9][0-9]{0,4}"), "one port number"),
    "user": (re.compile(r"[A-Za-z0-9_][-A-Za-z0-9_.@]{0,62}"), "a role's name, without quotes"),
    "sslmode": (re.compile(r"disable|prefer|require"), "disable, prefer or require"),
}
SourceDatabase = Annotated[
    str,
    Text(
        re.compile(r"[A-Za-z0-9_][-A-Za-z0-9_.]{0,62}"),
        "a database's name: letters, digits, '_', '.' and '-'",
    ),
]


def _without_default_source(values: Any) -> Any:
    """The loader merges a user's `from` into the defaults, in which the same setting has its Python name."""
    has_both = isinstance(values, dict) and "from" in values and not values.get("source")
    return {key: value for key, value in values.items() if key != "source"} if has_both else values


@group
class Move:
    """Migration from another PostgreSQL server with almost no downtime; see docs/how-to/move.md."""

    source: Annotated[str, Strict(), Field(alias="from")] = ""
    """The source as a connection string with `host` and `user`, and optionally `port` and `sslmode`.
    Setting it starts the move.
    """
    secret: Annotated[str, name("a Secret", optional=True)] = ""
    """Name of a Secret whose key `password` is that user's password."""
    databases: dict[DatabaseName, SourceDatabase] = field(default_factory=dict)
    """The databases to move, each with its name on the source: `{shop: postgres}`.
    If empty, all of `databases` move under their own names.
    """
    allow_unlimited_slot: Annotated[bool, Strict()] = False
    """Move although the source has no `max_slot_wal_keep_size`, for a service that lacks this parameter.
    The source's disk then fills up if the move stalls.
    """

    def __post_init__(self) -> None:
        if not self.source:
            require(not (self.secret or self.databases), "from", f"is missing; write for example {EXAMPLE}")
            return
        self._keywords()
        require(bool(self.secret), "secret", "is missing; name a Secret whose key `password` is the source's")
        is_unique = len(set(self.databases.values())) == len(self.databases)
        require(is_unique, "databases", "names one database of the source twice; remove one")

    def _keywords(self) -> dict[str, str]:
        """Parse `from`. No message repeats a value, which could be a password."""
        found = {key: value for key, _, value in (word.partition("=") for word in self.source.split())}
        require("password" not in found, "from", "contains a password; put it into the Secret `move.secret`")
        require("dbname" not in found, "from", "contains dbname; name the databases in move.databases")
        why = f"must have host and user, and may have port and sslmode, as in {EXAMPLE}"
        require({"host", "user"} <= found.keys() <= KEYWORDS.keys(), "from", why)
        for key, value in found.items():
            pattern, meaning = KEYWORDS[key]
            is_valid = bool(pattern.fullmatch(value)) and (key != "port" or int(value) < 1 << 16)
            require(is_valid, "from", f"has an invalid {key}; write {meaning}")
        return found

    def moving(self, declared: Iterable[str]) -> dict[str, str]:
        """Return the name on the source of each database that moves."""
        return self.databases or {one: one for one in declared}

    def check(self, declared: Collection[str], logins: Iterable[Login], tls_mode: str) -> None:
        """Raise SettingsError if the move conflicts with the other settings."""
        if not self.source:
            return
        moving = self.moving(declared)
        require(bool(moving), "move.from", "has nothing to move; declare the databases in `databases`")
        for one in moving:
            require(one in declared, f"move.databases.{one}", "is not listed in `databases`; add it there")
        why = "needs tls.mode: prefer until it is removed; PgBouncer would verify the source with kube-flask's CA"
        require(tls_mode != "require", "move.from", why)
        why = "has sslmode=require, but with tls.mode: disable PgBouncer would not encrypt; set tls.mode: prefer"
        require((self._keywords().get("sslmode"), tls_mode) != ("require", "disable"), "move.from", why)
        for login in logins:
            staying = [one for one in login.databases if one not in moving]
            require(
                not staying or len(staying) == len(login.databases),
                f"roles.{login.name}.databases",
                f"includes {', '.join(staying)}, but the role cannot log in here until the move's switch; list only"
                " databases that move, or only others",
            )

    def check_hosts(self, named: Callable[[str], str], namespace: str, cluster_domain: str) -> None:
        """Raise SettingsError if a host is one of this deployment's Services, or a pod behind one."""
        domains = ("", namespace, f"{namespace}.svc", f"{namespace}.svc.{cluster_domain}")
        for host in self._keywords()["host"].lower().split(",") if self.source else ():
            for service in map(named, OWN_SERVICES):
                names = {f"{service}.{domain}".rstrip(".") for domain in domains}
                pod, _, rest = host.rstrip(".").partition(".")
                is_pod = rest in names and (rest != service or pod.startswith(f"{service}-"))
                require(
                    host.rstrip(".") not in names and not is_pod,
                    "move.from",
                    f"names the Service {service} in {namespace}, which these manifests would take over from the"
                    " source; set `name` to give this deployment's objects a prefix, or use another `namespace`",
                )

    def ha_json(self, declared: Iterable[str]) -> dict[str, Any]:
        """Return the key `move` of ha.json, or nothing without a move."""
        if not self.source:
            return {}
        found = self._keywords()
        source = {
            "hosts": found["host"].split(","),
            "port": int(found.get("port", 5432)),
            "user": found["user"],
        }
        more: dict[str, Any] = {"sslmode": found.get("sslmode", "prefer"), "secret": self.secret}
        if self.allow_unlimited_slot:
            more["allow_unlimited_slot"] = True
        return {"move": source | more | {"databases": self.moving(declared)}}


MoveSetting = Annotated[Move, BeforeValidator(_without_default_source)]
