"""The construct PostgresCluster: highly available PostgreSQL in any cdk8s chart."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Any

from cdk8s import App, Chart
from cdk8s_plus_33 import ISecret, Secret
from constructs import Construct

from kube_flask.synth.client_options import JDBC_OPTIONS, KEEPALIVE_SYSCTLS, LIBPQ_OPTIONS
from kube_flask.synth.constructs import role_secrets
from kube_flask.synth.constructs.chart_settings import SettingsSource, settings_for_chart
from kube_flask.synth.constructs.metadata import selector_labels
from kube_flask.synth.constructs.monitoring import add_monitoring
from kube_flask.synth.constructs.namespace import add_namespace
from kube_flask.synth.constructs.network_policies import CLIENT, add_network_policies
from kube_flask.synth.constructs.parts import AddPart, PartsConstruct, as_usage_error
from kube_flask.synth.constructs.patches import patch_keys
from kube_flask.synth.constructs.pgpool import READ_ONLY_SERVICE, add_pgpool
from kube_flask.synth.constructs.pooler_services import host_aliases
from kube_flask.synth.constructs.postgres import add_postgres
from kube_flask.synth.constructs.scheduling import NODE
from kube_flask.synth.constructs.secret_copies import add_secret_copies
from kube_flask.synth.constructs.secret_job import add_secret_job
from kube_flask.synth.constructs.shared_namespace import share_namespace
from kube_flask.synth.constructs.todo import add_todo
from kube_flask.synth.object_size import check_objects
from kube_flask.synth.settings import Settings
from kube_flask.synth.settings.load import UsageError
from kube_flask.synth.settings.patch_rules import require_matched
from kube_flask.synth.settings.ports import POOLED_PORT, PORT
from kube_flask.synth.settings.sources import to_stderr
from kube_flask.synth.unusable import refuse_unusable

__all__ = ["PARTS", "PostgresCluster"]

PARTS: dict[str, AddPart] = {
    "namespace": add_namespace,
    "secret": add_secret_job,
    "postgres": add_postgres,
    "pgpool": add_pgpool,
    "network": add_network_policies,
    "monitoring": add_monitoring,
    "secret-copies": add_secret_copies,
}


class PostgresCluster(PartsConstruct):
    """PostgreSQL with automatic failover, its pooler pods, and the declared databases and roles.

    `settings` is the content of a settings file as a mapping, or the path of such a file. The objects are those of
    `kube-flask synth` in the chart's namespace, without the demo application, which `TodoApp` adds. Warnings go to
    standard error. Raises UsageError for invalid settings.
    """

    def __init__(self, scope: Construct, id: str, settings: SettingsSource | None = None) -> None:
        chart, app = Chart.of(scope), scope.node.root
        loaded = settings_for_chart({} if settings is None else settings, chart.namespace)
        if isinstance(app, App):
            refuse_unusable(loaded, Path(app.outdir), "the app's outdir")
        _check_same_name(chart, loaded)
        self._warns_of_namespace = not chart.namespace
        super().__init__(scope, id, loaded, self._part_builders())
        self._refuse_unmatched_patches()
        self._secrets: dict[str, ISecret] = {}
        self._parts["namespace"] = [
            share_namespace(self, one) if one.kind == "Namespace" else one for one in self._parts["namespace"]
        ]
        if loaded is not settings:
            # Code that loads the settings itself also reports the warnings, as `kube-flask synth` does.
            check_objects([one.to_json() for one in self.api_objects if one.kind == "ConfigMap"], to_stderr)
            if loaded.namespace == Settings.namespace:
                self._warn_of_namespace()

    @property
    def host(self) -> str:
        """The host name for reads and writes, which follows the primary through failovers.

        It is the Service `pgpool-rw`. With `tls.secret` it is `pgpool`, because your certificate may lack that name.
        """
        return role_secrets.first_host(self.settings)

    @property
    def port(self) -> int:
        """The PostgreSQL port of `host`, `read_only_host` and `instance_hosts`."""
        return PORT

    @property
    def pooled_port(self) -> int:
        """The port of `host` with transaction pooling by PgBouncer."""
        return POOLED_PORT

    @property
    def read_only_host(self) -> str:
        """The host name for read-only queries, which a standby serves."""
        return self.settings.host(READ_ONLY_SERVICE)

    @property
    def instance_hosts(self) -> tuple[str, ...]:
        """The host names of the voting instances, for clients that find the primary themselves."""
        return self.settings.members

    @property
    def client_labels(self) -> dict[str, str]:
        """The labels that a pod in this namespace needs to connect with `network.policies: all`."""
        return dict(CLIENT)

    @property
    def client_affinity(self) -> dict[str, Any]:
        """A pod's `affinity` that prefers the nodes with a pooler pod, for `pgpool.node_local` on a large cluster."""
        term = {
            "labelSelector": {"matchLabels": selector_labels("pgpool", self.settings.part_of)},
            "namespaces": [self.namespace],
            "topologyKey": NODE,
        }
        preferred = [{"weight": 100, "podAffinityTerm": term}]
        return {"podAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": preferred}}

    @property
    def client_host_aliases(self) -> list[dict[str, Any]]:
        """A pod's `hostAliases`, with which any driver connects without DNS. Empty without `pgpool.cluster_ip`."""
        return host_aliases(self.settings)

    @property
    def libpq_options(self) -> dict[str, str]:
        """The options in `LIBPQ_URL`, with which a driver that uses libpq notices a dead peer."""
        return dict(LIBPQ_OPTIONS)

    @property
    def jdbc_options(self) -> dict[str, str]:
        """The options in `JDBC_URL`. Their keepalive needs `client_sysctls`."""
        return dict(JDBC_OPTIONS)

    @property
    def client_sysctls(self) -> dict[str, str]:
        """The sysctls for a pod whose driver cannot set the timing of TCP keepalive, such as pgJDBC."""
        return dict(KEEPALIVE_SYSCTLS)

    @property
    def roles(self) -> tuple[str, ...]:
        """The roles that have a Secret, including the owners of the declared databases."""
        names = role_secrets.identities(self.settings)
        return tuple(one.name for one in self.settings.logins if self._secret_name(one.name) in names)

    def secret(self, role: str) -> ISecret:
        """Return a role's Secret, with keys such as `DATABASE_URL` and `password`. Raises UsageError.

        The result is a reference. A Job creates the Secret in the cluster, so that no manifest contains a password.
        """
        if role not in self._secrets:
            if role not in self.roles:
                raise UsageError(
                    f"{self.node.path}: the role {role!r} has no Secret; declare it in the setting `databases` or "
                    f"`roles` (roles with a Secret: {', '.join(self.roles) or 'none'})"
                )
            self._warn_of_namespace()
            self._secrets[role] = Secret.from_secret_name(self, f"role-{role}", self._secret_name(role))
        return self._secrets[role]

    def _part_builders(self) -> Mapping[str, AddPart]:
        return PARTS

    def _warn_of_namespace(self) -> None:
        """Warn once if the chart's other objects may end up in a namespace without the roles' Secrets."""
        if self._warns_of_namespace:
            self._warns_of_namespace = False
            to_stderr(
                f"{self.node.path}: the chart has no namespace, so the database and its Secrets are in "
                f"{self.namespace}, but your objects may not be; give the Chart a namespace"
            )

    def _refuse_unmatched_patches(self) -> None:
        """Refuse a patch that matches no object of this construct, and none that a TodoApp would have."""
        settings = self.settings
        # A clone has its source's patches, and lacks the objects for backups and monitoring.
        if settings.patches.keys() <= self._matched_patches or settings.backup.read_only:
            return
        application = Chart(App(), "scratch")
        if settings.todo.enabled:
            add_todo(application, settings)
        known = [*patch_keys(self, settings), *patch_keys(application, settings)]
        with as_usage_error():
            require_matched(settings.patches, {*known, *self._matched_patches}, known)

    def _secret_name(self, role: str) -> str:
        return self.settings.named(role_secrets.secret_name(role))


def _check_same_name(chart: Chart, settings: Settings) -> None:
    """Refuse a second cluster whose objects would overwrite those of an earlier one in the chart.

    One in another chart gives only a warning, because that chart may be for another Kubernetes cluster.
    """
    others = (one for one in chart.node.root.node.find_all() if isinstance(one, PostgresCluster))
    for other in others:
        if (other.namespace, other.settings.name) == (settings.namespace, settings.name):
            same = f"settings: name is {settings.name!r}, as for {other.node.path} in the same namespace"
            if Chart.of(other) is chart:
                raise UsageError(f"{same}; give each PostgresCluster its own name")
            to_stderr(
                f"{same}; in one Kubernetes cluster they overwrite each other, so give each its own name"
            )
