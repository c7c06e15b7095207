"""Availability, security and consistency of the manifests, checked for each variant (a named set of settings)."""

from __future__ import annotations

import json
import re
from collections.abc import Callable
from typing import Any

import pytest

from ha.backup.pgbackrest import READERS
from ha.pods.absent_instances import AWAY
from ha.postgres.wal.wal_names import SEGMENT_BYTES
from kube_flask.synth.settings.quantity import cpu_cores, memory_bytes, memory_mb
from synth.tests.platform import Doc, Platform, Pod, config, synthesized

SERVERS = ("postgres", "pgpool", "todo")
CORES = 2
DNS_TTL_S = 30


def test_an_eviction_leaves_a_quorum_that_acknowledges(platform: Platform) -> None:
    nodes = platform.one("StatefulSet", "postgres")["spec"]["replicas"]
    budget = platform.one("PodDisruptionBudget", "postgres")["spec"]
    left = nodes - budget["maxUnavailable"]
    assert left >= nodes // 2 + 1
    assert left >= 1 + config(platform)["sync_standbys"]
    assert budget["unhealthyPodEvictionPolicy"] == "IfHealthyBudget"


@pytest.mark.parametrize("name", ["pgpool", "todo"])
def test_disruption_budgets_allow_drains_and_keep_one_pod_serving(platform: Platform, name: str) -> None:
    budget = platform.one("PodDisruptionBudget", name)["spec"]
    replicas = platform.one("Deployment", name)["spec"]["replicas"]
    assert 1 <= budget["maxUnavailable"] < replicas
    assert budget["unhealthyPodEvictionPolicy"] == "AlwaysAllow"


@pytest.mark.parametrize("name", SERVERS)
def test_anti_affinity_is_required_unless_it_is_soft(platform: Platform, name: str) -> None:
    rules = platform.pod(name).spec["affinity"]["podAntiAffinity"]
    required = "requiredDuringSchedulingIgnoredDuringExecution" in rules
    assert required == (platform.settings.anti_affinity == "hard")
    (rule,) = next(iter(rules.values()))
    assert rule.get("podAffinityTerm", rule)["topologyKey"] == "kubernetes.io/hostname"


def test_a_rollout_never_reduces_the_number_of_ready_pods(platform: Platform) -> None:
    for deployment in platform.of_kind("Deployment"):
        rolling = deployment["spec"]["strategy"]["rollingUpdate"]
        assert rolling == {"maxSurge": 1, "maxUnavailable": 0}


@pytest.mark.parametrize("name", SERVERS)
def test_a_rollout_waits_until_each_new_pod_has_stayed_ready(platform: Platform, name: str) -> None:
    assert platform.pod(name).owner["spec"]["minReadySeconds"] >= 5


def test_an_old_pooler_pod_outlives_the_dns_ttl(release: Platform) -> None:
    assert release.pod("pgpool").owner["spec"]["minReadySeconds"] > DNS_TTL_S


def test_pgpool_searches_longer_than_a_promotion_with_a_second_election(platform: Platform) -> None:
    timing = platform.settings.timing
    slowest = 2 * timing.gap_bound_s + timing.election_rerun_s
    assert config(platform)["pgpool"]["search_primary_timeout_s"] >= slowest


def test_max_connections_covers_every_client_of_every_pooler(platform: Platform) -> None:
    agent_config = config(platform)
    pools = platform.one("Deployment", "pgpool")["spec"]["replicas"]
    assert agent_config["postgres"]["max_connections"] >= (pools + 1) * (
        agent_config["pgpool"]["num_init_children"] + 6
    )


def test_the_remaining_poolers_hold_all_clients_during_a_failover(platform: Platform) -> None:
    given = platform.settings
    waiting = given.pgpool.clients_per_s * (given.timing.gap_bound_s + 1)
    assert config(platform)["pgpool"]["num_init_children"] * (given.pgpool.replicas - 1) >= waiting


def test_the_memory_limit_covers_all_connections(platform: Platform) -> None:
    agent_config = config(platform)
    limit = memory_mb(platform.pod("postgres").container["resources"]["limits"]["memory"])
    assert (
        limit
        >= agent_config["postgres"]["shared_buffers_mb"] + 2 * agent_config["postgres"]["max_connections"]
    )


