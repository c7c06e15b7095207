"""Parse `postgres.pg_hba`, and turn it into the pg_hba.conf lines that follow kube-flask's own.

Only names, addresses and keywords that were parsed here are written to the file, never a rule's own text.
"""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass, replace

from kube_flask.synth.settings.databases import Login
from kube_flask.synth.settings.value_types import SettingsError, require

__all__ = ["Rule", "check", "lines", "parse"]

SETTING = "postgres.pg_hba"
MAX_RULES = 200
EXAMPLE = "hostssl shop shop 10.0.0.0/8 scram-sha-256"
ALL, REPLICATION, SCRAM, REJECT = "all", "replication", "scram-sha-256", "reject"
TYPES = ("host", "hostssl", "hostnossl")
NAME = re.compile(r"\w[\w.$-]*")
NAME_BYTES = 63
UNSUPPORTED_KEYWORDS = ("sameuser", "samerole", "samegroup")
PLATFORM_ROLES = ("repmgr", "monitor", "kube_flask.agent")
"""The agents write the rules for these roles (ha/templates/pg_hba.conf.j2)."""


@dataclass(frozen=True)
class Rule:
    """One record of pg_hba.conf. `address` is a canonical CIDR range or `all`."""

    type: str
    databases: tuple[str, ...]
    users: tuple[str, ...]
    address: str
    method: str

    def __str__(self) -> str:
        return f"{self.type} {','.join(self.databases)} {','.join(self.users)} {self.address} {self.method}"

    @property
    def is_conditional(self) -> bool:
        """Whether the rule depends on the connection's address or encryption, which a pooler hides."""
        return self.type != "host" or self.address != ALL

    def names(self, databases: Iterable[str], users: Iterable[str]) -> bool:
        """Return whether the rule applies to all of these databases and users."""
        pairs = ((self.databases, databases), (self.users, users))
        return all(ALL in mine or set(theirs) <= set(mine) for mine, theirs in pairs)

    def covers(self, other: Rule) -> bool:
        """Return whether this rule matches every connection that the other matches."""
        return (
            self.type in ("host", other.type)
            and self.names(other.databases, other.users)
            and _contains(self.address, other.address)
        )


def _contains(outer: str, inner: str) -> bool:
    if ALL in (outer, inner):
        return outer == ALL
    large, small = ipaddress.ip_network(outer), ipaddress.ip_network(inner)
    return small.network_address in large and large.prefixlen <= small.prefixlen


def parse(text: str) -> Rule:
    """Parse one rule. Raises SettingsError."""
    try:
        return _parse(text)
    except ValueError as error:
        raise SettingsError(SETTING, f"has {text[:200]!r}; {error}") from None


def _parse(text: str) -> Rule:
    if len(text.strip().splitlines()) > 1:
        raise ValueError("write each rule as an entry of its own")
    fields = text.partition("#")[0].split()
    if fields and fields[0] not in TYPES:
        raise ValueError(f"the type {fields[0][:20]!r} is not supported: write host, hostssl or hostnossl")
    if len(fields) > 4 and (method := fields[4]) not in (SCRAM, REJECT) and method[0].isalpha():
        raise ValueError(
            f"the method {method[:20]!r} is not supported, because the poolers log in with SCRAM: "
            f"write {SCRAM} or {REJECT}"
        )
    if len(fields) != 5 or fields[4] not in (SCRAM, REJECT):
        raise ValueError(f"write TYPE DATABASE USER ADDRESS METHOD without options, such as {EXAMPLE}")
    kind, databases, users, address, method = fields
    return Rule(kind, _names(databases, ""), _names(users, "+"), _address(address), method)


def _names(field: str, prefix: str) -> tuple[str, ...]:
    """Split a list of names, each of which may start with `prefix`."""
    names = tuple(dict.fromkeys(field.split(",")))
    for one in names:
        name = one.removeprefix(prefix)
        if not NAME.fullmatch(name) or len(name.encode()) > NAME_BYTES or name in UNSUPPORTED_KEYWORDS:
            raise ValueError(
                f"{one[:70]!r} is not supported: write all, or names of letters, digits, '_', '-' and '.', "
                "separated by commas"
            )
    return names


