"""The construct TodoApp: the demo application in any cdk8s chart."""

from __future__ import annotations

from cdk8s import Chart
from constructs import Construct

from kube_flask.synth.constructs.chart_settings import SettingsSource, settings_for_chart
from kube_flask.synth.constructs.expected_objects import record_objects
from kube_flask.synth.constructs.parts import AddPart, PartsConstruct
from kube_flask.synth.constructs.postgres_cluster import PostgresCluster
from kube_flask.synth.constructs.todo import NAME, add_migration, add_todo
from kube_flask.synth.settings.load import UsageError

__all__ = ["PARTS", "TodoApp"]

PARTS: dict[str, AddPart] = {"migration": add_migration, "todo": add_todo}
SERVICE_PORT = 80


class TodoApp(PartsConstruct):
    """The todo demo application and the Job that creates its tables.

    `cluster` is the PostgresCluster to use, whose `todo` settings apply. If another cdk8s app defines the cluster, pass
    that cluster's settings instead. Raises UsageError.
    """

    def __init__(self, scope: Construct, id: str, cluster: PostgresCluster | SettingsSource) -> None:
        source = cluster.settings if isinstance(cluster, PostgresCluster) else cluster
        settings = settings_for_chart(source, Chart.of(scope).namespace)
        if not settings.todo.enabled:
            raise UsageError(
                "settings: todo.enabled is false, so the cluster has no database for TodoApp; "
                "set it to true, or remove the TodoApp"
            )
        super().__init__(scope, id, settings, PARTS)
        if isinstance(cluster, PostgresCluster):
            self.node.add_dependency(cluster)
            record_objects(settings, [*cluster.api_objects, *self.api_objects], is_cluster=False)

    @property
    def host(self) -> str:
        """The host name of the application's Service."""
        return self.settings.host(NAME)

    @property
    def port(self) -> int:
        """The HTTP port of the application's Service."""
        return SERVICE_PORT
