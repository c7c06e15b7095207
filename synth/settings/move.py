"""The settings for migrating databases from another PostgreSQL server."""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import field
from typing import Annotated, Any

from pydantic import BeforeValidator, Field, Strict

from kube_flask.synth.settings.databases import DatabaseName, Login
from kube_flask.synth.settings.pods import LabelValue
from kube_flask.synth.settings.value_types import Flag, LabelName, Text, group, name, require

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
CHART_HOST = re.compile(
    r"(?:[^.]+-postgresql-\d+\.)?(?P<prefix>[^.]+)-postgresql(?:-headless)?(?P<domain>\..*|)"
)
"""A Service of the PostgreSQL pods of Bitnami's chart, or one pod behind it."""
METHOD = "(scram-sha-256|md5|password|none)"
KEYWORDS = {
    "host": (re.compile(rf"{HOST}(,{HOST})*"), "host names or IP addresses, separated by commas"),
    "port": (re.compile(r"[1-9][0-9]{0,4}"), "one port number"),
    "user": (re.compile(r"[A-Za-z0-9_][-A-Za-z0-9_.@]{0,62}"), "a role's name, without quotes"),
    "sslmode": (
        re.compile(r"disable|prefer|require|verify-ca|verify-full"),
        "verify-full, verify-ca, require, prefer or disable",
    ),
    "require_auth": (
        re.compile(rf"{METHOD}(,{METHOD})*"),
        "some of scram-sha-256, md5, password and none, separated by commas",
    ),
}
DEFAULTS = {"port": "5432", "sslmode": "verify-full", "require_auth": "scram-sha-256"}
CERTIFICATES = re.compile(r"(-----BEGIN CERTIFICATE-----\s[A-Za-z0-9+/=\s]+-----END CERTIFICATE-----\s*)+")
SourceDatabase = Annotated[
    str,
    Text(
        re.compile(r"[A-Za-z0-9_][-A-Za-z0-9_.]{0,62}"),
        "a database's name: letters, digits, '_', '.' and '-'",
    ),
]
ProbeRole = Annotated[
    str, Text(re.compile(r"([A-Za-z0-9_][-A-Za-z0-9_.@]{0,62})?"), "a role's name, without quotes")
]


def _without_default_source(values: Any) -> Any:
    """The loader merges a user's `from` into the defaults, in which the same setting has its Python name."""
    has_both = isinstance(values, dict) and "from" in values and not values.get("source")
    return {key: value for key, value in values.items() if key != "source"} if has_both else values


