"""postgres_exporter, in a separate pod per instance: as a sidecar it could make the instance's pod unready.

The exporters are StatefulSets, so that `exporter-1` always monitors `postgres-1` and is removed when scaling down.
"""

from __future__ import annotations

import json
from dataclasses import replace
from urllib.parse import urlencode

from cdk8s_plus_33 import k8s
from constructs import Construct

from kube_flask.synth.constructs import rotation_keys
from kube_flask.synth.constructs.metadata import object_metadata, pod_metadata, selector, selector_labels
from kube_flask.synth.constructs.pod import CONFIG_DIR, SECRETS_DIR, container_resources, pod_spec
from kube_flask.synth.constructs.role_secrets import secret_name
from kube_flask.synth.constructs.security_context import CONTAINER_SECURITY_CONTEXT
from kube_flask.synth.constructs.tls_volume import tls_mounts, tls_query, tls_volumes
from kube_flask.synth.constructs.volumes import config_volume, mount, secret_volume
from kube_flask.synth.settings import Settings
from kube_flask.synth.settings.monitoring import EXPORTER
from kube_flask.synth.settings.ports import PORT

__all__ = ["METRICS_PORT", "add_exporter"]

METRICS_PORT = 9187
ORDINAL = "apps.kubernetes.io/pod-index"
MAX_STATEMENTS = 100
STATEMENTS = f"""
SELECT pg_get_userbyid(userid) AS "user", datname, queryid::text, sum(calls)::float AS calls_total,
  sum(total_exec_time) / 1000 AS seconds_total, sum(rows)::float AS rows_total
FROM public.pg_stat_statements(showtext => false) JOIN pg_database ON pg_database.oid = dbid
WHERE toplevel AND datname NOT IN ('repmgr', '{EXPORTER}')
AND pg_get_userbyid(userid) NOT IN ('monitor', 'monitor.twin')
GROUP BY 1, 2, 3 ORDER BY seconds_total DESC LIMIT {MAX_STATEMENTS}
"""
"""Replaces the exporter's pg_stat_statements collector, with the same metric names.
With `pg_stat_statements.track = all`, the collector of version 0.17.1 reports a statement twice, which fails the whole
scrape.
"""
COUNTERS = {
    "calls_total": "Number of times executed",
    "seconds_total": "Total time spent in the statement, in seconds",
    "rows_total": "Total number of rows retrieved or affected by the statement",
}
QUERIES = "queries.yaml"
OPTIONS = (
    f"--web.listen-address=:{METRICS_PORT}",
    f"--extend.query-path={CONFIG_DIR}/{QUERIES}",
    "--collector.database_wraparound",
    "--collector.stat_checkpointer",
    # These collectors would see only the tables in the exporter's own database.
    "--no-collector.stat_user_tables",
    "--no-collector.statio_user_tables",
)
CONNECTION = {"application_name": EXPORTER, "connect_timeout": "2"}
SESSION = (
    r"-c statement_timeout=5s -c idle_session_timeout=0 -c default_transaction_isolation=read\ committed"
)
"""Session options that override the server's parameters.

The session must not time out between scrapes, and a standby cannot run serializable transactions.
"""
TWIN_PASSWORD_FILE = f"{SECRETS_DIR}/{rotation_keys.twin_password(EXPORTER)}"
START = f"""unset $(env | grep -o '^PG[A-Z_]*')
export PGOPTIONS="$SESSION_OPTIONS"
if grep -qs ^twins {SECRETS_DIR}/{rotation_keys.STAGE} && [ -e {TWIN_PASSWORD_FILE} ]; then
  export DATA_SOURCE_USER={rotation_keys.twin(EXPORTER)} DATA_SOURCE_PASS="$(cat {TWIN_PASSWORD_FILE})"
fi
case "$DATA_SOURCE_PASS" in *" "*)
  echo "The password in the Secret {secret_name(EXPORTER)} has a space; choose one without." >&2; exit 1
esac
exec "$0" "$@"
"""
"""The exporter's start script. Its driver panics at some of libpq's variables, which a webhook may have added.

During a password rotation it uses the twin role, a temporary second login.

It also rejects a password with a space, because exporter 0.17.1 would fail and write the password to its log.
"""
SAME_PASSWORD = f'printf %s "$DATA_SOURCE_PASS" | cmp -s - {SECRETS_DIR}/password'
"""The liveness probe. The exporter reads its password only at startup, so it is restarted when the Secret changes."""


def add_exporter(chart: Construct, settings: Settings) -> None:
    """Add the exporters of the voting instances and read replicas, if `monitoring.exporter` is enabled."""
    if not settings.monitoring.exporter:
        return
    k8s.KubeConfigMap(
        chart, "exporter-queries", metadata=object_metadata(settings, EXPORTER), data=_queries()
    )
    for suffix, replicas in (("", settings.postgres.nodes), ("-reader", settings.postgres.readers)):
        if replicas is not None:
            meta = object_metadata(settings, f"{EXPORTER}{suffix}", EXPORTER)
            spec = _stateful_set(settings, f"postgres{suffix}", replicas)
            k8s.KubeStatefulSet(chart, f"{EXPORTER}{suffix}", metadata=meta, spec=spec)


