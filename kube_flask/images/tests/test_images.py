from pathlib import Path
from typing import Any

import pytest

from kube_flask.base import manifests
from kube_flask.base.settings import Settings
from kube_flask.base.shell import StepFailed
from kube_flask.base.volumes import size_change_error
from kube_flask.images import builder, publish
from kube_flask.kind import load_images
from kube_flask.offline.sources import Source


def pod(*images: str, init: tuple[str, ...] = ()) -> dict[str, Any]:
    spec = {"containers": [{"image": i} for i in images], "initContainers": [{"image": i} for i in init]}
    return {"kind": "Deployment", "spec": {"template": {"spec": spec}}}


def test_image_names_covers_all_containers_without_duplicates() -> None:
    objects = [
        pod("r/todo:1", init=("r/postgres:1",)),
        pod("r/todo:1"),
        {"kind": "ConfigMap", "data": {"image": "no"}},
    ]
    assert manifests.image_names(objects) == ["r/postgres:1", "r/todo:1"]


@pytest.mark.parametrize(
    ("registry", "expected"),
    [
        (None, "kube-flask/todo:0.1.0"),
        ("ghcr.io/me", "ghcr.io/me/todo:0.1.0"),
        ("localhost:5000/x/", "localhost:5000/x/todo:0.1.0"),
    ],
)
def test_the_registry_replaces_the_image_prefix(registry: str | None, expected: str) -> None:
    assert publish.references(["kube-flask/todo:0.1.0"], registry) == {"todo": expected}


def test_an_image_without_a_dockerfile_target_is_rejected() -> None:
    with pytest.raises(StepFailed, match="nginx:1"):
        publish.references(["nginx:1"], None)


def test_the_committed_manifests_name_only_our_images(tmp_path: Path) -> None:
    names = manifests.image_names(manifests.documents(Path(__file__).parents[3] / "dist"))
    assert set(publish.references(names, None)) == set(builder.INPUTS) - {"todo"}
    built = publish.named(
        Settings(root=Path(__file__).parents[3], cache=tmp_path), Source("pull", ""), None, "release"
    )
    assert set(built) == set(builder.INPUTS)


def test_only_nodes_that_lack_an_image_get_it() -> None:
    present = {"a": "docker.io/k/x:1\ndocker.io/k/y:1", "b": "docker.io/k/x:1\nsha256:0"}
    assert load_images.missing_images(["k/x:1", "k/y:1"], present) == {"k/y:1": ["b"]}
    assert load_images.missing_images(["k/x:1"], present) == {}


@pytest.mark.parametrize(
    ("live", "wanted", "refused"),
    [
        ("", "10Gi", False),
        ("10Gi", "10240Mi", False),
        ("10Gi", "20Gi", True),
        ("20Gi", "10Gi", True),
        ("10Gi", "", False),
    ],
)
def test_apply_refuses_to_change_the_volume_size(live: str, wanted: str, refused: bool) -> None:
    assert bool(size_change_error(live, wanted)) is refused


def test_replicas_are_those_of_the_statefulset() -> None:
    other = {"kind": "Deployment", "metadata": {"name": "postgres"}, "spec": {"replicas": 9}}
    assert manifests.postgres_replicas([other]) is None
    assert manifests.postgres_replicas([other, other | {"kind": "StatefulSet"}]) == 9
