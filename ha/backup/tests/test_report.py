"""The backup status as text for `ha status` and as metrics."""

from __future__ import annotations

from dataclasses import replace
from io import StringIO
from typing import Any

import pytest
from rich.console import Console

from ha.backup.report import age, families, line, warnings
from ha.base.tests.test_settings import backup_settings
from ha.commands.status import WIDTH, Report, render

NOW = 100 * 86400
WELL: dict[str, Any] = {
    **{
        "lineage": "20261218-210405-3f9c",
        "backlog": 0,
        "broken": False,
        "damaged": [],
        "running": "",
        "error": "",
        "left_behind": [],
        "space": None,
        "window": {"from": NOW - 9 * 86400, "short": False},
    },
    **{"last": NOW - 3 * 3600, "last_full": NOW - 2 * 86400, "first": NOW - 9 * 86400, "proven": NOW - 86400},
}
DAILY = backup_settings(kind="volume")


def nodes(**changes: Any) -> list[dict[str, Any]]:
    return [{"name": "postgres-0"}, {"name": "postgres-1", "backup": {**WELL, **changes}}]


@pytest.mark.parametrize(
    ("seconds", "said"), [(-1, "0 s"), (119, "119 s"), (120, "2 min"), (7200, "2 h"), (200000, "2 d")]
)
def test_an_age_is_shown_in_a_suitable_unit(seconds: float, said: str) -> None:
    assert age(seconds) == said


@pytest.mark.parametrize(
    ("changes", "said"),
    [
        (
            {},
            "backups: last 3 h ago, full 2 d ago; point-in-time recovery for the last 9 d; restore tested 24 h ago",
        ),
        ({"last": None, "running": "full"}, "backups: the first one is being made"),
        ({"last": None}, "backups: none yet"),
        ({"last": None, "window": {"from": None, "short": False}}, "backups: none yet"),
        (
            {"last": None, "window": None},
            "backups: unknown, because the primary has not read the repository yet",
        ),
    ],
)
def test_the_backup_line_of_ha_status(changes: dict[str, Any], said: str) -> None:
    assert line(nodes(**changes), NOW) == said


def test_without_backups_nothing_is_reported() -> None:
    assert line(nodes()[:1], NOW) is None
    assert warnings(nodes()[:1], DAILY, NOW) == []
    assert list(families(None, NOW)) == []


@pytest.mark.parametrize(
    ("changes", "says"),
    [
        ({"error": "ERROR: [103]: away"}, "backups: ERROR: [103]: away"),
        ({"broken": True}, "WAL was lost before it was archived"),
        ({"backlog": 40}, "40 WAL segments are waiting to be archived"),
        ({"last": NOW - 3 * 86400}, "the last backup is 3 d old, and one is due every 24 h"),
        ({"last_full": NOW - 15 * 86400}, "the last full backup is 15 d old"),
        ({"proven": NOW - 20 * 86400}, "no restore test has succeeded for 20 d"),
        ({"damaged": ["F"]}, "backup F has damaged pages"),
    ],
)
def test_backup_problems_give_warnings(changes: dict[str, Any], says: str) -> None:
    [said] = warnings(nodes(**changes), DAILY, NOW)
    assert said.startswith(says)


def test_healthy_backups_give_no_warning() -> None:
    assert warnings(nodes(), DAILY, NOW) == []


def test_the_backup_metrics() -> None:
    samples = {(s.name, s.labels.get("type")): s.value for f in families(WELL, NOW) for s in f.samples}
    assert samples["kube_flask_backup_age_seconds", "any"] == 3 * 3600
    assert samples["kube_flask_restore_proven_age_seconds", None] == 86400
    assert samples["kube_flask_restore_untested_seconds", None] == 86400


def test_a_restore_test_that_has_never_passed_is_reported_despite_a_short_retention() -> None:
    never = {"proven": None, "lineage": "19700101-000000-3f9c", "first": NOW - 86400}
    assert warnings(nodes(**never), DAILY, NOW) == [
        "no restore test has ever succeeded, and backups began 100 d ago: run `kube-flask restore --test`"
    ]
    samples = {s.name: s.value for f in families(WELL | never, NOW) for s in f.samples}
    assert samples["kube_flask_restore_untested_seconds"] == NOW
    assert "kube_flask_restore_proven_age_seconds" not in samples
    assert warnings(nodes(**never), replace(DAILY, test_every_d=0), NOW) == []


@pytest.mark.parametrize("lineage", ["19700401-000000-3f9c", ""])
def test_a_new_cluster_has_time_for_its_first_restore_test(lineage: str) -> None:
    assert warnings(nodes(proven=None, lineage=lineage), DAILY, NOW) == []


def test_advice_to_restore_names_the_instances_that_must_be_back_first(settings) -> None:
    backup = dict.fromkeys(("error", "broken", "last", "proven", "space", "window")) | {
        "backlog": 0,
        "damaged": [],
        "left_behind": ["a"],
    }
    nodes = [{"name": "postgres-0", "backup": backup}, {"name": "postgres-1", "error": "down"}]
    assert warnings(nodes[:1], settings.backup, 0)[0].endswith("--lineage a`")
    assert warnings(nodes, settings.backup, 0)[0].endswith("(when postgres-1 can be reached again)")


@pytest.mark.parametrize(
    ("changes", "said"),
    [
        ({"space": None, "window": None}, []),
        ({"space": {"free": 25 << 30, "size": 100 << 30}, "window": {"from": NOW - 60, "short": False}}, []),
        (
            {"space": {"free": 24 << 30, "size": 100 << 30}},
            ["the backup volume has 24.0 GB of 100.0 GB left"],
        ),
        (
            {"window": {"from": NOW - 9 * 86400, "short": True}},
            ["point-in-time recovery covers only the last 9 d, and backup.keep_d is 14"],
        ),
        (
            {"window": {"from": None, "short": True}},
            ["point-in-time recovery covers no time up to now, and backup.keep_d is 14"],
        ),
    ],
)
def test_a_filling_volume_and_a_short_window_are_warned_of(changes: dict[str, Any], said: list[str]) -> None:
    assert [one.partition(":")[0] for one in warnings(nodes(keep_d=14, **changes), DAILY, NOW)] == said


def test_the_volume_and_the_window_are_metrics() -> None:
    status = {**WELL, "space": {"free": 3, "size": 8}, "window": {"from": NOW - 70, "short": True}}
    found = {one.name.removeprefix("kube_flask_"): one.samples[0].value for one in families(status, NOW)}
    assert (found["backup_volume_free_bytes"], found["backup_volume_size_bytes"]) == (3, 8)
    assert (found["recovery_window_seconds"], found["recovery_window_short"]) == (70, 1)


@pytest.mark.parametrize("kind", ["volume", "s3", "none"])
def test_the_status_says_that_a_volume_does_not_survive_its_cluster(kind):
    report, text = Report((), (), (), backup_settings(kind)), StringIO()
    render(report, "kube-flask", Console(file=text, width=WIDTH))
    assert ("does not survive this Kubernetes cluster: for disaster recovery" in text.getvalue()) == (
        kind == "volume"
    )
    assert (report.healthy, report.warnings) == (True, [])
