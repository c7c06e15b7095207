"""The settings that follow from `postgres.nodes: 1`."""

import pytest

from kube_flask.synth.settings.load import UsageError, load


def sizes(settings):
    parts = settings.postgres, settings.pgpool, settings.todo
    return [settings.pgpool.replicas, settings.todo.replicas, *(one.resources.cpu for one in parts)]


@pytest.mark.parametrize(
    ("preset", "sets", "expected"),
    [
        (None, [], [1, 1, "150m", "50m", "50m"]),
        ("gke", [], [1, 1, "150m", "50m", "50m"]),
        ("autopilot", [], [1, 1, "1", "500m", "500m"]),
        ("kind", ["pgpool.replicas=2", "postgres.resources.cpu=300m"], [2, 1, "300m", "50m", "50m"]),
    ],
)
def test_one_instance_is_small_and_says_that_it_has_no_failover(preset, sets, expected):
    said = []
    settings = load(preset, sets=["postgres.nodes=1", *sets], say=said.append)
    assert (sizes(settings), settings.sync_standbys) == (expected, 0)
    assert sum("no failover" in line for line in said) == 1


@pytest.mark.parametrize("part", ["pgpool", "todo"])
def test_three_instances_need_two_pods_of_each_other_kind(part):
    with pytest.raises(UsageError, match=f"{part}.replicas is 1; choose at least 2"):
        load(sets=[f"{part}.replicas=1"])
