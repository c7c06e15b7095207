"""What settings are refused, what follows from the others, and the page about them."""

from __future__ import annotations

import re
from dataclasses import asdict, is_dataclass
from pathlib import Path
from typing import Any

import pytest

from ha.base.settings import RETIRED, Secrets
from ha.base.settings import Settings as AgentSettings
from synth import reference
from synth.settings import Settings, SettingsError, derive
from synth.settings.load import UsageError, load, settings_of
from synth.settings.quantity import cpu_cores, memory_bytes
from synth.settings.timing import BASELINE, PROFILES, Timing
from synth.tests.platform import ha_json

PAGE = Path(__file__).parents[2] / "docs" / "reference" / "settings.md"
SAFE = [name for name in PROFILES if name != BASELINE]
EDGES: dict[str, tuple[dict[str, Any], dict[str, Any], str, str]] = {
    "one late report drops no standby": (
        {"wal_sender_timeout_s": 2},
        {"wal_sender_timeout_s": 1},
        "wal_sender_timeout_s",
        "is 1, and a standby reports every 1 s: one late report would drop it; choose 2 or more",
    ),
    "one standby cannot cancel every election": (
        {"primary_visibility_consensus": True},
        {"primary_visibility_consensus": True, "monitor_interval_s": 2},
        "primary_visibility_consensus",
        "lets one standby cancel every election: (reconnect_attempts - 1) * reconnect_interval_s is 2 s and must be "
        "at least 2 * monitor_interval_s, 4 s; raise reconnect_attempts or set it to false",
    ),
}
"""Of the profile safe: what is still taken, what no longer is, whom the sentence names, and the sentence."""


@pytest.mark.parametrize("edge", EDGES)
def test_the_edge_is_taken(edge: str) -> None:
    timing = Timing(**EDGES[edge][0])
    assert not timing.unsafe


@pytest.mark.parametrize("edge", EDGES)
def test_a_step_further_is_refused_with_a_sentence(edge: str) -> None:
    _, beyond, setting, sentence = EDGES[edge]
    with pytest.raises(SettingsError) as caught:
        Timing(**beyond)
    assert (caught.value.setting, str(caught.value)) == (setting, sentence)


@pytest.mark.parametrize("edge", EDGES)
def test_it_can_be_measured_and_is_known_to_be_unsafe(edge: str) -> None:
    assert Timing(**EDGES[edge][1], allow_unsafe=True).unsafe


@pytest.mark.parametrize(
    ("given", "sentence"),
    [
        ({"reconnect_attempts": 0}, "is 0; choose 1 to 60"),
        ({"election_rerun_s": 0}, "is 0; choose 1 to 60 seconds"),
        ({"health_check_period_s": 0}, "is 0; choose 1 to 60 seconds"),
        ({"health_check_max_retries": -1}, "is -1; choose 0 to 60"),
        ({"pgpool_connect_timeout_ms": 1}, "is 1; choose 100 to 60000 milliseconds"),
    ],
)
def test_what_is_out_of_range_cannot_be_measured_either(given: dict[str, Any], sentence: str) -> None:
    with pytest.raises(SettingsError) as caught:
        Timing(**given, allow_unsafe=True)
    assert (caught.value.setting, str(caught.value)) == (next(iter(given)), sentence)


@pytest.mark.parametrize("profile", SAFE)
def test_the_profiles_to_run_need_no_permission(profile: str) -> None:
    assert not load(sets=[f"timing={profile}"]).timing.unsafe


def test_the_safe_profile_is_what_nobody_asked_for() -> None:
    assert Timing() == load(sets=["timing=safe"]).timing


def test_the_old_charts_timings_need_a_permission() -> None:
    with pytest.raises(UsageError) as caught:
        load(sets=["timing=bitnami"])
    assert str(caught.value) == (
        "--set: timing.profile is bitnami, the old chart's timings, which are slow: choose fast or safe, or add "
        "--allow-unsafe-timing to measure a baseline"
    )


def test_the_baseline_stays_one_whatever_its_numbers() -> None:
    assert Timing(profile="bitnami", allow_unsafe=True).unsafe