@pytest.mark.parametrize("name", SERVERS)
def test_a_paused_pod_is_killed_after_30_s_and_not_before(platform: Platform, name: str) -> None:
    probe = platform.pod(name).container["livenessProbe"]
    assert probe["periodSeconds"] * probe["failureThreshold"] == 30
    assert probe["httpGet"]["path"] == ("/healthz" if name == "todo" else "/livez")


@pytest.mark.parametrize("name", SERVERS)
def test_readiness_probes_have_their_own_path_and_suitable_thresholds(platform: Platform, name: str) -> None:
    probe = platform.pod(name).container["readinessProbe"]
    assert probe["httpGet"]["path"] == "/readyz"
    # A rollout of the instances depends on their readiness probes. The application's probe must tolerate a failover, or
    # its Service would lose all endpoints.
    leaves_after_s = probe["periodSeconds"] * probe["failureThreshold"]
    if name == "postgres":
        # A rollout immediately deletes every old pod that is not ready, so standbys must stay ready during a
        # switchover.
        assert leaves_after_s >= 10
    else:
        gap_s = platform.settings.timing.gap_bound_s
        assert leaves_after_s >= 2 * gap_s if name == "todo" else leaves_after_s <= 4


def test_pods_are_locked_down(platform: Platform) -> None:
    for pod in platform.pods:
        rules = pod.container["securityContext"]
        assert (rules["runAsUser"], rules["runAsGroup"], rules["runAsNonRoot"]) == (999, 999, True)
        assert rules["readOnlyRootFilesystem"] is True
        assert rules["allowPrivilegeEscalation"] is False
        assert rules["capabilities"] == {"drop": ["ALL"]}
        assert (
            rules["seccompProfile"]
            == pod.spec["securityContext"]["seccompProfile"]
            == {"type": "RuntimeDefault"}
        )
        assert pod.spec["securityContext"]["fsGroup"] == 999
        assert pod.spec["automountServiceAccountToken"] == (
            pod.name in ("create-secret", "certificates", "postgres", "pgpool")
        )
        assert pod.spec["enableServiceLinks"] is False


def test_a_large_file_in_tmp_cannot_evict_the_pod(platform: Platform) -> None:
    # The kubelet evicts a pod whose disk-backed emptyDir exceeds its limit. A memory-backed one cannot exceed it.
    for pod in platform.pods:
        (empty_dir,) = (volume["emptyDir"] for volume in pod.spec["volumes"] if volume["name"] == "tmp")
        assert empty_dir["medium"] == "Memory"
        size = memory_bytes(empty_dir["sizeLimit"])
        if pod.name.startswith("postgres"):
            assert size > (2 * READERS + 1) * SEGMENT_BYTES, "the search for a restore point would fill /tmp"
        (mount,) = (one for one in pod.container["volumeMounts"] if one["name"] == "tmp")
        assert mount["mountPath"] == "/tmp"
        assert memory_bytes(pod.container["resources"]["limits"]["memory"]) >= 2 * size


def test_no_emptydir_can_evict_a_postgres_pod(platform: Platform) -> None:
    volumes = [one for one in platform.pod("postgres").spec["volumes"] if "emptyDir" in one]
    # Only the agent writes to the hosts volume.
    assert [one["name"] for one in volumes if one["emptyDir"].get("medium") != "Memory"] == ["hosts"]


def test_no_pod_sets_a_sysctl(platform: Platform) -> None:
    """Admission policies such as Kyverno's baseline refuse most of them."""
    assert not [pod for pod in platform.pods if "sysctls" in pod.spec["securityContext"]]


def test_every_pod_has_requests_and_a_memory_limit(platform: Platform) -> None:
    for pod in platform.pods:
        resources = pod.container["resources"]
        assert {"cpu", "memory"} <= resources["requests"].keys()
        assert "memory" in resources["limits"]


@pytest.mark.parametrize("preset", ["kind", "single-node"])
def test_the_small_presets_leave_half_of_two_cores_to_kubernetes(
    variant: Callable[[str], Platform], preset: str
) -> None:
    requested = 0.0
    for pod in variant(preset).pods:
        cpu = cpu_cores(pod.container["resources"]["requests"]["cpu"])
        requested += cpu * pod.owner["spec"].get("replicas", 1)
    assert requested <= CORES / 1.8


