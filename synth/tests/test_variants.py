"""Changing a setting updates everything in the manifests that depends on it."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
import yaml

from app.settings import Settings as Application
from ha.base.failpoints import FAILPOINTS
from ha.base.settings import Secrets
from ha.base.settings import Settings as AgentSettings
from ha.net.certificate_reload import CERTIFICATE, KEY
from ha.net.tls import CA_FILE, MOUNTED
from kube_flask.gke.plan import VOLUMES_GB
from kube_flask.gke.settings import GkeSettings
from kube_flask.gke.tests import capacity
from kube_flask.synth.output import write
from kube_flask.synth.settings.load import load
from kube_flask.synth.settings.quantity import cpu_cores, memory_mb
from synth.tests.platform import DEMO, Platform, config, ha_json, synthesized

Variant = Callable[[str], Platform]


def dsn(platform: Platform) -> str:
    env = {entry["name"]: entry.get("value") for entry in platform.pod("todo").container["env"]}
    assert (
        env["TODO_DSN"]
        == {e["name"]: e["value"] for e in platform.pod("migrate").container["env"]}["TODO_DSN"]
    )
    return str(env["TODO_DSN"])


def test_the_agents_accept_the_generated_configuration(platform: Platform) -> None:
    agent_config = AgentSettings.parse(config(platform), Secrets(), "postgres-0")
    assert [member.host for member in agent_config.members] == list(platform.settings.members)
    assert agent_config.sync_standbys == platform.settings.sync_standbys
    assert agent_config.timing.profile == platform.settings.timing.profile


def test_ha_json_has_no_failpoints_by_default(platform: Platform) -> None:
    assert not any("failpoint" in key for key in config(platform))


def test_the_agents_accept_every_failpoint(tmp_path: Path) -> None:
    sets = [
        f"failpoints.{name.replace('-', '_')}={1 if point.most_s else 'true'}"
        for name, point in FAILPOINTS.items()
    ]
    settings = load("kind", sets=["failpoints.allowed=true", *sets])
    agent_config = AgentSettings.parse(ha_json(settings), Secrets(), "postgres-0")
    assert agent_config.failpoints.active.keys() == settings.failpoints.active.keys() == FAILPOINTS.keys()


def test_configured_instances_are_the_pods_of_the_stateful_set(platform: Platform) -> None:
    nodes = platform.one("StatefulSet", "postgres")
    name, service, namespace = (
        nodes["metadata"]["name"],
        nodes["spec"]["serviceName"],
        platform.settings.namespace,
    )
    domain = platform.settings.cluster_domain
    expected = [f"{name}-{i}.{service}.{namespace}.svc.{domain}" for i in range(nodes["spec"]["replicas"])]
    assert config(platform)["members"] == expected


def test_the_application_connects_to_the_poolers(platform: Platform) -> None:
    pools = f"pgpool.{platform.settings.namespace}.svc.{platform.settings.cluster_domain}"
    assert config(platform)["pools"] == pools
    assert (
        dsn(platform)
        == f"postgresql+psycopg2://todo@{pools.replace('.', '-rw.', 1)}:5432/todo?sslmode=verify-full"
        "&sslrootcert=/etc/kube-flask/tls/ca.crt&require_auth=scram-sha-256"
    )


def test_the_cluster_page_queries_every_agent_with_the_read_only_token(platform: Platform) -> None:
    pod, agent_config = platform.pod("todo"), config(platform)
    env = {entry["name"]: entry["value"] for entry in pod.container["env"]}
    requested = Application.from_env(
        {name: value for name, value in env.items() if name.startswith("TODO_CLUSTER")}
    )
    hosts = [agent_config["members"][0].replace("-0.", f"-{ordinal}.") for ordinal in range(5)]
    hosts += [host.replace("postgres", "postgres-reader", 2) for host in hosts[:4]]
    assert [agent.host for agent in requested.cluster_members] == hosts
    assert [agent.host for agent in requested.cluster_pools] == [
        agent_config["pools"].replace(".", "-peers.", 1)
    ]
    assert {agent.port for agent in (*requested.cluster_members, *requested.cluster_pools)} == {
        agent_config["agent_port"]
    }
    assert pod.secret_keys == {"todo-password": False, "read-token": False}
    assert Path(requested.cluster_token_file).name == "read-token"


def test_five_instances_have_two_synchronous_standbys(variant: Variant) -> None:
    agent_config = config(variant("five-nodes"))
    assert (len(agent_config["members"]), agent_config["sync_standbys"]) == (5, 2)


def test_another_namespace_and_secret_are_used_everywhere(variant: Variant) -> None:
    for text in variant("elsewhere").files.values():
        assert "namespace: kube-flask" not in text
        assert "kube-flask.svc" not in text
        assert "cluster.local" not in text
        assert "secretName: kube-flask" not in text


def test_images_come_from_the_registry(platform: Platform) -> None:
    images = platform.settings.images
    for pod in platform.pods:
        of_servers = dict.fromkeys(("postgres", "backup", "certificates"), "postgres")
        name = {"pgpool": "pgpool", "create-secret": "pgpool", **of_servers}.get(pod.name, "todo")
        assert pod.container["image"] == f"{images.registry}/{name}:{getattr(images.tag, name)}"
        expected = [{"name": images.pull_secret}] if images.pull_secret else None
        assert pod.spec.get("imagePullSecrets") == expected


def test_one_node_is_enough_for_single_node(variant: Variant) -> None:
    for pod in variant("single-node").pods:
        rules = pod.spec.get("affinity", {}).get("podAntiAffinity", {})
        assert "requiredDuringSchedulingIgnoredDuringExecution" not in rules
        for spread in pod.spec.get("topologySpreadConstraints", []):
            assert spread["whenUnsatisfiable"] == "ScheduleAnyway"


def test_single_node_with_a_rollout_fits_on_two_cores(variant: Variant) -> None:
    # kubeadm's static pods request 650m, two CoreDNS pods 200m and kindnet 100m. A rollout adds a pgpool and a todo
    # pod.
    requested, node = 0.95, variant("single-node")
    for pod in node.pods:
        replicas, surge = pod.owner["spec"].get("replicas", 0), pod.owner["kind"] == "Deployment"
        requested += (replicas + surge) * cpu_cores(str(pod.container["resources"]["requests"]["cpu"]))
    assert round(requested, 3) <= 2


@pytest.mark.parametrize(
    ("nodes", "pods_per_zone", "schedulable"),
    [
        # Pods scheduled one by one into an empty cluster never all land in one zone.
        (3, {"a": 0, "b": 0}, "ab"),
        (3, {"a": 1, "b": 0}, "ab"),
        (3, {"a": 2, "b": 0}, "b"),
        (5, {"a": 3, "b": 0}, "b"),
        # This is also the case of a pod that is rescheduled while the other zone has lost its pods.
        (5, {"a": 2, "b": 0}, "ab"),
        # A zone has failed: its nodes are tainted or deleted.
        (3, {"a": 1}, "a"),
        (3, {"a": 2}, "a"),
        (5, {"a": 4}, "a"),
        (3, {"a": 1, "b": 1, "c": 0}, "abc"),
    ],
)
def test_hard_zone_spread_limits_each_zone_but_tolerates_a_failed_zone(
    nodes: int, pods_per_zone: dict[str, int], schedulable: str
) -> None:
    from kube_flask.synth.constructs.scheduling import zone_spread

    hard, soft = zone_spread("postgres", hard_for=nodes)
    assert (hard.when_unsatisfiable, hard.node_taints_policy) == ("DoNotSchedule", "Honor")
    assert (soft.when_unsatisfiable, soft.max_skew) == ("ScheduleAnyway", 1)
    # The scheduler's formula (podtopologyspread/filtering.go): the zone's pods, plus one, minus the smallest zone's.
    assert hard.min_domains is None
    allowed = [
        zone
        for zone, pods in pods_per_zone.items()
        if pods + 1 - min(pods_per_zone.values()) <= hard.max_skew
    ]
    assert "".join(allowed) == schedulable


def test_on_gke_instances_must_be_spread_over_zones(variant: Variant) -> None:
    gke = variant("gke")
    rules = {name: gke.pod(name).spec["topologySpreadConstraints"] for name in ("postgres", "pgpool")}
    assert {name: [one["whenUnsatisfiable"] for one in each] for name, each in rules.items()} == {
        "postgres": ["DoNotSchedule", "ScheduleAnyway"],
        "pgpool": ["ScheduleAnyway"],
    }
    (claim,) = gke.one("StatefulSet", "postgres")["spec"]["volumeClaimTemplates"]
    assert claim["spec"]["storageClassName"] == "standard-rwo"


def test_on_gke_load_balancer_health_checks_remove_a_failed_node(variant: Variant) -> None:
    spec = synthesized("todo.service_type=LoadBalancer", DEMO, preset="gke").one("Service", "todo")["spec"]
    assert spec["externalTrafficPolicy"] == "Local"
    assert spec["loadBalancerClass"] == "networking.gke.io/l4-regional-external"
    assert variant("gke").one("Deployment", "todo")["spec"]["replicas"] == 3


@pytest.mark.parametrize(
    ("pods", "others_m"),
    [
        (("postgres", "pgpool", "todo", "backup"), capacity.KUBE_DNS_M),
        (("postgres",), capacity.DEPLOYMENTS_M),
        # A node without an instance also has a rollout's surge pod, or the clients of a chaos run.
        (("pgpool", "pgpool", "todo", "backup"), capacity.DEPLOYMENTS_M),
    ],
)
def test_on_gke_the_pods_fit_beside_gkes_own(variant: Variant, pods: tuple[str, ...], others_m: int) -> None:
    requested = {p.name: p.container["resources"]["requests"] for p in variant("gke").pods}
    free_m = capacity.FREE_M - capacity.CHAOS_SHELL_M - others_m
    assert sum(cpu_cores(requested[name]["cpu"]) for name in pods) * 1000 <= free_m
    # A node has 4 GiB of memory per core, of which GKE and Kubernetes reserve a quarter.
    cores = int(GkeSettings.machine_type.rpartition("-")[2])
    assert sum(memory_mb(requested[name]["memory"]) for name in pods) <= cores * 3 * 1024


def test_on_gke_the_quota_check_counts_every_disk(variant: Variant) -> None:
    platform = variant("gke")
    claims = [
        claim
        for doc in platform.of_kind("StatefulSet")
        for claim in doc["spec"]["volumeClaimTemplates"] * doc["spec"]["replicas"]
    ]
    jobs = (doc["spec"]["jobTemplate"]["spec"] for doc in platform.of_kind("CronJob"))
    volumes = (volume for job in jobs for volume in job["template"]["spec"].get("volumes", ()))
    claims += [volume["ephemeral"]["volumeClaimTemplate"] for volume in volumes if "ephemeral" in volume]
    assert (
        sum(memory_mb(claim["spec"]["resources"]["requests"]["storage"]) for claim in claims)
        == VOLUMES_GB * 1024
    )


def test_only_local_presets_expose_the_unauthenticated_demo_app(variant: Variant) -> None:
    specs = {
        name: variant(name).one("Service", "todo")["spec"] for name in ("demo", "gke", "kind", "single-node")
    }
    assert {name: spec["type"] for name, spec in specs.items()} == {
        "demo": "ClusterIP",
        "gke": "ClusterIP",
        "kind": "LoadBalancer",
        "single-node": "LoadBalancer",
    }
    for spec in specs.values():
        assert not {"externalTrafficPolicy", "loadBalancerClass"} & spec.keys()
    assert not any(load(preset).todo.enabled for preset in (None, "gke", "autopilot"))


@pytest.mark.parametrize("preset", ["kind", "single-node"])
def test_dist_differs_from_a_preset_in_nothing_immutable(
    variant: Variant, release: Platform, preset: str
) -> None:
    ours, theirs = (p.one("StatefulSet", "postgres")["spec"] for p in (variant(preset), release))
    for field in ("volumeClaimTemplates", "serviceName", "selector", "podManagementPolicy"):
        assert ours[field] == theirs[field]


@pytest.mark.parametrize(
    ("setting", "jobs"),
    [
        ("images.tag.todo=other", ("migrate",)),
        ("images.tag.pgpool=other", ("create-secret",)),
        ("namespace=x", ("migrate",)),
    ],
)
def test_a_job_that_changed_has_another_name(variant: Variant, setting: str, jobs: tuple[str, ...]) -> None:
    texts = "".join(synthesized(DEMO, setting).files.values())
    assert not [job for job in jobs if variant("demo").pod(job).owner["metadata"]["name"] in texts]


def test_cluster_scoped_objects_can_be_omitted(tmp_path: Path, release: Platform) -> None:
    (tmp_path / "0000-namespace.k8s.yaml").write_text(release.files["0000-namespace.k8s.yaml"])
    write(load(sets=["cluster_scoped=false"]), tmp_path)
    left = {path.name: path.read_text() for path in tmp_path.iterdir()}
    assert release.files.keys() - left.keys() == {"0000-namespace.k8s.yaml"}
    for name, text in left.items():
        # The inventory lists only the objects that are applied.
        mine, usual = (re.sub(r"inventory.json: \|\n.*", "", each) for each in (text, release.files[name]))
        assert mine == usual or "priorityClassName: restore-test" in usual
    docs = [doc for text in left.values() for doc in yaml.load_all(text, yaml.CSafeLoader)]
    assert all(doc["metadata"]["namespace"] == "kube-flask" for doc in docs)
    # A namespace admin cannot write pods/status, and RBAC forbids granting permissions that one lacks.
    assert "pods/status" not in "".join(left.values())


def test_a_job_that_did_not_change_keeps_its_name(variant: Variant) -> None:
    texts = "".join(synthesized(DEMO, "todo.replicas=5", "pgpool.replicas=3").files.values())
    assert all(job["metadata"]["name"] in texts for job in variant("demo").of_kind("Job"))


def pod_specs(part: Any) -> Iterator[dict[str, Any]]:
    """Yield every pod spec in a manifest, including that of a CronJob."""
    if isinstance(part, dict) and "containers" in part:
        yield part
    elif isinstance(part, dict):
        for one in part.values():
            yield from pod_specs(one)


def test_every_pod_gets_the_scheduling_settings_and_the_limits_that_a_quota_needs(tmp_path: Path) -> None:
    (tmp_path / "my.yaml").write_text("""