def _address(field: str) -> str:
    if field == ALL:
        return field
    try:
        meant = ipaddress.ip_network(field.partition("%")[0], strict=False)
    except ValueError:
        raise ValueError("write the address as all, or as a CIDR range such as 10.0.0.0/8") from None
    if str(meant) != field.lower():
        raise ValueError(f"write the address as {meant}")
    return str(meant)


def check(texts: Sequence[str], logins: Collection[Login], own: Collection[str], tls_mode: str) -> None:
    """Raise SettingsError for a rule that would not hold. `own`: the roles of the exporter and the demo application."""
    require(len(texts) <= MAX_RULES, SETTING, f"has {len(texts)} rules; write at most {MAX_RULES}")
    rules = [parse(text) for text in texts]
    for index, rule in enumerate(rules):
        why = _error(rule, rules[:index], (*PLATFORM_ROLES, *own), tls_mode)
        require(not why, SETTING, f"has '{rule}'; {why}")
    effective = _effective(rules, logins)
    for login in logins if rules else ():
        # The pooler's agent tries a changed password on the role's first database (ha/pgpool/logins.py).
        if (
            login.name in own
            or not login.databases
            or not _rejects(effective, login.databases[0], login.name)
        ):
            continue
        require(
            all(_rejects(effective, one, login.name) for one in login.databases),
            SETTING,
            f"rejects {login.name} at its default database {login.databases[0]}, where pgpool checks its password; "
            f"admit it there, or list the role's databases in roles.{login.name}.databases instead",
        )


def _error(rule: Rule, earlier: Sequence[Rule], protected: Collection[str], tls_mode: str) -> str:
    for user in rule.users:
        if user.removeprefix("+").removesuffix(".twin") in protected:
            return f"kube-flask itself logs in as {user}, so no rule applies to that role: remove it"
    if "postgres" in rule.users and rule.method == SCRAM:
        return "postgres cannot log in over the network: use kube-flask psql, or another role"
    if tls_mode == "require" and (rule.type, rule.method) == ("hostnossl", SCRAM):
        return "tls.mode: require rejects every connection without TLS: write hostssl"
    first = next((one for one in earlier if one.covers(rule)), None)
    if first is not None and first.method != rule.method:
        return f"it would never apply, because '{first}' matches first: move it up, or remove it"
    return ""


def _rejects(rules: Sequence[Rule], database: str, user: str) -> bool:
    """Return whether the rules reject this login wherever it comes from."""
    for rule in rules:
        is_group = any(one.startswith("+") for one in rule.users)
        if rule.method == SCRAM and rule.names([database], [] if is_group else [user]):
            return False
        if rule.names([database], [user]) and not rule.is_conditional:
            return True
    return False


def _effective(rules: Sequence[Rule], logins: Iterable[Login]) -> list[Rule]:
    """Return the rules with what they imply.

    A rule for a role covers its twin, the second login that a password rotation uses. A rule that admits is followed at
    the end by one that rejects the same logins; otherwise the default, which admits every password, would void it.
    """
    twins = {one.role.twin_of: one.name for one in logins if one.role.twin_of}
    found = [
        replace(
            rule,
            users=tuple(dict.fromkeys([*rule.users, *(twins[one] for one in rule.users if one in twins)])),
        )
        for rule in rules
    ]
    closing = [
        Rule("host", rule.databases, rule.users, ALL, REJECT)
        for rule in found
        if rule.method == SCRAM and rule.is_conditional
    ]
    return list(dict.fromkeys([*found, *closing]))


def lines(texts: Sequence[str], logins: Iterable[Login], own: Iterable[str]) -> list[str]:
    """Return the lines for pg_hba.conf, or none if there are no rules. The arguments are those of `check`."""
    if not texts:
        return []
    exempt = [Rule("host", (ALL,), (role, f"{role}.twin"), ALL, SCRAM) for role in own]
    # PostgreSQL's `all` leaves out physical replication, through which a rejected role could copy every database.
    rules = [
        replace(rule, databases=(ALL, REPLICATION)) if ALL in rule.databases else rule
        for rule in _effective([parse(text) for text in texts], logins)
    ]
    return [str(rule) for rule in (*exempt, *rules)]