def test_grace_periods_cover_a_switchover_and_draining(platform: Platform) -> None:
    assert platform.pod("postgres").spec["terminationGracePeriodSeconds"] >= 60
    todo = platform.pod("todo")
    env = {entry["name"]: entry.get("value") for entry in todo.container["env"]}
    assert todo.spec["terminationGracePeriodSeconds"] > int(env["TODO_DRAIN_S"]) + int(env["TODO_GRACEFUL_S"])


def test_jobs_can_be_applied_again(platform: Platform) -> None:
    for job in platform.of_kind("Job"):
        assert re.fullmatch(r"[a-z-]+-[0-9a-f]{10}", job["metadata"]["name"])
        assert "ttlSecondsAfterFinished" not in job["spec"]


def test_no_secret_is_in_any_file(platform: Platform) -> None:
    assert not platform.of_kind("Secret")
    for pod in platform.pods:
        values = [entry.get("value", "") for entry in pod.container.get("env", [])]
        assert not [value for value in values if re.search(r"://[^/@]*:[^/@]*@", value)]
        assert not [e for e in pod.container.get("env", []) if "secretKeyRef" in e.get("valueFrom", {})]


CLUSTER_WIDE = {
    "Namespace",
    "PriorityClass",
    "ValidatingWebhookConfiguration",
    "ValidatingAdmissionPolicy",
    "ValidatingAdmissionPolicyBinding",
}


def matches(selector: dict[str, str], pod: Pod) -> bool:
    return selector.items() <= pod.labels.items()


def selector_of(doc: Doc) -> dict[str, str]:
    selector: dict[str, Any] = doc["spec"]["selector"]
    return dict(selector.get("matchLabels", selector))


def names(platform: Platform, kind: str) -> set[str]:
    return {doc["metadata"]["name"] for doc in platform.of_kind(kind)}


@pytest.mark.parametrize("kind", ["Service", "PodDisruptionBudget", "StatefulSet", "Deployment"])
def test_every_selector_matches_the_pods_of_one_component(platform: Platform, kind: str) -> None:
    for doc in platform.of_kind(kind):
        matched = [pod.name for pod in platform.pods if matches(selector_of(doc), pod)]
        assert matched == [doc["metadata"]["labels"]["app.kubernetes.io/name"]]


LABELS = {"name", "instance", "version", "component", "part-of", "managed-by"}


def test_every_object_has_the_labels_that_kubernetes_recommends(platform: Platform) -> None:
    for doc in platform.docs:
        assert doc["metadata"]["labels"].keys() >= {f"app.kubernetes.io/{name}" for name in LABELS}
    for pod in platform.pods:
        # A version label would restart every pod at each release.
        assert pod.labels.keys() >= {f"app.kubernetes.io/{name}" for name in LABELS - {"version"}}
        assert "app.kubernetes.io/version" not in pod.labels


@pytest.mark.parametrize("kind", ["StatefulSet", "Deployment"])
def test_immutable_selectors_are_unchanged(platform: Platform, kind: str) -> None:
    for doc in platform.of_kind(kind):
        assert selector_of(doc) == {
            "app.kubernetes.io/name": doc["metadata"]["name"],
            "app.kubernetes.io/part-of": "kube-flask",
        }


def test_anti_affinity_and_zone_spread_select_the_pods_own_component(platform: Platform) -> None:
    for pod in (platform.pod(name) for name in ("postgres", "pgpool", "todo")):
        rules = pod.spec["affinity"]["podAntiAffinity"]
        (rule,) = next(iter(rules.values()))
        terms = [rule.get("podAffinityTerm", rule), *pod.spec["topologySpreadConstraints"]]
        assert all(matches(term["labelSelector"]["matchLabels"], pod) for term in terms)


def test_everything_is_in_the_namespace(platform: Platform) -> None:
    for doc in platform.docs:
        expected = None if doc["kind"] in CLUSTER_WIDE else platform.settings.namespace
        assert doc["metadata"].get("namespace") == expected


def test_volumes_and_mounts_agree(platform: Platform) -> None:
    for pod in platform.pods:
        own = {claim["metadata"]["name"] for claim in pod.owner["spec"].get("volumeClaimTemplates", ())}
        volumes = {volume["name"] for volume in pod.spec["volumes"]} | own
        assert {mount["name"] for mount in pod.container["volumeMounts"]} == volumes


