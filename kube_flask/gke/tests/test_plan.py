from dataclasses import replace

import pytest

from kube_flask.base.shell import StepFailed
from kube_flask.gke import plan
from kube_flask.gke.facts import Facts
from kube_flask.gke.run import DOWN, DOWN_IN_CLUSTER, UP, Run
from kube_flask.gke.settings import GkeSettings
from kube_flask.gke.tests.examples import ALL, DISKS, NOTHING, RUNNING, SETTINGS, ZONES, made

EMPTY = replace(ALL, cluster=None)
LARGE = replace(EMPTY, quota={"IN_USE_ADDRESSES": 10.0}, cpus={})
MAKING, STOPPING = replace(RUNNING, status="PROVISIONING"), replace(RUNNING, status="STOPPING")
FOREIGN = replace(ALL, cluster=replace(RUNNING, ours=False), repository=False, node_account=False)


def left(things: plan.Pending) -> set[str]:
    return {name for name, some in things.items() if some} - {"always", "manifests"}


@pytest.mark.parametrize(
    ("facts", "expected"),
    [
        (ALL, set()),
        (NOTHING, {"apis", "repository", "account", "role", "reader", "cluster", "images"}),
        (replace(ALL, services=frozenset({"compute.googleapis.com"})), {"apis"}),
        (replace(ALL, readers=frozenset({"roles/owner"})), {"reader"}),
        (replace(EMPTY, operation="op"), {"operation", "cluster"}),
        # `up` does not wait for a node upgrade: it can take hours, and the cluster stays usable.
        (replace(ALL, operation="op"), set()),
        (replace(ALL, cluster=MAKING, operation="op"), {"operation"}),
        (replace(ALL, cluster=STOPPING, operation="op"), {"operation", "cluster"}),
        (replace(ALL, images=frozenset({f"{SETTINGS.registry}/todo:1"})), {"images"}),
        (replace(ALL, disks=DISKS[:1]), {"unlabelled"}),
    ],
)
def test_up_creates_only_the_missing_resources(facts: Facts, expected: set[str]) -> None:
    assert left(plan.to_create(SETTINGS, facts)) == expected


@pytest.mark.parametrize(
    ("facts", "expected"),
    [
        (NOTHING, set()),
        (FOREIGN, {"unretained"}),
        (ALL, {"cluster", "role", "account", "repository", "unretained"}),
        (replace(ALL, operation="op", volumes=()), {"operation", "cluster", "role", "account", "repository"}),
        (replace(NOTHING, cluster=STOPPING, operation="op"), {"operation"}),
        (replace(NOTHING, cluster=replace(RUNNING, status="ERROR")), {"cluster"}),
        (replace(NOTHING, volumes=DISKS[1:]), {"unlabelled"}),
        # The database disks are deleted only with --delete-disks.
        (replace(NOTHING, disks=DISKS), set()),
    ],
)
def test_down_deletes_only_our_remaining_resources(facts: Facts, expected: set[str]) -> None:
    assert left(plan.to_remove(SETTINGS, facts)) == expected


@pytest.mark.parametrize("status", ["PROVISIONING", "ERROR", "STOPPING"])
def test_only_a_running_cluster_with_our_label_counts_as_reachable(status: str) -> None:
    assert plan.is_reachable(ALL)
    assert not plan.is_reachable(replace(ALL, cluster=replace(RUNNING, status=status)))
    assert not plan.is_reachable(FOREIGN)


def test_every_command_renders_and_names_the_project() -> None:
    def remove(s: GkeSettings, f: Facts) -> plan.Pending:
        return plan.to_remove(s, f, DISKS)

    for outlines, things in ((UP, plan.to_create), ([*DOWN_IN_CLUSTER, *DOWN], remove)):
        lines = [line for one in outlines for line in Run(SETTINGS, things, facts=EMPTY).commands(one)]
        for line in lines:
            # No command may depend on gcloud's default project.
            assert "gcloud" not in line or "configure-docker" in line or "my-shop-1234" in line


@pytest.mark.parametrize("facts", [ALL, LARGE])
def test_all_checks_pass_in_a_healthy_project(facts: Facts) -> None:
    assert {plan.check(one.name, SETTINGS, facts) for one in UP} == {""}