postgres: &all
  pods:
    node_selector: {pool: db}
    tolerations: [{key: db, operator: Exists}]
    priority_class: databases
    annotations: {sidecar.istio.io/inject: "false"}
  resources: {cpu_limit: "2"}
pgpool: *all
todo: *all
backup: {kind: volume}
""")
    docs = Platform.written(load(file=tmp_path / "my.yaml", sets=[DEMO]), tmp_path / "out").docs
    specs = {doc["metadata"]["name"].partition("-")[0]: spec for doc in docs for spec in pod_specs(doc)}
    assert specs.keys() == {
        "create",
        "certificates",
        "postgres",
        "backup",
        "restore",
        "pgpool",
        "migrate",
        "todo",
    }
    for name, spec in specs.items():
        assert spec["nodeSelector"] == {"pool": "db"}
        own, *of_failed_nodes = spec["tolerations"]
        assert own == {"key": "db", "operator": "Exists"}
        assert [one["tolerationSeconds"] for one in of_failed_nodes] == [30, 30] * (
            name in ("pgpool", "todo")
        )
        assert spec["priorityClassName"].partition(".")[0] == (
            "restore-test" if name == "restore" else "databases"
        )
        for container in (*spec["containers"], *spec.get("initContainers", ())):
            assert all({"cpu", "memory"} <= each.keys() for each in container["resources"].values())
    jobs = [doc["spec"]["template"]["metadata"] for doc in docs if doc["kind"] == "Job"]
    assert [job["annotations"]["sidecar.istio.io/inject"] for job in jobs] == ["false"] * 4


def test_without_a_registry_images_are_never_pulled(release: Platform, variant: Variant) -> None:
    policies = [
        {pod.container["imagePullPolicy"] for pod in one.pods} for one in (release, variant("elsewhere"))
    ]
    assert policies == [{"Never"}, {"IfNotPresent"}]


@pytest.fixture(scope="module")
def changed() -> Platform:
    """The manifests generated with several unrelated settings changed at once."""
    return synthesized(
        DEMO,
        "storage.class_name=ssd",
        "storage.size=50Gi",
        "todo.resources.cpu_limit=2",
        "todo.cluster_page=false",
        "tls.secret=shop-tls",
    )


def test_storage_and_limit_settings_reach_the_manifests(changed: Platform) -> None:
    nodes, todo = changed.files["0002-postgres.k8s.yaml"], changed.files["0005-todo.k8s.yaml"]
    assert "storageClassName: ssd" in nodes
    assert "storage: 50Gi" in nodes
    assert 'cpu: "2"' in todo
    assert "nodePort" not in todo


def test_without_the_cluster_page_the_application_has_no_token(changed: Platform) -> None:
    text = changed.files["0005-todo.k8s.yaml"]
    assert "CLUSTER" not in text
    assert "read-token" not in text


def test_a_custom_certificate_is_mounted_where_the_agent_reads_it(changed: Platform) -> None:
    nodes = changed.pod("postgres").spec
    (volume,) = (volume["secret"] for volume in nodes["volumes"] if volume["name"] == "tls")
    assert (volume["secretName"], volume["optional"]) == ("shop-tls", False)
    (mount,) = (mount for mount in nodes["containers"][0]["volumeMounts"] if mount["name"] == "tls")
    assert Path(mount["mountPath"]) == MOUNTED
    assert [item["path"] for item in volume["items"]] == [CERTIFICATE, KEY, CA_FILE]
