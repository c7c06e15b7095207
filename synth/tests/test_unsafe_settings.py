"""Settings that would be unsafe or without effect give a warning or an error, and their sound forms give none."""

import pytest

from kube_flask.synth.settings.load import UsageError, from_mapping
from kube_flask.synth.settings.prune_protection import is_disposable
from synth.tests.platform import warnings

AWS = "service.beta.kubernetes.io/aws-load-balancer-"
BALANCED = {"pgpool.service_type": "LoadBalancer"}
LIMITED = BALANCED | {"pgpool.source_ranges": ["10.0.0.0/8"]}
DEMO = {"todo.enabled": True}
INTERNAL = {f"{AWS}scheme": "internal"}
SHARED = {"namespace": "b", "backup": {"kind": "volume", "namespace": "a"}}
ARM = {"kubernetes.io/arch": "arm64"}
IO_URING = {"postgres.version": 18, "postgres.parameters.io_method": "IO_URING"}


def annotated(key, annotations):
    return {"patches": {key: {"metadata": {"annotations": annotations}}}}


def pod(key="StatefulSet/postgres", **spec):
    workload = {"spec": {"template": {"spec": spec}}}
    return {"patches": {key: {"spec": {"jobTemplate": workload}} if "CronJob" in key else workload}}


def container(name="postgres", key="StatefulSet/postgres", **fields):
    return pod(key, containers=[{"name": name, **fields}])