@pytest.mark.parametrize("name", ["postgres", "pgpool"])
def test_the_agent_has_a_writable_hosts_file(platform: Platform, name: str) -> None:
    pod = platform.pod(name)
    (copy,) = pod.spec["initContainers"]
    (volume,) = (v for v in pod.spec["volumes"] if v["name"] == "hosts")
    (mount,) = (m for m in pod.container["volumeMounts"] if m["name"] == "hosts")
    agent_config = config(platform)
    assert mount == {"name": "hosts", "mountPath": agent_config["hosts_file"], "subPath": "hosts"}
    assert copy["command"] == [
        "cp",
        "/etc/hosts",
        f"{copy['volumeMounts'][0]['mountPath']}/{mount['subPath']}",
    ]
    assert copy["volumeMounts"][0]["name"] == "hosts"
    assert volume["emptyDir"]["sizeLimit"] == "1Mi"


@pytest.mark.parametrize("name", ["postgres", "pgpool"])
def test_the_init_container_is_locked_down_and_adds_no_resource_requests(
    platform: Platform, name: str
) -> None:
    pod = platform.pod(name)
    (copy,) = pod.spec["initContainers"]
    same = ("image", "imagePullPolicy", "securityContext")
    assert [copy[key] for key in same] == [pod.container[key] for key in same]
    requested, given = copy["resources"]["requests"], pod.container["resources"]["requests"]
    assert cpu_cores(requested["cpu"]) <= cpu_cores(given["cpu"])
    assert memory_bytes(requested["memory"]) <= memory_bytes(given["memory"])


def test_mounted_config_maps_exist_and_have_a_checksum_annotation(platform: Platform) -> None:
    for pod in platform.pods:
        mounted = {volume["configMap"]["name"] for volume in pod.spec["volumes"] if "configMap" in volume}
        assert mounted <= names(platform, "ConfigMap")
        assert bool(mounted) == ("checksum/config" in pod.annotations)


def test_the_job_creates_every_key_that_is_mounted(platform: Platform) -> None:
    from kube_flask.synth.constructs.secret_job import keys

    mounted: set[str] = set()
    for pod in platform.pods:
        volumes = [
            volume["projected"]["sources"] for volume in pod.spec["volumes"] if volume["name"] == "secrets"
        ]
        assert {source["secret"]["name"] for one in volumes for source in one} <= {platform.settings.secret}
        mounted |= pod.secret_keys.keys()
    command = platform.pod("create-secret").container["command"]
    assert set(command[command.index("--logins") + 2 :]) == mounted == set(keys(platform.settings))


def test_enabling_the_demo_app_later_does_not_block_pod_startup(platform: Platform) -> None:
    for name in ("postgres", "pgpool"):
        assert [key for key, optional in platform.pod(name).secret_keys.items() if optional] == [
            "todo-password"
        ]
    job = platform.pod("create-secret").container["command"]
    assert [word for word in job if word.startswith("--later")] == ["--later=todo-password"]
    rules = [one for one in platform.one("Role", "create-secret")["rules"] if one["resources"] == ["secrets"]]
    assert [rule["resourceNames"] for rule in rules if "patch" in rule["verbs"]] == [
        [platform.settings.secret]
    ]


def test_only_postgres_pods_mount_privileged_credentials(platform: Platform) -> None:
    for pod in platform.pods:
        keys = pod.secret_keys.keys()
        privileged = {"postgres-password", "repmgr-password", "peer-token"}
        assert (keys & privileged == privileged) if pod.name == "postgres" else not keys & privileged


def test_probes_and_services_use_port_names_that_the_container_has(platform: Platform) -> None:
    for pod in platform.pods:
        container = pod.container
        ports = {port["name"] for port in container.get("ports", [])}
        probes = [container[key] for key in container if key.endswith("Probe")]
        assert {(probe.get("httpGet") or probe["tcpSocket"])["port"] for probe in probes} <= ports
        for service in platform.of_kind("Service"):
            if matches(selector_of(service), pod):
                assert {port["targetPort"] for port in service["spec"]["ports"]} <= ports


def test_the_stateful_set_names_a_headless_service(platform: Platform) -> None:
    for doc in platform.of_kind("StatefulSet"):
        service = platform.one("Service", doc["spec"]["serviceName"])["spec"]
        assert service["clusterIP"] == "None"
        # The instances' DNS names must resolve before the pods are ready, so that they can hold elections. The backup
        # repository is useful only when ready.
        assert service.get("publishNotReadyAddresses", False) is (doc["metadata"]["name"] == "postgres")


