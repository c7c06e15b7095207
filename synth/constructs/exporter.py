"""postgres_exporter, in a pod of its own for each server: as a sidecar it could make the server's pod unready.

They are StatefulSets, so that `exporter-1` tells of `postgres-1` for good, and goes when there are fewer servers.
"""

from __future__ import annotations

import json
from dataclasses import replace
from urllib.parse import urlencode

from cdk8s import Chart
from cdk8s_plus_33 import k8s

from synth.constructs import pod as kube
from synth.constructs import rotation_keys
from synth.constructs.role_secrets import secret_name
from synth.settings import Settings
from synth.settings.monitoring import EXPORTER
from synth.settings.ports import PORT

__all__ = ["METRICS_PORT", "add_exporter"]

METRICS_PORT = 9187
ORDINAL = "apps.kubernetes.io/pod-index"
MOST_STATEMENTS = 100
STATEMENTS = f"""
SELECT pg_get_userbyid(userid) AS "user", datname, queryid::text, sum(calls)::float AS calls_total,
  sum(total_exec_time) / 1000 AS seconds_total, sum(rows)::float AS rows_total
FROM public.pg_stat_statements(showtext => false) JOIN pg_database ON pg_database.oid = dbid
WHERE toplevel AND datname NOT IN ('repmgr', '{EXPORTER}')
AND pg_get_userbyid(userid) NOT IN ('monitor', 'monitor.twin')
GROUP BY 1, 2, 3 ORDER BY seconds_total DESC LIMIT {MOST_STATEMENTS}
"""
"""In place of the exporter's own collector, under its names: with `pg_stat_statements.track = all` that one tells a
statement twice, and then the whole scrape fails (0.17.1)."""
COUNTERS = {
    "calls_total": "Number of times executed",
    "seconds_total": "Total time spent in the statement, in seconds",
    "rows_total": "Total number of rows retrieved or affected by the statement",
}
QUERIES = "queries.yaml"
OPTIONS = (
    f"--web.listen-address=:{METRICS_PORT}",
    f"--extend.query-path={kube.CONFIG_DIR}/{QUERIES}",
    "--collector.database_wraparound",
    "--collector.stat_checkpointer",
    # They see the tables of its own database only.
    "--no-collector.stat_user_tables",
    "--no-collector.statio_user_tables",
)
CONNECTION = {"application_name": EXPORTER, "connect_timeout": "2"}
SESSION = (
    r"-c statement_timeout=5s -c idle_session_timeout=0 -c default_transaction_isolation=read\ committed"
)
"""Whatever is set for everybody: it stays between scrapes, and a standby runs no serializable transaction."""
AS_TWIN = f"{kube.SECRETS_DIR}/{rotation_keys.twin_password(EXPORTER)}"
START = f"""if grep -qs ^twins {kube.SECRETS_DIR}/{rotation_keys.STAGE} && [ -e {AS_TWIN} ]; then
  export DATA_SOURCE_USER={rotation_keys.twin(EXPORTER)} DATA_SOURCE_PASS="$(cat {AS_TWIN})"
fi
case "$DATA_SOURCE_PASS" in *" "*)
  echo "The password in the Secret {secret_name(EXPORTER)} has a space; choose one without." >&2; exit 1
esac
exec "$0" "$@"
"""
"""With a space anywhere in its address it fails, and writes the password into its log (0.17.1)."""
SAME_PASSWORD = f'printf %s "$DATA_SOURCE_PASS" | cmp -s - {kube.SECRETS_DIR}/password'
"""It reads its password once. The file follows the Secret, and a container that is started anew gets the new one."""


def add_exporter(chart: Chart, settings: Settings) -> None:
    """Add the exporters of members and readers, where the settings ask for them."""
    if not settings.monitoring.exporter:
        return
    k8s.KubeConfigMap(chart, "exporter-queries", metadata=kube.metadata(settings, EXPORTER), data=_queries())
    for suffix, replicas in (("", settings.postgres.nodes), ("-reader", settings.postgres.readers)):
        if replicas is not None:
            meta = kube.metadata(settings, f"{EXPORTER}{suffix}", EXPORTER)
            spec = _stateful_set(settings, f"postgres{suffix}", replicas)
            k8s.KubeStatefulSet(chart, f"{EXPORTER}{suffix}", metadata=meta, spec=spec)