@group
class Move:
    """Migration from another PostgreSQL server with almost no downtime; see docs/how-to/move.md."""

    source: Annotated[str, Strict(), Field(alias="from")] = ""
    """The source as a connection string with `host` and `user`, and optionally `port`, `sslmode` (default
    `verify-full`) and `require_auth` (default `scram-sha-256`). Setting it starts the move.
    """
    ca: Annotated[str, Strict()] = ""
    """The certificates of the source's CA, as PEM text. `verify-full` and `verify-ca` need them."""
    secret: Annotated[str, name("a Secret", optional=True)] = ""
    """Name of the Secret with that user's password."""
    secret_key: Annotated[str, Text(re.compile(r"[-._a-zA-Z0-9]{1,253}"), "a key of a Secret")] = "password"
    """The key of that password."""
    databases: dict[DatabaseName, SourceDatabase] = field(default_factory=dict)
    """The databases to move, each with its name on the source: `{shop: postgres}`.
    If empty, all of `databases` move under their own names.
    """
    pause: Flag = False
    """Copy while the applications wait, instead of replicating. The source then needs no restart and no primary keys;
    see docs/how-to/dump.md.
    """
    allow_unlimited_slot: Annotated[bool, Strict()] = False
    """Move although the source has no `max_slot_wal_keep_size`, for a service that lacks this parameter.
    The source's disk then fills up if the move stalls.
    """

    service_selector: dict[LabelName, LabelValue] = field(default_factory=dict)
    """The selector of the Service through which applications reach the source. Pods with these labels lead it here.
    While this is set, `pgpool.extra_service` is not generated.
    """
    keep_service: Flag = False
    """Generate `pgpool.extra_service` nevertheless. For going back, while the source's chart is still disabled."""
    create_owner: Flag = False
    """For an application that logs in as that user: create the databases' owners on the source, as its members."""
    probe_role: ProbeRole = ""
    """The role of the source's probes, whose sessions from 127.0.0.1 do not delay the switch. Unless it is the user in
    `from`, it is renamed there after the switch, and a stand-in that cannot write gets its name and password.
    """
    switch: Flag = False
    """Switch as soon as the copy is equal and no client bypasses the pooler pods. Setting it restarts no pod."""

    def __post_init__(self) -> None:
        if not self.source:
            is_used = (
                self.secret or self.databases or self.service_selector or self.create_owner or self.switch
            )
            require(
                not (is_used or self.ca or self.probe_role or self.pause or self.keep_service),
                "from",
                f"is missing; write for example {EXAMPLE}",
            )
            return
        self._keywords()
        require(bool(self.secret), "secret", "is missing; name the Secret with the source's password")
        self._check_ca()
        are_ours = self.service_selector.get("app.kubernetes.io/part-of", "").endswith("kube-flask")
        require(
            not are_ours,
            "service_selector",
            "has kube-flask's labels; copy the selector of the source's Service",
        )
        is_unique = len(set(self.databases.values())) == len(self.databases)
        require(is_unique, "databases", "names one database of the source twice; remove one")

    def _check_ca(self) -> None:
        """No message repeats the text, which could have a private key."""
        verifies = self._keywords()["sslmode"].startswith("verify-")
        require(
            bool(self.ca) or not verifies,
            "ca",
            "is missing; paste the certificate of the source's CA. To send the passwords to a source that is not"
            " verified, add sslmode=require to move.from, or sslmode=prefer if it has no TLS",
        )
        why = "is not used with this sslmode; remove it, or remove sslmode from move.from"
        require(verifies or not self.ca, "ca", why)
        why = (
            "must have only certificates, each from -----BEGIN CERTIFICATE----- to -----END CERTIFICATE-----"
        )
        require(not self.ca or bool(CERTIFICATES.fullmatch(self.ca.strip())), "ca", why)

    def _keywords(self) -> dict[str, str]:
        """Parse `from`. No message repeats a value, which could be a password."""
        found = {key: value for key, _, value in (word.partition("=") for word in self.source.split())}
        require("password" not in found, "from", "contains a password; put it into the Secret `move.secret`")
        require("dbname" not in found, "from", "contains dbname; name the databases in move.databases")
        why = f"must have host and user, and may have port, sslmode and require_auth, as in {EXAMPLE}"
        require({"host", "user"} <= found.keys() <= KEYWORDS.keys(), "from", why)
        for key, value in found.items():
            pattern, meaning = KEYWORDS[key]
            is_valid = bool(pattern.fullmatch(value)) and (key != "port" or int(value) < 1 << 16)
            require(is_valid, "from", f"has an invalid {key}; write {meaning}")
        return DEFAULTS | found

    def moving(self, declared: Iterable[str]) -> dict[str, str]:
        """Return the name on the source of each database that moves."""
        return self.databases or {one: one for one in declared}

    def check(self, declared: Collection[str], logins: Iterable[Login]) -> None:
        """Raise SettingsError if the move conflicts with the other settings."""
        if not self.source:
            return
        moving = self.moving(declared)
        require(bool(moving), "move.from", "has nothing to move; declare the databases in `databases`")
        for one in moving:
            require(one in declared, f"move.databases.{one}", "is not listed in `databases`; add it there")
        logins = list(logins)
        probing = [one for one in logins if one.name == self.probe_role and moving.keys() & one.databases]
        why = "must be a declared role that can log in to a database that moves, or the user in move.from"
        require(bool(probing) or self.probe_role in ("", self._keywords()["user"]), "move.probe_role", why)
        for login in logins:
            staying = [one for one in login.databases if one not in moving]
            require(
                not staying or len(staying) == len(login.databases),
                f"roles.{login.name}.databases",
                f"includes {', '.join(staying)}, but the role cannot log in here until the move's switch; list only"
                " databases that move, or only others",
            )

    def check_owners(self, owners: Mapping[str, str], groups: Collection[str]) -> None:
        """Raise SettingsError if `create_owner` has no login to create. `owners` is by database."""
        for one in self.moving(owners) if self.create_owner else ():
            why = f"is set, but the owner of {one} has login: false; make the application's role the owner"
            require(owners[one] not in groups, "move.create_owner", why)

    def check_restore(self, *, is_restored: bool) -> None:
        """Raise SettingsError if restored data could take over the Service of the applications."""
        why = "is set together with `restore`, so a copy could get the applications' sessions; remove it"
        require(not (self.service_selector and is_restored), "move.service_selector", why)

    def release_names(self, namespace: str, cluster_domain: str) -> set[str]:
        """Return the prefix of the source's objects, if it is a release of Bitnami's chart in this namespace."""
        domains = ("", f".{namespace}", f".{namespace}.svc", f".{namespace}.svc.{cluster_domain}")
        hosts = self._keywords()["host"].lower().split(",") if self.source else []
        matches = (CHART_HOST.fullmatch(host.rstrip(".")) for host in hosts)
        return {one["prefix"] for one in matches if one and one["domain"] in domains}

    def check_hosts(self, named: Callable[[str], str], namespace: str, cluster_domain: str) -> None:
        """Raise SettingsError if these manifests would replace a Service of the source."""
        require(
            named("pgpool") not in {f"{one}-pgpool" for one in self.release_names(namespace, cluster_domain)},
            "name",
            f"would generate the Service and Deployment {named('pgpool')}, which the release in move.from owns;"
            " remove or change it, and keep that host name with pgpool.extra_service",
        )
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
            "port": int(found["port"]),
            "user": found["user"],
        }
        more: dict[str, Any] = {key: found[key] for key in ("sslmode", "require_auth")} | {
            "secret": self.secret
        }
        if self.ca:
            more["ca"] = self.ca
        if self.secret_key != Move.secret_key:
            more["secret_key"] = self.secret_key
        if self.probe_role:
            more["probe_role"] = self.probe_role
        flags = "allow_unlimited_slot", "create_owner", "pause", "switch"
        more |= {flag: True for flag in flags if getattr(self, flag)}
        return {"move": source | more | {"databases": self.moving(declared)}}


MoveSetting = Annotated[Move, BeforeValidator(_without_default_source)]
