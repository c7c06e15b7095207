"""The settings of what Prometheus is told beside the agents' own metrics."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import replace

from synth.settings.databases import Database, Login, Role
from synth.settings.value_types import Flag, group, require

__all__ = ["EXPORTER", "Monitoring"]

EXPORTER = "exporter"
"""Name of its pods, its role and its database."""


@group
class Monitoring:
    """PostgreSQL's own figures."""

    exporter: Flag = False
    """true = a pod with postgres_exporter beside each server, with a role and a database `exporter`; no server restarts
    for it. After false they run until `kubectl delete statefulset -l app.kubernetes.io/component=exporter`."""

    def check(self, databases: Mapping[str, Database]) -> None:
        """Raise SettingsError where an application has the exporter's name."""
        for name, database in databases.items() if self.exporter else ():
            why = f"needs the name {EXPORTER}, which databases.{name} or its owner has; rename that"
            require(EXPORTER not in (name, database.owner), "monitoring.exporter", why)

    @property
    def databases(self) -> dict[str, Database]:
        """pg_stat_statements counts in all databases, and is read in one that has the extension."""
        return {EXPORTER: Database(extensions=("pg_stat_statements",))} if self.exporter else {}

    def beside(self, logins: Iterable[Login]) -> tuple[Login, ...]:
        """These roles and the exporter's; one of its name among them keeps what it was given."""
        by_name = {one.name: one for one in logins}
        if self.exporter:
            given = by_name.get(EXPORTER, Login(EXPORTER, Role(), ()))
            role = replace(given.role, member_of=tuple(dict.fromkeys([*given.role.member_of, "pg_monitor"])))
            by_name[EXPORTER] = Login(EXPORTER, role, tuple(dict.fromkeys([*given.databases, EXPORTER])))
        return tuple(by_name.values())
