"""The objects of the Helm chart: those of dist/ without the Namespace, and the pod of `helm test`."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path

import yaml
from cdk8s import App, Chart, Yaml
from cdk8s_plus_33 import k8s
from constructs import Construct

from kube_flask.synth.constructs.charts import build
from kube_flask.synth.constructs.metadata import object_metadata, pod_metadata
from kube_flask.synth.constructs.namespace import add_policies_without_namespace
from kube_flask.synth.constructs.network_policies import CLIENT
from kube_flask.synth.constructs.parts import AddPart
from kube_flask.synth.constructs.patches import apply_patches
from kube_flask.synth.constructs.pod import TLS_DIR, container_resources, pod_spec
from kube_flask.synth.constructs.postgres_cluster import PARTS, PostgresCluster
from kube_flask.synth.constructs.rbac import add_role
from kube_flask.synth.constructs.role_secrets import first_host
from kube_flask.synth.constructs.security_context import CONTAINER_SECURITY_CONTEXT
from kube_flask.synth.constructs.tls_volume import ONLY_SCRAM, tls_mounts, tls_query, tls_volumes
from kube_flask.synth.object_size import LOADER
from kube_flask.synth.settings import Settings
from kube_flask.synth.settings.ports import PORT

__all__ = ["build_objects"]

TEST = "helm-test"
GROUPS = {"Deployment": "apps", "StatefulSet": "apps", "Job": "batch"}
"""The API group of each kind that creates pods at once."""
LOG_IN = """\
python3 -m ha.commands.refused_pods $WORKLOADS
unset $(env | grep -o '^PG[A-Z_]*')
export PGPASSWORD="$MONITOR_PASSWORD"
for url; do
  echo "$url"
  timeout 60 sh -c 'until psql --no-psqlrc --no-password -Atc "SELECT version()" "$0"; do sleep 3; done' "$url"
done
"""
"""Each address gets a minute, because for 30 s after an install the DNS cache may still say that it does not exist."""
CA_COPY = "/dev/shm/ca.crt"
COPY_CA = f"python3 -m ha.net.trust_anchors < {TLS_DIR}/ca.crt > {CA_COPY}\n"
"""psql trusts an intermediate CA only if the file marks it as trusted."""


class ClusterInRelease(PostgresCluster):
    """A cluster in a namespace that it does not own: `helm uninstall` would delete a Namespace with all data."""

    def _part_builders(self) -> Mapping[str, AddPart]:
        return PARTS | {"namespace": add_policies_without_namespace}


def build_objects(settings: Settings, folder: Path) -> None:
    """Write the manifests into the folder, which must exist."""
    build(settings, folder, ClusterInRelease)
    # The pod is no part of the cluster, or `kube-flask status` would report it as missing.
    chart = Chart(App(outdir=str(folder)), TEST)
    workloads = _workloads(folder)
    _add_test_account(chart, settings, workloads)
    _add_test_pod(chart, settings, workloads)
    apply_patches(chart, settings)
    Yaml.save(str(folder / f"{TEST}.k8s.yaml"), chart.to_json())


def _workloads(folder: Path) -> list[tuple[str, str]]:
    """Return the kind and name of each object in the manifests that creates pods at once."""
    docs = (one for file in sorted(folder.iterdir()) for one in yaml.load_all(file.read_bytes(), LOADER))
    return [(one["kind"], one["metadata"]["name"]) for one in docs if one["kind"] in GROUPS]


def _add_test_account(chart: Construct, settings: Settings, workloads: Sequence[tuple[str, str]]) -> None:
    """Add the rights to find refused pods. They are no hooks, because `helm test --logs` takes every hook for a pod."""
    rules = [k8s.PolicyRule(api_groups=[""], resources=["events"], verbs=["list"])]
    rules += [
        k8s.PolicyRule(
            api_groups=[group], resources=[f"{kind.lower()}s"], resource_names=names, verbs=["get"]
        )
        for kind, group in GROUPS.items()
        if (names := [name for its_kind, name in workloads if its_kind == kind])
    ]
    k8s.KubeServiceAccount(chart, "account", metadata=object_metadata(settings, TEST))
    add_role(chart, settings, TEST, rules)


def _add_test_pod(chart: Construct, settings: Settings, workloads: Sequence[tuple[str, str]]) -> None:
    # The Secret is missing if the pod of its Job is refused, which the test must still be able to say.
    password = k8s.SecretKeySelector(name=settings.secret, key="monitor-password", optional=True)
    container = k8s.Container(
        name=TEST,
        image=settings.image("postgres"),
        image_pull_policy=settings.images.pulled,
        command=["sh", "-ec", COPY_CA + LOG_IN, TEST, *_urls(settings)],
        env=[
            k8s.EnvVar(name="MONITOR_PASSWORD", value_from=k8s.EnvVarSource(secret_key_ref=password)),
            k8s.EnvVar(name="WORKLOADS", value=" ".join(map("/".join, workloads))),
        ],
        resources=container_resources(settings.small(cpu="25m", memory="32Mi", memory_limit="128Mi")),
        security_context=CONTAINER_SECURITY_CONTEXT,
        volume_mounts=tls_mounts(settings, is_server=False),
    )
    pods, volumes = settings.postgres.pods, tls_volumes(settings, is_server=False)
    own, of_pod = object_metadata(settings, TEST), pod_metadata(settings, TEST, pods)
    metadata = k8s.ObjectMeta(
        name=own.name,
        namespace=own.namespace,
        labels={**(of_pod.labels or {}), **CLIENT},
        # Without a deletion policy the pod stays until the next test, which `helm test --logs` needs.
        annotations={**(of_pod.annotations or {}), "helm.sh/hook": "test"},
    )
    spec = pod_spec(
        settings, container, volumes=volumes, restart_policy="Never", pods=pods, service_account=TEST
    )
    k8s.KubePod(chart, TEST, metadata=metadata, spec=spec)


def _urls(settings: Settings) -> list[str]:
    """Return the addresses that must accept a login: the primary's, and the poolers'.

    A standby site has no primary. During a move, the poolers lead to the source, which lacks the role.
    """
    options = tls_query(settings).replace(f"{TLS_DIR}/ca.crt", CA_COPY) + f"&{ONLY_SCRAM}&connect_timeout=10"
    wanted = "any" if settings.site.name else "primary"
    instances = ",".join(f"{host}:{PORT}" for host in settings.members)
    urls = [f"postgresql://monitor@{instances}/postgres?{options}&target_session_attrs={wanted}"]
    if not settings.move.source:
        urls.append(f"postgresql://monitor@{first_host(settings)}:{PORT}/postgres?{options}")
    return urls