def test_the_read_only_service_includes_only_ready_poolers(platform: Platform) -> None:
    agent_config = config(platform)
    container = {port["name"]: port["containerPort"] for port in platform.pod("pgpool").container["ports"]}
    every, serving = (platform.one("Service", name)["spec"] for name in ("pgpool", "pgpool-ro"))
    assert container == {
        "postgres": agent_config["port"],
        "agent": agent_config["agent_port"],
        "read": agent_config["read_port"],
        "pooled": agent_config["pooled"]["port"],
    }
    assert {port["name"]: port["port"] for port in every["ports"]} == container
    assert (every["clusterIP"], "publishNotReadyAddresses" in every) == ("None", False)
    assert platform.one("Service", "pgpool-peers")["spec"]["publishNotReadyAddresses"] is True
    assert [(port["port"], port["targetPort"]) for port in serving["ports"]] == [
        (agent_config["port"], "read")
    ]
    assert (serving["type"], serving.get("publishNotReadyAddresses", False)) == ("ClusterIP", False)
    assert "clusterIP" not in serving


JOBS = ("create-secret", "certificates")


def test_each_service_account_is_limited_to_named_resources(platform: Platform) -> None:
    accounts = {pod.spec.get("serviceAccountName") for pod in platform.pods} - {None, "default"}
    assert accounts == names(platform, "ServiceAccount") == {*JOBS, "postgres", "pgpool"}
    own = [role for role in platform.settings.logins if role.name != "todo"]
    for account in accounts:
        binding = platform.one("RoleBinding", account)
        assert binding["subjects"] == [
            {"kind": "ServiceAccount", "name": account, "namespace": platform.settings.namespace}
        ]
        for rule in platform.one("Role", binding["roleRef"]["name"])["rules"]:
            # A rule without names would cover all objects of the kind. Only `create` cannot be limited by name.
            assert rule.get("resourceNames") or (account in JOBS and rule["verbs"] == ["create"])
            backups = {f"{platform.settings.secret}-backup"}
            secrets = {platform.settings.secret} | backups if account == "create-secret" else set()
            if account == "certificates":
                issued = [platform.settings.tls_secret, f"{platform.settings.tls_secret}-copy"]
                assert rule.get("resourceNames") in (None, issued) or rule["resources"] == ["jobs"]
            elif account == "postgres" and (rule["resources"], rule["verbs"]) == (["secrets"], ["get"]):
                assert set(rule["resourceNames"]) == {platform.settings.secret} | backups
            elif rule["resources"] == ["secrets"] and "get" in rule["verbs"]:
                assert set(rule["resourceNames"]) == secrets | {f"db-{role.name}" for role in own}


def test_the_resize_policy_exists_and_its_objects_are_labelled(platform: Platform) -> None:
    from kube_flask.synth.constructs.admission.immutable_settings import NODES_LABEL

    assert f"{platform.settings.namespace}-postgres-nodes" in names(platform, "ValidatingAdmissionPolicy")
    labelled = {
        (doc["kind"], doc["metadata"]["labels"][NODES_LABEL])
        for doc in platform.docs
        if NODES_LABEL in doc["metadata"].get("labels", {})
    }
    number = str(platform.settings.postgres.nodes)
    assert labelled == {("ConfigMap", number), ("StatefulSet", number)}


def test_adding_instances_or_read_replicas_restarts_no_instance(release: Platform) -> None:
    more = synthesized("postgres.nodes=5", "postgres.readers=2", "readers.resources.memory=8Gi")
    before, after = (one.one("StatefulSet", "postgres")["spec"] for one in (release, more))
    assert (after["replicas"], after["template"]) == (5, before["template"])
    reader = more.pod("postgres-reader")
    assert reader.container["resources"]["requests"] == {"cpu": "500m", "memory": "8Gi"}
    assert not matches(more.one("PodDisruptionBudget", "postgres")["spec"]["selector"]["matchLabels"], reader)


def test_each_policy_is_bound_to_the_namespace_and_named_after_it(platform: Platform) -> None:
    for binding in platform.of_kind("ValidatingAdmissionPolicyBinding"):
        policy = platform.one("ValidatingAdmissionPolicy", binding["spec"]["policyName"])
        assert policy["metadata"]["name"].startswith(f"{platform.settings.namespace}-")
        if policy["metadata"]["name"].endswith("secret-copies"):
            # It covers the agents' requests in all other namespaces.
            continue
        selector = binding["spec"]["matchResources"]["namespaceSelector"]["matchLabels"]
        assert selector == {"kubernetes.io/metadata.name": platform.settings.namespace}


