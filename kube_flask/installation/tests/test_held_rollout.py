"""`kube-flask status` names the annotation at which a rollout waits, and the command that removes it."""

import pytest

from ha.pods.absent_instances import AWAY
from ha.pods.rollout_order import LAST
from kube_flask.installation.held_rollout import ANNOTATIONS, held_rollouts

SET = {"kind": "StatefulSet", "metadata": {"name": "postgres"}, "status": {"updateRevision": "new"}}
HELD = {LAST: "true", AWAY: ""}


def pod(name, revision, annotations, ready="True", **more):
    labels = {"controller-revision-hash": revision}
    metadata = {"name": f"postgres-{name}", "labels": labels, "annotations": annotations, **more}
    return {
        "kind": "Pod",
        "metadata": metadata,
        "status": {"conditions": [{"type": "Ready", "status": ready}]},
    }


@pytest.mark.parametrize(
    ("pods", "expected"),
    [
        pytest.param([pod(2, "old", HELD)], [f"postgres-2 {LAST}-"], id="the primary"),
        pytest.param(
            [pod(1, "old", {AWAY: "postgres-0"}), pod(2, "new", HELD)],
            [f"postgres-1 {AWAY}-"],
            id="one is down",
        ),
        pytest.param([pod(2, "new", HELD)], [], id="no rollout"),
        pytest.param([pod(1, "old", HELD), pod(2, "old", {})], [], id="not its turn"),
        pytest.param([pod(2, "old", HELD, ready="False")], [], id="the policies spare no unready pod"),
        pytest.param([pod(2, "old", HELD, deletionTimestamp="now")], [], id="terminating"),
        pytest.param([pod("reader-0", "old", HELD)], [], id="another StatefulSet"),
    ],
)
def test_held_rollouts(pods, expected):
    notes = held_rollouts([SET, *pods], "kubectl -n db")
    assert [note.command for note in notes] == [f"kubectl -n db annotate pod {one}" for one in expected]
    assert all(note.is_note for note in notes)


def test_the_annotations_are_those_of_the_agents():
    assert ANNOTATIONS == (AWAY, LAST)
