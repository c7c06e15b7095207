"""The preset `autopilot` meets Autopilot's minimum requests, and `min_zones` forces the spread over zones."""

import pytest

from kube_flask.synth.settings.load import load
from kube_flask.synth.settings.quantity import cpu_cores, memory_bytes
from synth.tests.platform import Platform


@pytest.fixture(scope="module")
def autopilot(tmp_path_factory):
    settings = load(
        "autopilot",
        sets=["todo.enabled=true", "postgres.readers=1", "monitoring.exporter=true", "backup.kind=volume"],
    )
    return Platform.written(settings, tmp_path_factory.mktemp("autopilot") / "out")


def test_pods_with_anti_affinity_request_what_autopilot_requires(autopilot):
    pods = [pod for pod in autopilot.pods if "podAntiAffinity" in pod.spec.get("affinity", {})]
    assert {pod.name for pod in pods} == {"postgres", "postgres-reader", "pgpool", "todo"}
    for pod in pods:
        requests, limits = (pod.container["resources"][one] for one in ("requests", "limits"))
        cores = cpu_cores(requests["cpu"])
        assert cores >= 0.5
        assert 1 <= memory_bytes(requests["memory"]) / 2**30 / cores <= 6.5
        assert requests["memory"] == limits["memory"]


def test_only_the_voting_instances_require_three_zones(autopilot):
    required = {
        pod.name: (rule["maxSkew"], rule["minDomains"])
        for pod in autopilot.pods
        for rule in pod.spec.get("topologySpreadConstraints", ())
        if rule["whenUnsatisfiable"] == "DoNotSchedule"
    }
    assert required == {"postgres": (1, 3)}


@pytest.mark.parametrize(
    ("pods", "min_zones", "pods_per_zone", "schedulable"),
    [
        # The next pod stays Pending until the autoscaler adds a node in another zone.
        (3, 3, {"a": 1}, ""),
        (3, 3, {"a": 1, "b": 1}, ""),
        (3, 3, {"a": 1, "b": 1, "c": 0}, "c"),
        (3, 2, {"a": 2}, ""),
        (5, 3, {"a": 2, "b": 1, "c": 1}, "bc"),
        # A zone has failed, and a pod in another one is replaced.
        (3, 3, {"a": 0, "b": 1}, "a"),
        (5, 3, {"a": 1, "b": 2}, "a"),
    ],
)
def test_min_zones_limits_each_zone(pods, min_zones, pods_per_zone, schedulable):
    from kube_flask.synth.constructs.scheduling import zone_spread

    hard, _ = zone_spread("postgres", hard_for=pods, min_zones=min_zones)
    # The scheduler's formula (podtopologyspread/filtering.go).
    least = min(pods_per_zone.values()) if len(pods_per_zone) >= hard.min_domains else 0
    allowed = [zone for zone, count in pods_per_zone.items() if count + 1 - least <= hard.max_skew]
    assert "".join(allowed) == schedulable
