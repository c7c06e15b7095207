"""Translate the chart's pg_hba.conf into `postgres.pg_hba`, and find the restrictions that cannot be carried over.

The chart's file replaces the whole pg_hba.conf, so it rejects whatever it does not admit. Only conditions on roles and
databases mean the same here: PostgreSQL sees the pooler pods' addresses and TLS instead of the clients'.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace

from kube_flask.commands.import_.databases import SUPERUSER, application_role
from kube_flask.commands.import_.draft import Draft
from kube_flask.commands.import_.values import text
from kube_flask.synth.settings.pg_hba import ALL, REJECT, SCRAM, Rule, parse
from kube_flask.synth.settings.value_types import SettingsError

__all__ = ["lost_restrictions", "source_methods", "translate_rules"]

POSTGRES, PGPOOL = "postgresql.pgHbaConfiguration", "pgpool.poolHbaConfiguration"
CONFIG_MAPS = {POSTGRES: "postgresql.configurationCM", PGPOOL: "pgpool.configurationCM"}
"""The keys that name a ConfigMap, which replaces the rules in the values."""
UNREAD = "its ConfigMap may have such rules; import reads it only with --release and without files"
FAMILIES = ("0.0.0.0/0", "::/0")
LOOPBACK = ("127.0.0.1/32", "::1/128", "localhost", "127.0.0.1/255.255.255.255")
SPELLINGS = {"::0/0": "::/0", "0.0.0.0/0.0.0.0": "0.0.0.0/0", "::/::": "::/0"}
ADMITTING = ("md5", "password", SCRAM, "trust")
"""The methods that admit at least those who have the password."""
REJECT_ALL = Rule("host", (ALL,), (ALL,), ALL, REJECT)


@dataclass(frozen=True)
class Line:
    """A line for clients on the network. `rule` has only its roles and databases, and `condition` names any other."""

    number: int
    rule: Rule
    address: str
    condition: str


def translate_rules(draft: Draft) -> None:
    """Set `postgres.pg_hba`, and remark on each restriction that it lacks."""
    if rules := _translated(draft, POSTGRES):
        draft.set(
            "postgres.pg_hba",
            [str(one) for one in rules],
            POSTGRES,
            why="a new role or database needs its rule",
        )
        _narrow_databases(draft, rules)
    if (of_pgpool := _translated(draft, PGPOOL)) and of_pgpool != rules:
        if rules:
            draft.remark(PGPOOL, "unsupported", f"its rules differ from those of {POSTGRES}")
        else:
            draft.set("postgres.pg_hba", [str(one) for one in of_pgpool], PGPOOL)
            _narrow_databases(draft, of_pgpool)


def lost_restrictions(draft: Draft) -> list[str]:
    """Return why the settings could admit logins that the release refuses."""
    unread = [f"{key}: {UNREAD}" for key in CONFIG_MAPS.values() if draft.release.text(key)]
    lost = (one for one in draft.remarks if one.key in (POSTGRES, PGPOOL) and one.verdict == "unsupported")
    return list(dict.fromkeys(f"{one.key}: {one.why}" for one in lost)) + unread


def source_methods(draft: Draft) -> str:
    """Return libpq's `require_auth` for the old instances, which may have MD5 passwords or trust their network."""
    lines = text(draft.release.first(POSTGRES)[1]).splitlines()
    has_clear_text = any("password" in line.partition("#")[0].split()[4:6] for line in lines)
    return f"{SCRAM},md5,none" + ",password" * has_clear_text


def _translated(draft: Draft, key: str) -> list[Rule]:
    """Return the rules for one of the chart's two files. Without any, every role may log in."""
    content = text(draft.take(key)[1])
    if not content.strip():
        return []
    if draft.release.text(CONFIG_MAPS[key]):
        draft.remark(key, "unnecessary", f"the chart uses {CONFIG_MAPS[key]} instead")
        return []
    lines = list(_lines(draft, key, content))
    rules = _of_family(draft, key, [one for one in lines if ":" not in one.address])
    # A cluster uses one family. A file often admits or rejects all of IPv6 without a thought, or has only IPv6.
    if any(":" in one.address for one in lines):
        ipv6 = _of_family(
            draft, key, [one for one in lines if not one.address[:1].isdigit() or ":" in one.address]
        )
        if rules == [REJECT_ALL]:
            rules = ipv6
        elif ipv6 not in ([], [REJECT_ALL], rules):
            draft.remark(key, "unsupported", "its rules for IPv4 and IPv6 differ")
    if rules == [REJECT_ALL]:
        draft.remark(key, "unsupported", "no line admits a declared role from the network")
        return []
    if not rules and not any(one.key == key for one in draft.remarks):
        draft.remark(
            key, "unnecessary", "a role may log in to its databases from anywhere, with its password"
        )
    return rules


