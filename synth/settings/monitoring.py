"""The settings for Prometheus metrics beyond those that the agents always serve."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import replace

from synth.settings.databases import Database, Login, Role
from synth.settings.value_types import Flag, group, require

__all__ = ["EXPORTER", "Monitoring"]

EXPORTER = "exporter"
"""The name of the exporter's pods, role and database."""


@group
class Monitoring:
    """PostgreSQL's own statistics as Prometheus metrics."""

    exporter: Flag = False
    """If true, a postgres_exporter pod runs next to each instance, with a role and a database named `exporter`.
    Enabling it restarts no instance. After you disable it, the pods run until `kubectl delete statefulset -l
    app.kubernetes.io/component=exporter`.
    """

    def check(self, databases: Mapping[str, Database]) -> None:
        """Raise SettingsError if an application's database or owner has the exporter's name."""
        for name, database in databases.items() if self.exporter else ():
            why = f"needs the name {EXPORTER}, which databases.{name} or its owner already uses; rename that"
            require(EXPORTER not in (name, database.owner), "monitoring.exporter", why)

    @property
    def databases(self) -> dict[str, Database]:
        """The exporter's own database. pg_stat_statements is installed there, and reports on all databases."""
        return {EXPORTER: Database(extensions=("pg_stat_statements",))} if self.exporter else {}

    def beside(self, logins: Iterable[Login]) -> tuple[Login, ...]:
        """Return `logins` plus the exporter's role. A configured role with that name keeps its settings."""
        by_name = {one.name: one for one in logins}
        if self.exporter:
            given = by_name.get(EXPORTER, Login(EXPORTER, Role(), ()))
            role = replace(given.role, member_of=tuple(dict.fromkeys([*given.role.member_of, "pg_monitor"])))
            by_name[EXPORTER] = Login(EXPORTER, role, tuple(dict.fromkeys([*given.databases, EXPORTER])))
        return tuple(by_name.values())