def _queries() -> dict[str, str]:
    columns = [{name: {"usage": "LABEL"}} for name in ("user", "datname", "queryid")]
    columns += [{name: {"usage": "COUNTER", "description": text}} for name, text in COUNTERS.items()]
    return {QUERIES: json.dumps({"pg_stat_statements": {"query": STATEMENTS, "metrics": columns}}, indent=2)}


def _stateful_set(settings: Settings, instances: str, replicas: int) -> k8s.StatefulSetSpec:
    pod_settings = settings.postgres.pods if instances == "postgres" else settings.readers.pods
    # Both StatefulSets share the name label that the NetworkPolicies select. This label tells them apart.
    target_label = {"kube-flask/exports": instances}
    pod = pod_spec(
        settings,
        _container(settings, instances),
        volumes=[
            config_volume(settings.named(EXPORTER)),
            secret_volume(
                settings,
                ["password"],
                rotation_keys.keys([EXPORTER], []),
                secret=settings.named(secret_name(EXPORTER)),
            ),
            *tls_volumes(settings, is_server=False),
        ],
        # With the instances' priority class, an exporter could preempt a pooler pod.
        pods=replace(pod_settings, priority_class=""),
        affinity=_same_node_affinity(settings, instances),
    )
    meta = pod_metadata(settings, EXPORTER, pod_settings, _queries())
    meta = k8s.ObjectMeta(labels={**(meta.labels or {}), **target_label}, annotations=meta.annotations)
    return k8s.StatefulSetSpec(
        service_name=settings.named(EXPORTER),
        replicas=replicas,
        pod_management_policy="Parallel",
        selector=k8s.LabelSelector(match_labels=selector_labels(EXPORTER, settings.part_of) | target_label),
        template=k8s.PodTemplateSpec(metadata=meta, spec=pod),
    )


def _same_node_affinity(settings: Settings, instances: str) -> k8s.Affinity:
    """Schedule each exporter on the node of its instance.

    A StatefulSet does not replace a pod on a failed node, so an exporter elsewhere could leave a healthy instance
    unmonitored.
    """
    term = k8s.PodAffinityTerm(
        label_selector=selector(instances, settings.part_of),
        match_label_keys=[ORDINAL],
        topology_key="kubernetes.io/hostname",
    )
    return k8s.Affinity(
        pod_affinity=k8s.PodAffinity(required_during_scheduling_ignored_during_execution=[term])
    )


def _container(settings: Settings, instances: str) -> k8s.Container:
    return k8s.Container(
        name=EXPORTER,
        image=settings.image("postgres"),
        image_pull_policy=settings.images.pulled,
        command=["sh", "-c", START, "prometheus-postgres-exporter", *OPTIONS],
        env=_env(settings, instances),
        ports=[k8s.ContainerPort(name="metrics", container_port=METRICS_PORT)],
        resources=container_resources(settings.small(cpu="10m", memory="32Mi", memory_limit="128Mi")),
        security_context=CONTAINER_SECURITY_CONTEXT,
        volume_mounts=[
            mount("config", CONFIG_DIR, read_only=True),
            mount("secrets", SECRETS_DIR, read_only=True),
            *tls_mounts(settings, is_server=False),
        ],
        liveness_probe=k8s.Probe(
            exec=k8s.ExecAction(command=["sh", "-c", SAME_PASSWORD]),
            period_seconds=10,
            timeout_seconds=5,
            failure_threshold=2,
        ),
    )


def _env(settings: Settings, instances: str) -> list[k8s.EnvVar]:
    """Return the connection settings. PGPASSWORD is avoided: the driver would send it to any host given to /probe."""
    ordinal = k8s.ObjectFieldSelector(field_path=f"metadata.labels['{ORDINAL}']")
    password = k8s.SecretKeySelector(name=settings.named(secret_name(EXPORTER)), key="password")
    host = settings.host(f"{instances}-$(ORDINAL).{instances}")
    options = f"{tls_query(settings)}&{urlencode(CONNECTION)}"
    return [
        k8s.EnvVar(name="ORDINAL", value_from=k8s.EnvVarSource(field_ref=ordinal)),
        k8s.EnvVar(name="DATA_SOURCE_URI", value=f"{host}:{PORT}/{EXPORTER}?{options}"),
        k8s.EnvVar(name="SESSION_OPTIONS", value=SESSION),
        k8s.EnvVar(name="DATA_SOURCE_USER", value=EXPORTER),
        k8s.EnvVar(name="DATA_SOURCE_PASS", value_from=k8s.EnvVarSource(secret_key_ref=password)),
    ]