def _of_family(draft: Draft, key: str, lines: list[Line]) -> list[Rule]:
    """Return the rules as if each line that admits had no condition, and remark on each condition that matters."""
    plain = [one for one in lines if not one.condition]
    for line in (one for one in lines if one.condition):
        with_it = sorted([*plain, line], key=lambda one: one.number)
        if _effective(one.rule for one in with_it) != _effective(one.rule for one in plain):
            draft.remark(key, "unsupported", f"line {line.number} restricts logins by {line.condition}")
    return _effective(one.rule for one in lines if not one.condition or one.rule.method == SCRAM)


def _effective(rules: Iterable[Rule]) -> list[Rule]:
    """Add the final rejection, and leave out the rules that never match or only admit what is admitted anyway."""
    found: list[Rule] = []
    for rule in (*rules, REJECT_ALL):
        if not any(one.covers(rule) for one in found):
            found.append(rule)
    while found and found[-1].method == SCRAM:
        found.pop()
    return found


def _lines(draft: Draft, key: str, content: str) -> Iterator[Line]:
    """Yield the lines that apply to the declared roles. No remark quotes a line, which can have LDAP's password."""
    for number, line in enumerate(content.splitlines(), 1):
        fields = line.partition("#")[0].split()
        if not fields or fields[0] == "local":
            continue
        if len(fields) > 5 and "/" not in fields[3] and (fields[4][0].isdigit() or ":" in fields[4]):
            fields[3:5] = ["/".join(fields[3:5])]
        kind, databases, users, address, method = [*fields, "", "", "", ""][:5]
        address = SPELLINGS.get(address, address)
        databases, users = _databases(draft, databases), _users(draft, users)
        if method and (address in LOOPBACK or not (databases and users)):
            continue
        try:
            parsed = parse(f"{kind} {databases} {users} all {REJECT if method == REJECT else SCRAM}")
        except SettingsError:
            draft.remark(key, "unsupported", f"line {number} is no host rule with plain names")
            continue
        if method not in (*ADMITTING, REJECT) or "clientcert" in line.partition("#")[0]:
            draft.remark(key, "unsupported", f"line {number} needs another method than a password")
        conditions = {"address": address not in (ALL, *FAMILIES), "TLS": kind != "host"}
        yield Line(
            number,
            replace(parsed, type="host"),
            address,
            " and ".join(name for name, has in conditions.items() if has),
        )


def _databases(draft: Draft, field: str) -> str:
    """Return the names that these databases have here. kube-flask writes the rules for replication and repmgr."""
    old = draft.release.text("global.postgresql.database", "postgresql.database")
    renamed = {old: next(iter(draft.value("databases", {})), old)}
    names = (renamed.get(one, one) for one in field.split(","))
    return ",".join(one for one in names if one not in ("replication", "repmgr"))


def _users(draft: Draft, field: str) -> str:
    """Return the names that these roles have here, without the chart's own."""
    renamed = {draft.release.user: application_role(draft)}
    own = (SUPERUSER, "repmgr", draft.release.superuser[0])
    return ",".join(name for one in field.split(",") if (name := renamed.get(one, one)) not in own)


def _narrow_databases(draft: Draft, rules: list[Rule]) -> None:
    """Take from each role the databases that reject it, because its first one must accept its login."""

    def is_admitted(database: str, role: str) -> bool:
        # A group's members are not known, so its rule may admit any role.
        possible = (
            replace(one, users=(ALL,)) if one.method == SCRAM and "+" in "".join(one.users) else one
            for one in rules
        )
        return next((one.method for one in possible if one.names([database], [role])), SCRAM) == SCRAM

    for role in draft.value("roles", {}):
        databases = draft.value(f"roles.{role}.databases", list(draft.value("databases", {})))
        admitted = [one for one in databases if is_admitted(one, role)]
        if role != application_role(draft) and admitted and admitted != databases:
            draft.set(f"roles.{role}.databases", admitted, why="the chart's rules reject it at the others")
