"""Settings that have no effect together with others give a warning, and those with a wrong effect an error."""

import pytest

from kube_flask.synth.settings.load import UsageError, from_mapping
from kube_flask.synth.settings.presets import PRESETS
from synth.tests.platform import warnings

DIGESTS = [f"1.0@sha256:{digit * 64}" for digit in "123"]
IN_ONE_ZONE = {"node_selector": {"topology.kubernetes.io/zone": "a"}}


@pytest.mark.parametrize(
    ("values", "message", "remedy"),
    [
        ({"todo.enabled": False, "todo.workers": 1}, "todo.workers has no effect", {"todo.enabled": True}),
        ({"min_zones": 3, "postgres.pods": IN_ONE_ZONE}, "instances stay Pending", {"min_zones": 1}),
        (
            {"todo.enabled": True, "todo.node_port": 30001},
            "todo.node_port has no effect",
            {"todo.service_type": "NodePort"},
        ),
        (
            {"todo.enabled": True, "todo.external_traffic": "Local"},
            "todo.external_traffic has no",
            {"todo.service_type": "NodePort"},
        ),
        ({"readers.resources.cpu": 2}, "readers.resources.cpu has no effect", {"postgres.readers": 1}),
        ({"images.pull_secret": "pull"}, "images.pull_secret has no effect", {"images.registry": "host/db"}),
        (
            {"images.pull_policy": "Always"},
            "images.pull_policy is Always, so",
            {"images.registry": "host/db"},
        ),
        (
            {"zones": "hard", "postgres.pods": IN_ONE_ZONE},
            "keeps all instances in one zone",
            {"zones": "soft"},
        ),
        (
            {"network": {"policies": "all", "copies": ["staging"]}, "backup.kind": "none"},
            "network.copies has no effect",
            {"backup.kind": "volume"},
        ),
        (
            {"network": {"policies": "all", "browsers": ["ingress"]}, "todo.enabled": False},
            "network.browsers has no effect",
            {"todo.enabled": True},
        ),
        (
            {"postgres.parameters.TimeZone": "Europe/Berln"},
            "did you mean Europe/Berlin?",
            {"postgres.parameters.TimeZone": "europe/berlin"},
        ),
    ],
)
def test_a_setting_without_effect_gives_one_warning(values, message, remedy):
    (line,) = warnings(values)
    assert message in line
    assert warnings(values | remedy) == []


@pytest.mark.parametrize("preset", PRESETS)
def test_the_values_of_a_preset_give_no_warning(preset):
    assert warnings({"preset": preset, "todo": {"enabled": False}}) == []


def test_a_preset_does_not_force_its_load_balancer_class():
    assert from_mapping({"preset": "gke", "todo.service_type": "ClusterIP"}).todo.load_balancer_class == ""


def test_the_demo_application_keeps_access_to_its_database():
    values = {"todo.enabled": True, "databases": {"todo": {"owner": "other"}}}
    with pytest.raises(UsageError, match=r"databases\.todo\.owner takes the demo application's database"):
        from_mapping(values)
    assert from_mapping(values | {"todo.enabled": False}).databases["todo"].owner == "other"


@pytest.mark.parametrize("tag", [DIGESTS[0], {"postgres": DIGESTS[0], "pgpool": DIGESTS[0]}])
def test_images_cannot_share_a_digest(tag):
    with pytest.raises(UsageError, match="a digest names one image"):
        from_mapping({"images": {"tag": tag}})


def test_each_image_can_have_its_own_digest():
    tags = dict(zip(("todo", "postgres", "pgpool"), DIGESTS, strict=True))
    assert from_mapping({"images": {"tag": tags}}).image("pgpool").endswith(DIGESTS[2])