def _queries() -> dict[str, str]:
    columns = [{name: {"usage": "LABEL"}} for name in ("user", "datname", "queryid")]
    columns += [{name: {"usage": "COUNTER", "description": text}} for name, text in COUNTERS.items()]
    return {QUERIES: json.dumps({"pg_stat_statements": {"query": STATEMENTS, "metrics": columns}}, indent=2)}


def _stateful_set(settings: Settings, servers: str, replicas: int) -> k8s.StatefulSetSpec:
    theirs = settings.postgres.pods if servers == "postgres" else settings.readers.pods
    # Both sets have one name, by which network policies know them.
    whose = {"kube-flask/exports": servers}
    pod = kube.pod_spec(
        settings,
        _container(settings, servers),
        volumes=[
            kube.config_volume(EXPORTER),
            kube.secret_volume(
                settings, ["password"], rotation_keys.keys([EXPORTER], []), of=secret_name(EXPORTER)
            ),
            *kube.tls_volumes(settings, shows=False),
        ],
        # With the servers' priority it could push a pool off its node.
        pods=replace(theirs, priority_class=""),
        affinity=_beside(servers),
    )
    meta = kube.pod_metadata(settings, EXPORTER, theirs, _queries())
    meta = k8s.ObjectMeta(labels={**(meta.labels or {}), **whose}, annotations=meta.annotations)
    return k8s.StatefulSetSpec(
        service_name=EXPORTER,
        replicas=replicas,
        pod_management_policy="Parallel",
        selector=k8s.LabelSelector(match_labels=kube.labels(EXPORTER) | whose),
        template=k8s.PodTemplateSpec(metadata=meta, spec=pod),
    )


def _beside(servers: str) -> k8s.Affinity:
    """On its own server's node: a StatefulSet does not replace the pod of a lost node, which must blind no other."""
    term = k8s.PodAffinityTerm(
        label_selector=kube.selector(servers),
        match_label_keys=[ORDINAL],
        topology_key="kubernetes.io/hostname",
    )
    return k8s.Affinity(
        pod_affinity=k8s.PodAffinity(required_during_scheduling_ignored_during_execution=[term])
    )


def _container(settings: Settings, servers: str) -> k8s.Container:
    return k8s.Container(
        name=EXPORTER,
        image=settings.image("postgres"),
        image_pull_policy=settings.images.pulled,
        command=["sh", "-c", START, "prometheus-postgres-exporter", *OPTIONS],
        env=_env(settings, servers),
        ports=[k8s.ContainerPort(name="metrics", container_port=METRICS_PORT)],
        resources=kube.container_resources(settings.small(cpu="10m", memory="32Mi", memory_limit="128Mi")),
        security_context=kube.LOCKED_DOWN,
        volume_mounts=[
            kube.mount("config", kube.CONFIG_DIR, read_only=True),
            kube.mount("secrets", kube.SECRETS_DIR, read_only=True),
            *kube.tls_mounts(settings, shows=False),
        ],
        liveness_probe=k8s.Probe(
            exec=k8s.ExecAction(command=["sh", "-c", SAME_PASSWORD]),
            period_seconds=10,
            timeout_seconds=5,
            failure_threshold=2,
        ),
    )


def _env(settings: Settings, servers: str) -> list[k8s.EnvVar]:
    """Never PGPASSWORD: the driver would offer that to any host that somebody names at /probe."""
    ordinal = k8s.ObjectFieldSelector(field_path=f"metadata.labels['{ORDINAL}']")
    password = k8s.SecretKeySelector(name=secret_name(EXPORTER), key="password")
    host = settings.host(f"{servers}-$(ORDINAL).{servers}")
    # Go's driver has no `prefer`.
    options = f"{kube.tls_query(settings).replace('prefer', 'require')}&{urlencode(CONNECTION)}"
    return [
        k8s.EnvVar(name="ORDINAL", value_from=k8s.EnvVarSource(field_ref=ordinal)),
        k8s.EnvVar(name="DATA_SOURCE_URI", value=f"{host}:{PORT}/{EXPORTER}?{options}"),
        k8s.EnvVar(name="PGOPTIONS", value=SESSION),
        k8s.EnvVar(name="DATA_SOURCE_USER", value=EXPORTER),
        k8s.EnvVar(name="DATA_SOURCE_PASS", value_from=k8s.EnvVarSource(secret_key_ref=password)),
    ]