@pytest.mark.parametrize(
    ("step", "settings", "facts", "message", "advice"),
    [
        (
            "project",
            SETTINGS,
            replace(NOTHING, project_state="X"),
            "is X, not ACTIVE",
            "gcloud projects list",
        ),
        (
            "zones",
            made(zones=("us-central1-a", "us-central1-z")),
            EMPTY,
            "us-central1-z in --zones is not available; available: us-central1-a",
            "--zones",
        ),
        (
            "zones",
            SETTINGS,
            replace(EMPTY, zones=ZONES[:2]),
            "fewer than three zones are available",
            "--region",
        ),
        (
            "zones",
            SETTINGS,
            replace(EMPTY, quota={"CPUS": 6.0}),
            "too low for 6 nodes of e2-standard-2 (CPUS: 12 needed, 6 left)",
            "--region",
        ),
        (
            "zones",
            made(machine_type="n2-standard-4"),
            replace(EMPTY, quota={"CPUS": 24.0, "N2_CPUS": 8.0}, cpus={"CPUS_ALL_REGIONS": 4.0}),
            "(N2_CPUS: 24 needed, 8 left, CPUS_ALL_REGIONS: 24 needed, 4 left)",
            "request an increase under IAM",
        ),
        ("registry", SETTINGS, FOREIGN, "the repository kube-flask exists but was not created", "--name"),
        ("account", SETTINGS, FOREIGN, "the service account kube-flask-nodes@my-shop-1234", "--name"),
        ("cluster", SETTINGS, FOREIGN, "not carry the label made-by-kube-flask=kube-flask", "--name"),
        ("ownership", SETTINGS, FOREIGN, "not carry the label made-by-kube-flask=kube-flask", "--name"),
        (
            "cluster",
            SETTINGS,
            replace(ALL, cluster=replace(RUNNING, status="ERROR", message="only 1 nodes have registered")),
            "is in the state ERROR and will not recover: only 1 nodes have registered",
            "kube-flask down --on gke --project my-shop-1234 --region us-central1",
        ),
    ],
)
def test_a_failed_check_stops_with_a_message_and_advice(
    step: str, settings: GkeSettings, facts: Facts, message: str, advice: str
) -> None:
    with pytest.raises(StepFailed) as refusal:
        plan.check(step, settings, facts)
    assert message in str(refusal.value)
    assert advice in refusal.value.advice


def test_a_cluster_in_the_error_state_can_be_deleted() -> None:
    assert plan.guard("cluster", SETTINGS, replace(ALL, cluster=replace(RUNNING, status="ERROR"))) == ""


def test_too_little_quota_for_surge_nodes_is_only_a_warning() -> None:
    assert "without adding one first (CPUS_ALL_REGIONS: 18 needed, 12 left, " in plan.check(
        "zones", SETTINGS, EMPTY
    )


@pytest.mark.parametrize(
    ("settings", "facts", "zones", "private", "surge"),
    [
        (SETTINGS, EMPTY, ZONES[:3], False, 0),
        (SETTINGS, LARGE, ZONES[:3], False, 1),
        (SETTINGS, NOTHING, ZONES[:3], False, 1),
        (SETTINGS, replace(EMPTY, zones=ZONES[1:]), ZONES[1:], False, 0),
        (made(zones=ZONES[2:], private_nodes=True), EMPTY, ZONES[2:], True, 1),
        # Some new projects have a quota of only four IP addresses.
        (SETTINGS, replace(EMPTY, quota={"IN_USE_ADDRESSES": 4.0}), ZONES[:3], True, 0),
    ],
)
def test_the_nodes_follow_the_settings_and_quota(
    settings: GkeSettings, facts: Facts, zones: tuple[str, ...], private: bool, surge: int
) -> None:
    expected = {"zones": ",".join(zones), "private": "--enable-private-nodes" if private else ""}
    assert plan.to_create(settings, facts)["cluster"] == [
        expected | {"surge": surge, "unavailable": 1 - surge}
    ]


@pytest.mark.parametrize(("machine_type", "is_arm"), [("t2a-standard-2", True), ("t2d-standard-2", False)])
def test_the_manifests_name_the_platform_of_arm_nodes(machine_type: str, is_arm: bool) -> None:
    [options] = plan.to_create(made(machine_type=machine_type), ALL)["manifests"]
    assert ("images.platform=linux/arm64" in str(options)) is is_arm


@pytest.mark.parametrize(
    ("nodes", "machine", "target_platform", "building"),
    [
        ("e2-standard-2", "x86_64", "", ""),
        ("e2-standard-2", "arm64", "", "amd64"),
        ("t2a-standard-2", "x86_64", "", "arm64"),
        ("t2a-standard-2", "arm64", "", "arm64"),
        ("e2-standard-2", "arm64", "linux/amd64", ""),
        ("e2-standard-2", "arm64", "linux/s390x", "amd64"),
    ],
)
def test_images_are_built_for_the_nodes_architecture(
    nodes: str, machine: str, target_platform: str, building: str
) -> None:
    expected = f"env DOCKER_DEFAULT_PLATFORM=linux/{building}" if building else ""
    assert plan.platform(made(machine_type=nodes), machine, target_platform) == expected
