"""The create-secret Job replaces only claims that never had a volume and that differ from their template."""

import pytest

from ha.commands.secret_job import unbound_claims

LABELS = {"app.kubernetes.io/name": "postgres"}
CLAIM, POD = "persistentvolumeclaims/data-postgres-0", "pods/postgres-0"


def spec(storage_class, size="1Gi", **more):
    return {"storageClassName": storage_class, "resources": {"requests": {"storage": size}}, **more}


def deletions(claim, template, *, phase="Pending", labels=LABELS, node="", refuses=""):
    """Return what is deleted, with the preconditions, on a cluster whose default class is `standard`."""
    objects = {
        CLAIM: {
            "metadata": {"labels": labels, "resourceVersion": "7"},
            "spec": claim,
            "status": {"phase": phase},
        },
        POD: {"metadata": {"uid": "u"}, "spec": {"nodeName": node}},
        "statefulsets/postgres": {
            "spec": {"selector": {"matchLabels": LABELS}, "volumeClaimTemplates": [{"spec": template}]}
        },
    }
    deleted = {}

    def call(method, path, body=None):
        what = path.partition("/namespaces/db/")[2]
        if method == refuses:
            return 409, {}
        if method == "POST":
            assert what.endswith("?dryRun=All")
            return 201, {"spec": body["spec"] | {"storageClassName": "standard"}}
        if method == "DELETE":
            deleted[what] = body["preconditions"]
        return (200, objects[what]) if what in objects else (404, {})

    list(
        unbound_claims.replace(call, "db", {"data-postgres-0": "postgres-0", "data-postgres-4": "postgres-4"})
    )
    return deleted


@pytest.mark.parametrize(
    ("claim", "template"),
    [
        (spec("gp3"), spec(None)),
        (spec("gp3"), spec("fast")),
        (spec(None), spec("fast")),
        (spec("fast", "9Ti"), spec("fast")),
    ],
)
def test_an_outdated_claim_is_deleted_only_if_it_is_unchanged_since_it_was_read(claim, template):
    assert deletions(claim, template) == {CLAIM: {"resourceVersion": "7"}, POD: {"uid": "u"}}


@pytest.mark.parametrize(
    ("claim", "facts"),
    [
        (spec("standard"), {}),
        (spec("gp3", volumeName="pv"), {"phase": "Bound"}),
        (spec("gp3", volumeName="pv"), {"phase": "Lost"}),
        (spec("gp3", volumeName="pv"), {}),
        (spec("gp3", dataSource={"name": "snapshot"}), {}),
        (spec("gp3", selector={"matchLabels": {"a": "b"}}), {}),
        (spec("gp3"), {"labels": {}}),
        (spec("gp3"), {"refuses": "POST"}),
        (spec("gp3"), {"refuses": "DELETE"}),
    ],
)
def test_any_other_claim_stays_with_its_pod(claim, facts):
    assert deletions(claim, spec(None), **facts) == {}


def test_a_pod_that_has_a_node_stays():
    assert list(deletions(spec("gp3"), spec(None), node="worker")) == [CLAIM]
