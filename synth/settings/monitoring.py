"""The settings for Prometheus and Grafana, and for metrics beyond those that the agents always serve."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from dataclasses import field, replace
from typing import Annotated

from kube_flask.synth.settings.databases import Database, Login, Role
from kube_flask.synth.settings.pods import LabelValue
from kube_flask.synth.settings.value_types import Flag, LabelName, Text, group, require

__all__ = ["EXPORTER", "NAME_LABEL", "Monitoring"]

EXPORTER = "exporter"
"""The name of the exporter's pods, role and database."""
NAME_LABEL = "name_prefix"
"""The Prometheus label with the setting `name`. The series of a deployment without a name do not have it."""


@group
class Monitoring:
    """Objects for Grafana and the Prometheus Operator, which `pod_monitor` and `alerts` need."""

    exporter: Flag = False
    """If true, a postgres_exporter pod runs next to each instance; see docs/how-to/monitoring.md."""
    pod_monitor: Flag = False
    """If true, a PodMonitor makes Prometheus scrape all pods."""
    alerts: Flag = False
    """If true, a PrometheusRule holds alerts whose thresholds follow these settings."""
    dashboard: Flag = False
    """If true, a ConfigMap with the label `grafana_dashboard: "1"` holds a dashboard for Grafana's sidecar."""
    labels: dict[LabelName, LabelValue] = field(default_factory=dict)
    """Labels for those three objects, to match the selectors of Prometheus and Grafana: `{release: prometheus}`."""
    runbook_url: Annotated[
        str, Text(re.compile(r"[^\s#{}$]+"), "a URL without a fragment", optional=True)
    ] = ""
    """The address at which your team reads docs/how-to/troubleshooting.md. If set, each alert links to its runbook."""

    def __post_init__(self) -> None:
        for one in self.labels:
            reserved = one.startswith(("app.kubernetes.io/", "kube-flask/"))
            require(not reserved, f"labels.{one}", "is a label reserved by kube-flask; choose another name")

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
