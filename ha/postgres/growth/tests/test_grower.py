"""The growth loop against a fake API server: its waits, its requests, and what it reports."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import asdict
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest

from ha.backup.s3.volume_space import described, parsed
from ha.net.kubernetes import ApiError, KubernetesApi
from ha.postgres.growth import grower, report
from ha.postgres.growth.tests.test_decide import GB, POLICY, item
from ha.postgres.limits.disk_space import DiskSpace

OWN = "data-postgres-0"


class World:
    """A clock, a volume of 100 GB, and the API server."""

    def __init__(self) -> None:
        self.now, self.used, self.data, self.scans = 1000.0, 1, 1, 0
        self.policy = asdict(POLICY) | {"wal_bytes": 5 * GB, "of_a_newer_release": 1}
        self.claims = {OWN: item("100Gi", "100Gi")}
        self.error: ApiError | None = None
        self.events: list[str] = []
        self.grower = grower.Grower(
            OWN,
            Path(),
            lambda: self.policy,
            cast(KubernetesApi, self),
            data_size=self.scan,
            others=lambda: ["data-postgres-1"],
        )

    def scan(self) -> int:
        self.scans += 1
        return self.data * GB

    def claim(self, name: str) -> dict[str, Any]:
        if name not in self.claims:
            raise ApiError("GET: not found", answered=True, status=404)
        return self.claims[name]

    def resize_claim(self, name: str, version: str, size: str, *, dry_run: bool) -> None:
        if self.error:
            raise self.error
        if not dry_run:
            self.claims[name]["spec"]["resources"]["requests"]["storage"] = size

    def record_event(self, about: Mapping[str, str], level: str, reason: str, message: str) -> None:
        self.events.append(message)

    def run(self, seconds: int) -> str:
        """Poll for this long, and return the claim's request."""
        for _ in range(seconds // 10):
            self.grower.run_once()
            self.now += 10
        return str(self.claims[OWN]["spec"]["resources"]["requests"]["storage"])

    @property
    def reports(self) -> list[report.Report]:
        return report.reports_of([{"growth": self.grower.report}])


@pytest.fixture
def world(monkeypatch: pytest.MonkeyPatch) -> World:
    made = World()
    monkeypatch.setattr(grower, "time", SimpleNamespace(monotonic=lambda: made.now))
    monkeypatch.setattr(grower, "disk_space_of", lambda _: DiskSpace((100 - made.used) * GB, 100 * GB))
    return made


def test_an_almost_empty_volume_is_not_scanned_and_has_no_warning(world: World) -> None:
    assert (world.run(1200), world.scans, report.warnings(world.reports)) == ("100Gi", 0, [])
    assert report.line(world.reports) == "volume growth: 100Gi of at most 400Gi (storage.max_size)"


def test_only_data_and_the_usual_wal_count(world: World) -> None:
    world.used, world.data = 99, 64
    assert world.run(1200) == "100Gi"
    world.data = 66
    assert world.run(310) == "150Gi"


def test_the_wait_begins_again_after_a_peak(world: World) -> None:
    for gb, seconds in ((70, 290), (50, 10), (70, 290)):
        world.used = world.data = gb
        assert world.run(seconds) == "100Gi"


def test_a_failed_upload_counts_as_a_full_volume_once(world: World) -> None:
    world.grower.note_full()
    assert world.run(10) == "150Gi"
    world.claims[OWN] = item("100Gi", "100Gi")
    assert world.run(600) == "100Gi"


def test_a_failed_upload_from_before_a_resize_causes_no_step(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    world.grower.note_full()
    world.claims[OWN] = item("150Gi", "150Gi")
    monkeypatch.setattr(grower, "disk_space_of", lambda _: DiskSpace(90 * GB, 150 * GB))
    assert world.run(600) == "150Gi"


def test_a_pending_resize_causes_one_event_and_later_a_warning(world: World) -> None:
    world.used = world.data = 90
    assert (world.run(500), report.warnings(world.reports)) == ("150Gi", [])
    assert f"{OWN} is being resized" in str(report.line(world.reports))
    assert world.run(200) == "150Gi"
    assert "still waits for its resize to 150Gi" in report.obstacles(world.reports)[0]
    assert world.events == [
        f"Enlarging {OWN} from 100Gi to 150Gi, because it is over 70% full; storage.max_size is 400Gi"
    ]


@pytest.mark.parametrize("gb", [1, 90])
def test_a_refusal_is_reported_even_before_growth_is_due(world: World, gb: int) -> None:
    world.used = world.data = gb
    world.error = ApiError("PATCH: no expansion" + "!" * 9999, answered=True, status=403)
    assert (world.run(10), world.events) == ("100Gi", [])
    [warning] = report.warnings(world.reports)
    assert "storage.max_size is set: no expansion" in warning
    assert len(warning) < 500
    world.error = None
    world.run(70)
    assert report.warnings(world.reports) == []


def test_a_conflict_is_no_refusal(world: World) -> None:
    world.used, world.data, world.error = 90, 90, ApiError("PATCH: changed", answered=True, status=409)
    assert (world.run(10), world.events, report.warnings(world.reports)) == ("100Gi", [], [])


def test_another_claim_is_matched_once_it_has_its_size(world: World) -> None:
    world.claims["data-postgres-1"] = item("300Gi", "100Gi")
    assert world.run(10) == "100Gi"
    world.claims["data-postgres-1"] = item("300Gi", "320Gi")
    assert world.run(10) == "300Gi"


def test_a_restore_gets_space_only_if_it_needs_it_and_still_waits(world: World) -> None:
    world.grower.expect_data(60 * GB)
    assert world.run(10) == "100Gi"
    world.grower.expect_data(195 * GB)
    world.now += grower.RESTORE_S
    assert world.run(10) == "100Gi"
    world.grower.expect_data(195 * GB)
    assert world.run(10) == "300Gi"


def test_a_lowered_ceiling_is_reported_and_a_removed_one_stops_growth(world: World) -> None:
    world.used = world.data = 90
    world.policy["max_bytes"] = 50 * GB
    assert world.run(10) == "100Gi"
    assert ["raise storage.max_size" in one for one in report.warnings(world.reports)] == [True, True]
    assert [one.samples[0].value for one in report.families(world.reports)] == [50 * GB, 1]
    world.policy = {}
    world.grower.expect_data(195 * GB)
    assert (world.run(10), list(report.families(world.reports))) == ("100Gi", [])


def test_the_primary_passes_on_the_report_of_the_backup_volume(world: World) -> None:
    world.run(10)
    space = parsed(described(DiskSpace(1, 2), world.grower.report))
    assert report.reports_of([{"backup": {"space": space}}, {"backup": {"space": None}}, {}]) == world.reports


@pytest.mark.parametrize(("free", "size"), [(31, "130Gi"), (2, "110Gi"), (1, "100Gi")])
def test_a_running_restore_gets_free_space_beside_set_aside_data(world: World, free: int, size: str) -> None:
    world.used, world.data = 99, 50
    assert world.run(600) == "100Gi"
    assert world.grower.request_free_space(free * GB)
    assert world.run(10) == size


def test_a_smaller_request_does_not_replace_a_larger_one(world: World) -> None:
    world.run(10)
    world.grower.expect_data(195 * GB)
    assert world.grower.request_free_space(240 * GB)
    assert world.run(10) == "300Gi"


@pytest.mark.parametrize("why", ["off", "ceiling", "refused"])
def test_a_restore_learns_that_no_space_will_come(world: World, why: str) -> None:
    world.error = ApiError("PATCH: quota", answered=True, status=403) if why == "refused" else None
    world.run(10)
    world.policy = {"off": {}, "ceiling": world.policy | {"max_bytes": 100 * GB}}.get(why, world.policy)
    assert not world.grower.request_free_space(200 * GB)