def affinity(operator):
    terms = [{"matchExpressions": [{"key": "kubernetes.io/arch", "operator": operator, "values": ["arm64"]}]}]
    required = {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": terms}}
    return pod(affinity={"nodeAffinity": required})


@pytest.mark.parametrize(
    ("values", "message"),
    [
        (LIMITED | {"pgpool.service_annotations": INTERNAL}, "service.k8s.aws/nlb"),
        (LIMITED | annotated("*", INTERNAL | {f"{AWS}type": "nlb"}), "service.k8s.aws/nlb"),
        ({"patches": {"Service/pgpool-rw": {"spec": {"externalIPs": ["192.0.2.1"]}}}}, "externalIPs admits"),
        (annotated("*", {"argocd.argoproj.io/sync-options": "Prune=true"}), "keeps its protection"),
        (
            annotated("Namespace/kube-flask", {"kustomize.toolkit.fluxcd.io/prune": None}),
            "keeps its protection",
        ),
        (annotated("*", {"helm.sh/hook": "pre-install"}), "keeps its protection"),
        (annotated("ServiceAccount/postgres", {"eks.amazonaws.com/role-arn": "a"}), "use backup.identity"),
        (pod(tolerations=[{"operator": "Exists"}]), "use postgres.pods.tolerations"),
        (pod("Deployment/pgpool", tolerations=[{"key": "a"}]), "use pgpool.pods.tolerations"),
        (pod(imagePullSecrets=[{"name": "pull"}]), "use images.pull_secret"),
        (pod(securityContext={"runAsUser": 26}), "runAsUser has no effect"),
        (container("pgpool", "Deployment/pgpool", securityContext={"runAsUser": 26}), "may fail as user 26"),
        (container(env=[{"name": "POSTGRES_DB", "value": "a"}]), "use postgres.parameters"),
        (container("pgpool", "Deployment/pgpool", env=[{"name": "PGPOOL_MAX_POOL"}]), "under `pgpool`"),
        (container(volumeMounts=[{"mountPath": "/docker-entrypoint-initdb.d"}]), "have no effect"),
        (
            container("restore-test", "CronJob/restore-test", resources={"limits": {"memory": "256Mi"}}),
            "672Mi",
        ),
        (
            DEMO | {"pgpool.pods.node_selector": ARM, "todo.pods.node_selector": ARM},
            "platform to linux/arm64",
        ),
        ({"postgres.pods.node_selector": {"node.kubernetes.io/instance-type": "r7gd.xlarge"}}, "linux/arm64"),
        (affinity("In"), "linux/arm64"),
        (
            pod(nodeSelector={"kubernetes.io/arch": "amd64"}) | {"images.platform": "linux/arm64"},
            "linux/amd64",
        ),
        ({"postgres.parameters.max_stack_depth": "8MB"}, "may not start"),
    ],
)
def test_one_warning(values, message):
    (line,) = warnings(values)
    assert message in line


@pytest.mark.parametrize(
    "values",
    [
        LIMITED
        | {"pgpool.service_annotations": INTERNAL, "pgpool.load_balancer_class": "service.k8s.aws/nlb"},
        LIMITED | {"pgpool.service_annotations": INTERNAL | {f"{AWS}type": "external"}},
        {"preset": "kind", "databases": {"shop": {}}},
        {"preset": "gke", "databases": {"shop": {}}, "todo.enabled": False},
        SHARED,
        annotated("*", {"argocd.argoproj.io/sync-options": "Validate=false, Prune=false"}),
        container("sidecar", image="a", env=[{"name": "POSTGRES_DB"}], securityContext={"runAsUser": 26}),
        {"postgres.pods.node_selector": ARM, "images.platform": "linux/arm64"},
        {"postgres.pods.node_selector": {"node.kubernetes.io/instance-type": "g4dn.xlarge"}},
        affinity("NotIn"),
        IO_URING | container(securityContext={"seccompProfile": {"type": "Localhost"}}),
        BALANCED | {"pgpool.source_ranges": ["0.0.0.0/0"]},
        # The check of a patch's types comes later, and has the better message.
        LIMITED
        | {"patches": {"*": {"metadata": 1, "spec": []}, "Deployment/pgpool": {"spec": {"template": 1}}}},
        pod(
            containers=[1, {"name": [], "env": 2}, {"name": "postgres", "env": [3]}],
            affinity=[],
            nodeSelector=4,
        ),
    ],
)
def test_no_warning(values):
    assert warnings(values) == []


@pytest.mark.parametrize(
    ("values", "message"),
    [
        (IO_URING, "seccomp profile RuntimeDefault blocks.*write worker"),
        (DEMO | {"todo.workers": 64}, "todo.workers is 64"),
        (DEMO | {"pgpool.clients_per_s": 1}, "clients_per_s is 1.*todo.enabled: false"),
        ({"network.clients": "shop\nblog\n"}, "one entry for each line"),
    ],
)
def test_an_error_names_what_the_user_wrote(values, message):
    with pytest.raises(UsageError, match=message):
        from_mapping(values)


@pytest.mark.parametrize(
    "more", [{}, {"pgpool.replicas": 3}, {"postgres.parameters.reserved_connections": 30}]
)
def test_the_max_connections_that_an_error_names_is_the_lowest_that_works(more):
    name = "postgres.parameters.max_connections"
    with pytest.raises(UsageError) as caught:
        warnings(DEMO | more | {name: 60})
    least = int(str(caught.value).partition(" with the demo")[0].split()[-1])
    warnings(DEMO | more | {name: least})
    with pytest.raises(UsageError, match=f"{least} with the demo"):
        warnings(DEMO | more | {name: least - 1})


@pytest.mark.parametrize(
    ("purpose", "is_clone"), [("auto", False), ("replacement", False), ("copy", False), ("copy", True)]
)
def test_only_a_clone_is_disposable(purpose, is_clone):
    backup = SHARED["backup"] | {"read_only": is_clone}
    restore = {"lineage": "20261218-210405-3f9c", "purpose": purpose}
    settings = from_mapping(SHARED | {"backup": backup, "restore": restore}, lambda _: None)
    assert is_disposable(settings) == is_clone


def test_pg_hba_may_be_a_text_block():
    text = (
        "# ours\r\nhost all postgres all reject  # no superuser\r\n\r\n  host all all all scram-sha-256\r\n"
    )
    assert from_mapping({"postgres.pg_hba": text}).postgres.pg_hba == (
        "host all postgres all reject  # no superuser",
        "host all all all scram-sha-256",
    )