def test_the_agents_are_told_every_number_of_the_baseline() -> None:
    settings = load("kind", sets=["timing=bitnami", "timing.allow_unsafe=true"])
    told = AgentSettings.parse(ha_json(settings), Secrets(), "postgres-0")
    numbers = asdict(told.timing) | asdict(told.pgpool)
    numbers |= {"pgpool_connect_timeout_ms": told.pgpool.connect_timeout_ms}
    assert {name: numbers[name] for name in PROFILES[BASELINE]} == PROFILES[BASELINE]
    assert told.timing.profile == BASELINE
    assert 0 < settings.timing.gap_bound_s < told.pgpool.search_primary_timeout_s


@pytest.mark.parametrize("group", ["postgres", "timing", "pgpool", "pooled", "backup"])
def test_the_agents_read_a_group_as_it_is_written(group: str) -> None:
    written = ha_json(load(sets=["backup.kind=volume"]))
    in_effect = {name: value for name, value in written[group].items() if f"{group}.{name}" not in RETIRED}
    assert asdict(getattr(AgentSettings.parse(written, Secrets(), "postgres-0"), group)) == in_effect


@pytest.mark.parametrize("on", [True, False])
def test_the_agents_are_told_of_repmgrs_second_opinion(on: bool) -> None:
    settings = load(sets=[f"timing.primary_visibility_consensus={str(on).lower()}"])
    told = AgentSettings.parse(ha_json(settings), Secrets(), "postgres-0")
    assert told.timing.primary_visibility_consensus is on


@pytest.mark.parametrize(("nodes", "quorum", "k"), [(3, 2, 1), (5, 3, 2)])
def test_quorum_and_synchronous_standbys(nodes: int, quorum: int, k: int) -> None:
    assert (derive.quorum(nodes), derive.sync_standbys(nodes)) == (quorum, k)


@pytest.mark.parametrize(
    ("rate", "gap_s", "pools", "children"),
    [(20, 9, 2, 200), (20, 11, 2, 240), (20, 9, 3, 100), (7, 9, 4, 24)],
)
def test_children_hold_all_who_came_in_the_gap(rate: int, gap_s: int, pools: int, children: int) -> None:
    assert derive.num_init_children(rate, gap_s, pools) == children


def test_connections_grow_with_everything_that_connects() -> None:
    least = derive.max_connections(nodes=3, pools=2, children=32)
    assert least == 170
    assert least < derive.max_connections(nodes=3, pools=3, children=32)
    assert least < derive.max_connections(nodes=3, pools=2, children=64)
    assert least < derive.max_connections(nodes=9, pools=2, children=32)


@pytest.mark.parametrize(
    ("text", "value"), [("1", 1), ("1k", 1000), ("64Mi", 64 << 20), ("2Gi", 2 << 30), ("3G", 3 * 10**9)]
)
def test_memory(text: str, value: int) -> None:
    assert memory_bytes(text) == value


@pytest.mark.parametrize(("text", "value"), [("250m", 0.25), ("2", 2), ("1.5", 1.5), ("0.1", 0.1)])
def test_cpu(text: str, value: float) -> None:
    assert cpu_cores(text) == value


@pytest.mark.parametrize("text", ["", "0", "1GB", "-1Gi", "1 Gi", "Gi", "1.5Gi"])
def test_no_memory(text: str) -> None:
    with pytest.raises(ValueError, match="no amount"):
        memory_bytes(text)


@pytest.mark.parametrize("text", ["", "0", "0m", "0.0", "2 cores", "1.5m"])
def test_no_cpu(text: str) -> None:
    with pytest.raises(ValueError, match="no amount"):
        cpu_cores(text)


def test_the_page_about_the_settings_is_current() -> None:
    assert PAGE.read_text() == reference.page(), "run `kube-flask settings > docs/reference/settings.md`"


def test_every_setting_has_its_reason_on_the_page() -> None:
    tables = PAGE.read_text().partition("## Presets")[0]
    reasons = dict(re.findall(r"^\| `([a-z_.]+)` \|.*\| ([^|]*) \|$", tables, re.M))
    assert all(reasons.values())
    assert list(reasons) == [name for name, kind in settings_of(Settings).items() if not is_dataclass(kind)]
