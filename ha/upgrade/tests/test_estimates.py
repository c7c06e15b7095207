"""The estimates of downtime and space, and the limit on what a check may write."""

import time
from dataclasses import replace

import pytest

from ha.postgres.limits.disk_space import MB, DiskSpace
from ha.upgrade import major_upgrade
from ha.upgrade.estimates import Counts, Trial, count_objects, expected_wait_s, needed_bytes, time_limit_s

SMALL = Counts(databases=4, relations=300, large_objects=0)
GB = 1024 * MB


def test_millions_of_large_objects_raise_the_estimate_and_the_time_limit():
    trial = Trial(schema_s=1.0, large_object_s=0.0002)
    assert time_limit_s(expected_wait_s(trial, SMALL)) == 300
    expected_s = expected_wait_s(trial, replace(SMALL, large_objects=3_000_000))
    assert 600 < expected_s < time_limit_s(expected_s)


@pytest.mark.parametrize("more", [{"databases": 100}, {"relations": 50_000}, {"large_objects": 2_000_000}])
def test_the_needed_space_grows_with_the_catalogs(more):
    assert needed_bytes(SMALL, None) < 600 * MB < GB < needed_bytes(replace(SMALL, **more), None)


def test_the_needed_space_includes_the_switchover_threshold():
    large = DiskSpace(free=0, size=100 * GB)
    assert needed_bytes(SMALL, large) > large.bound + 300 * MB


@pytest.mark.parametrize(("free_mb", "stops"), [(600, True), (700, False)])
def test_a_check_stops_before_the_primary_would_switch_over(world, monkeypatch, free_mb, stops):
    space = DiskSpace(free_mb * MB, 10 * GB)
    monkeypatch.setattr(major_upgrade, "disk_space_of", lambda _: space)
    upgrade = major_upgrade.MajorUpgrade(world.instance)
    upgrade._deadline = time.monotonic() + 60
    assert not space.is_short
    assert ("free space" in (upgrade._why_stop_writing() or "")) is stops


@pytest.mark.full
def test_objects_are_counted_in_all_databases(server):
    before = count_objects(server)
    server.run("CREATE DATABASE shop")
    server.run("CREATE TABLE t (a int PRIMARY KEY); SELECT lo_create(0) FROM generate_series(1, 7)", "shop")
    assert count_objects(server) == Counts(before.databases + 1, before.relations + 2, 7)
