"""The code hash changes only with what the cluster runs, and is checked against the live objects."""

import pytest

from kube_flask.chaos.code_hash import code_hash, differences

CODE = ["Dockerfile", ".dockerignore", "ha/a.py", "app/a.html", "dist/a.yaml"]
OTHER = ["ha/README.md", "ha/x/tests/a.py", "app/conftest.py", "ha/.a.swp", "docs/a.md", "e2e/a.py"]
SPEC = {"containers": [{"image": "new"}]}
WANTED = {"kind": "Deployment", "metadata": {"name": "todo"}, "spec": {"replicas": 2, "template": SPEC}}
POD = {
    "kind": "Pod",
    "metadata": {"name": "p", "ownerReferences": [{"kind": "ReplicaSet", "name": "todo-1"}]},
}


def test_only_the_images_sources_and_dist_change_the_hash(tmp_path):
    def changes(name):
        before = code_hash(tmp_path)
        (tmp_path / name).write_text("changed")
        return code_hash(tmp_path) != before

    for name in CODE + OTHER:
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).touch()
    assert list(filter(changes, CODE + OTHER)) == CODE


@pytest.mark.parametrize(
    ("change", "image", "found"),
    [
        ({}, "new", ""),
        ({}, "old", "do not run its images"),
        ({"spec": {"replicas": 3, "template": SPEC}}, "new", "differs from its manifest"),
        ({"metadata": {"name": "todo", "annotations": {"kube-flask/mutant": "x"}}}, "new", "is a mutant's"),
        ({"metadata": {"name": "other"}}, "new", "is missing"),
    ],
)
def test_a_cluster_that_runs_something_else_is_noticed(change, image, found):
    live = [WANTED | change, POD | {"spec": {"containers": [{"image": image}]}}]
    assert [found in text for text in differences([WANTED], live)] == [True] * bool(found)
