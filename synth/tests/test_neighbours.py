"""What the pods tell service meshes and node autoscalers."""

from __future__ import annotations

import pytest

from kube_flask.synth.settings.mesh import opt_out_labels
from kube_flask.synth.settings.patch_rules import patched
from synth.tests.platform import Doc, Platform, synthesized

SIDECAR, AMBIENT, LINKERD = "sidecar.istio.io/inject", "istio.io/dataplane-mode", "linkerd.io/inject"
DISPOSABLE = "cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes"
EVERY_WORKLOAD = (
    "todo.enabled=true",
    "backup.kind=volume",
    "postgres.readers=1",
    "monitoring.exporter=true",
    "databases.shop=",
    "move.from=host=old.web user=postgres sslmode=prefer",
    "move.secret=old",
    "move.service_selector.app=old",
    "pgpool.extra_service=old-pgpool",
)


def templates(platform: Platform) -> dict[str, Doc]:
    specs = [(doc["metadata"]["name"], doc.get("spec", {})) for doc in platform.docs]
    specs = [(name, spec.get("jobTemplate", {}).get("spec", spec)) for name, spec in specs]
    return {name: spec["template"] for name, spec in specs if "template" in spec}


def marks(template: Doc) -> tuple[str | None, ...]:
    labels, annotations = template["metadata"]["labels"], template["metadata"]["annotations"]
    return labels.get(SIDECAR), labels.get(AMBIENT), annotations.get(LINKERD)


def keeps_its_node(template: Doc) -> bool:
    """Apply Cluster Autoscaler's rule for `--skip-nodes-with-local-storage`."""
    listed = template["metadata"]["annotations"].get(DISPOSABLE, "").split(",")
    volumes = template["spec"].get("volumes", ())
    on_disk = [one["name"] for one in volumes if "emptyDir" in one and not one["emptyDir"].get("medium")]
    return not set(on_disk) <= set(listed)


@pytest.mark.full
def test_every_pod_stays_out_of_the_meshes_and_only_instances_keep_their_nodes() -> None:
    pods = templates(synthesized(*EVERY_WORKLOAD))
    assert {"postgres", "pgpool", "backup", "restore-test", "move-forwarder", "todo"} < pods.keys()
    assert {marks(one) for one in pods.values()} == {("false", "none", "disabled")}
    assert {name for name, one in pods.items() if keeps_its_node(one)} == {"postgres", "postgres-reader"}


@pytest.mark.full
def test_the_users_values_win() -> None:
    given = f"labels.{SIDECAR}=true", f"labels.{AMBIENT}=ambient", f"annotations.{LINKERD}=enabled"
    sets = [f"pgpool.pods.{one}" for one in (*given, f"annotations.{DISPOSABLE}=hosts")]
    pods = templates(synthesized(*EVERY_WORKLOAD, *sets))
    assert marks(pods["pgpool"]) == marks(pods["move-forwarder"]) == ("true", "ambient", "enabled")
    assert keeps_its_node(pods["pgpool"])
    assert marks(pods["postgres"]) == ("false", "none", "disabled")


@pytest.mark.parametrize(
    ("labels", "annotations", "expected"),
    [
        ({}, {"team": "shop"}, "false"),
        ({}, {SIDECAR: "false"}, "false"),
        # Istio prefers the label to both of these.
        ({}, {SIDECAR: "true"}, None),
        ({"istio.io/rev": "canary"}, {}, None),
    ],
)
def test_the_opt_out_label_overrules_no_opt_in(
    release: Platform, labels: Doc, annotations: Doc, expected: str | None
) -> None:
    assert opt_out_labels(labels, annotations).get(SIDECAR) == expected
    patch = {"spec": {"template": {"metadata": {"labels": labels, "annotations": annotations}}}}
    result = patched(release.one("Deployment", "pgpool"), "Deployment/pgpool", patch)
    assert marks(result["spec"]["template"]) == (expected, "none", "disabled")


def test_an_eviction_does_not_count_against_the_restore_test(variant) -> None:
    job = variant("kind").one("CronJob", "restore-test")["spec"]["jobTemplate"]["spec"]
    evicted = {"type": "DisruptionTarget", "status": "True"}
    assert job["podFailurePolicy"]["rules"] == [{"action": "Ignore", "onPodConditions": [evicted]}]
    assert job["activeDeadlineSeconds"]