def test_deleting_the_manifests_leaves_the_namespace_with_the_data(platform: Platform) -> None:
    namespace = platform.settings.namespace
    policy = platform.one("ValidatingAdmissionPolicy", f"{namespace}-keeps-data")["spec"]
    rule, _ = policy["matchConstraints"]["resourceRules"]
    assert (rule["resources"], rule["operations"]) == (["namespaces"], ["DELETE"])
    assert policy["failurePolicy"] == "Fail"
    # These annotations protect the Namespace even if a GitOps tool prunes the policy first.
    annotations = platform.one("Namespace", namespace)["metadata"]["annotations"]
    assert annotations["argocd.argoproj.io/sync-options"] == "Prune=false,Delete=false"
    assert annotations["kustomize.toolkit.fluxcd.io/prune"] == "disabled"


def test_a_rollout_waits_for_instances_that_are_down(platform: Platform) -> None:
    policy = platform.one("ValidatingAdmissionPolicy", f"{platform.settings.namespace}-rollouts-wait")["spec"]
    assert matches(policy["matchConstraints"]["objectSelector"]["matchLabels"], platform.pod("postgres"))
    assert f"'{AWAY}' in oldObject" in policy["variables"][0]["expression"]
    (rule,) = platform.one("Role", "rollouts-wait")["rules"]
    (subject,) = platform.one("RoleBinding", "rollouts-wait")["subjects"]
    assert subject["name"] == platform.pod("postgres").spec["serviceAccountName"]
    members = [f"postgres-{ordinal}" for ordinal in range(5)]
    assert rule["resources"] == ["pods/status"]
    assert (rule["verbs"], rule["resourceNames"]) == (["patch"], members)


def test_the_one_platform_policy_covers_every_object(
    platform: Platform,
) -> None:
    from kube_flask.synth.constructs.metadata import PLATFORM

    settings = platform.settings
    policy = platform.one("ValidatingAdmissionPolicy", f"{settings.namespace}-one-platform")["spec"]
    seen = {one for rule in policy["matchConstraints"]["resourceRules"] for one in rule["resources"]}
    wanted = policy["matchConstraints"]["objectSelector"]["matchLabels"]
    for doc in platform.docs:
        if not doc["kind"].startswith(("Validating", "PriorityClass")):
            assert re.sub("y$", "ie", doc["kind"].lower()) + "s" in seen
            assert wanted.items() <= doc["metadata"]["labels"].items()
            assert doc["metadata"]["annotations"][PLATFORM] == f"{settings.cluster}/{settings.secret}"


def test_two_platforms_in_two_namespaces_share_no_object_and_no_port(
    release: Platform, variant: Callable[[str], Platform]
) -> None:
    def objects(platform: Platform) -> set[tuple[str, ...]]:
        metas = ((doc["kind"], doc["metadata"]) for doc in platform.docs)
        return {(kind, meta.get("namespace", ""), meta["name"]) for kind, meta in metas}

    def ports(platform: Platform) -> set[int]:
        services = platform.of_kind("Service")
        return {port["nodePort"] for doc in services for port in doc["spec"]["ports"] if "nodePort" in port}

    other = variant("elsewhere")
    assert not objects(release) & objects(other)
    assert (ports(release), ports(other), ports(variant("kind"))) == (set(), set(), {30080})
    for platform in (release, other):
        for pod in platform.pods:
            assert "hostNetwork" not in pod.spec
            assert not [port for port in pod.container.get("ports", []) if "hostPort" in port]
            # An affinity term without a namespace matches only pods in the pod's own namespace.
            assert "namespace" not in json.dumps(pod.spec.get("affinity") or {}).lower()


def test_a_disabled_demo_app_leaves_nothing_in_the_manifests() -> None:
    made = synthesized("todo.enabled=false")
    assert not [doc for doc in made.docs if doc["metadata"]["name"].startswith(("todo", "migrate"))]
    assert json.loads(made.one("ConfigMap", "ha")["data"]["databases.json"]) == {"databases": {}, "roles": {}}
    assert "todo-password" not in "".join(made.files.values())
