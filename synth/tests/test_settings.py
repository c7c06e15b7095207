"""Timing constraints, derived values, quantities, and the generated settings page."""

from __future__ import annotations

import re
from dataclasses import asdict, is_dataclass
from pathlib import Path
from typing import Any

import pytest

from ha.base.settings import Secrets
from ha.base.settings import Settings as AgentSettings
from kube_flask.synth import reference
from kube_flask.synth.settings import Settings, SettingsError, derive
from kube_flask.synth.settings.load import UsageError, load, settings_of
from kube_flask.synth.settings.quantity import cpu_cores, memory_bytes
from kube_flask.synth.settings.timing import BASELINE, PROFILES, Timing
from synth.tests.platform import ha_json

PAGE = Path(__file__).parents[2] / "docs" / "reference" / "settings.md"
SAFE = [name for name in PROFILES if name != BASELINE]
EDGES: dict[str, tuple[dict[str, Any], dict[str, Any], str, str]] = {
    "one late report disconnects no standby": (
        {"wal_sender_timeout_s": 2},
        {"wal_sender_timeout_s": 1},
        "wal_sender_timeout_s",
        "is 1, but a standby reports every 1 s, so one late report would disconnect it; choose 2 or more",
    ),
    "one standby cannot cancel every election": (
        {"primary_visibility_consensus": True},
        {"primary_visibility_consensus": True, "monitor_interval_s": 2},
        "primary_visibility_consensus",
        "lets one standby cancel every election: (reconnect_attempts - 1) * reconnect_interval_s is 2 s and must be "
        "at least 2 * monitor_interval_s, 4 s; raise reconnect_attempts or set it to false",
    ),
}
"""Boundary cases for the profile safe: (accepted values, rejected values, setting reported, error message)."""


@pytest.mark.parametrize("edge", EDGES)
def test_a_boundary_value_is_accepted(edge: str) -> None:
    timing = Timing(**EDGES[edge][0])
    assert not timing.unsafe


@pytest.mark.parametrize("edge", EDGES)
def test_a_value_past_the_boundary_is_rejected(edge: str) -> None:
    _, beyond, setting, message = EDGES[edge]
    with pytest.raises(SettingsError) as caught:
        Timing(**beyond)
    assert (caught.value.setting, str(caught.value)) == (setting, message)


@pytest.mark.parametrize("edge", EDGES)
def test_allow_unsafe_accepts_such_a_value_and_marks_it_unsafe(edge: str) -> None:
    assert Timing(**EDGES[edge][1], allow_unsafe=True).unsafe


@pytest.mark.parametrize(
    ("given", "message"),
    [
        ({"reconnect_attempts": 0}, "is 0; choose 1 to 60"),
        ({"election_rerun_s": 0}, "is 0; choose 1 to 60 seconds"),
        ({"pgpool_connect_timeout_ms": 1}, "is 1; choose 100 to 60000 milliseconds"),
    ],
)
def test_allow_unsafe_does_not_accept_out_of_range_values(given: dict[str, Any], message: str) -> None:
    with pytest.raises(SettingsError) as caught:
        Timing(**given, allow_unsafe=True)
    assert (caught.value.setting, str(caught.value)) == (next(iter(given)), message)


@pytest.mark.parametrize("profile", SAFE)
def test_production_profiles_are_not_unsafe(profile: str) -> None:
    assert not load(sets=[f"timing={profile}"]).timing.unsafe


def test_the_safe_profile_is_the_default() -> None:
    assert Timing() == load(sets=["timing=safe"]).timing


def test_the_bitnami_profile_requires_allow_unsafe() -> None:
    with pytest.raises(UsageError) as caught:
        load(sets=["timing=bitnami"])
    assert str(caught.value) == (
        "--set: timing.profile is bitnami, the slow timeouts of Bitnami's chart; choose fast or safe, or add "
        "--allow-unsafe-timing to measure a baseline"
    )


def test_the_bitnami_profile_is_unsafe_regardless_of_its_values() -> None:
    assert Timing(profile="bitnami", allow_unsafe=True).unsafe


def test_the_agents_get_every_value_of_the_bitnami_profile() -> None:
    settings = load("kind", sets=["timing=bitnami", "timing.allow_unsafe=true"])
    parsed = AgentSettings.parse(ha_json(settings), Secrets(), "postgres-0")
    numbers = asdict(parsed.timing) | asdict(parsed.pgpool)
    numbers |= {"pgpool_connect_timeout_ms": parsed.pgpool.connect_timeout_ms}
    assert {name: numbers[name] for name in PROFILES[BASELINE]} == PROFILES[BASELINE]
    assert parsed.timing.profile == BASELINE
    assert 0 < settings.timing.gap_bound_s < parsed.pgpool.search_primary_timeout_s


@pytest.mark.parametrize("group", ["postgres", "timing", "pgpool", "pooled", "backup"])
def test_the_agents_read_a_group_as_it_is_written(group: str) -> None:
    written = ha_json(
        load(
            sets=[
                "backup.kind=gcs",
                "backup.bucket=acme",
                "backup.passphrase_secret=passphrase",
                "backup.path=db",
            ]
        )
    )
    read = asdict(getattr(AgentSettings.parse(written, Secrets(), "postgres-0"), group))
    assert written[group].items() <= read.items()


@pytest.mark.parametrize("on", [True, False])
def test_the_agents_get_primary_visibility_consensus(on: bool) -> None:
    settings = load(sets=[f"timing.primary_visibility_consensus={str(on).lower()}"])
    parsed = AgentSettings.parse(ha_json(settings), Secrets(), "postgres-0")
    assert parsed.timing.primary_visibility_consensus is on


@pytest.mark.parametrize(("nodes", "quorum", "k"), [(3, 2, 1), (5, 3, 2)])
def test_quorum_and_synchronous_standbys(nodes: int, quorum: int, k: int) -> None:
    assert (derive.quorum(nodes), derive.sync_standbys(nodes)) == (quorum, k)


@pytest.mark.parametrize(
    ("rate", "gap_s", "pools", "children"),
    [(20, 9, 2, 200), (20, 11, 2, 240), (20, 9, 3, 100), (7, 9, 4, 24)],
)
def test_num_init_children_holds_all_clients_that_arrive_during_the_downtime(
    rate: int, gap_s: int, pools: int, children: int
) -> None:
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


@pytest.mark.parametrize("text", ["", "1GB", "-1Gi", "1 Gi", "Gi", "1.5.Gi"])
def test_invalid_memory_quantities_are_rejected(text: str) -> None:
    with pytest.raises(ValueError, match="not a valid quantity"):
        memory_bytes(text)


@pytest.mark.parametrize("text", ["", "2 cores", "1,5"])
def test_invalid_cpu_quantities_are_rejected(text: str) -> None:
    with pytest.raises(ValueError, match="not a valid quantity"):
        cpu_cores(text)


@pytest.mark.parametrize("setting", ["cpu=0", "cpu=0m", "memory=0", "memory_limit=0Gi"])
def test_a_resource_of_zero_is_rejected(setting: str) -> None:
    with pytest.raises(UsageError, match=f"postgres.resources.{setting.partition('=')[0]}"):
        load(None, sets=[f"postgres.resources.{setting}"])


def test_the_settings_page_is_current() -> None:
    assert PAGE.read_text() == reference.page(), "run `kube-flask settings > docs/reference/settings.md`"


def test_every_setting_except_test_only_ones_has_a_description() -> None:
    tables = PAGE.read_text().partition("## Presets")[0]
    descriptions = dict(re.findall(r"^\| `([a-z_.]+)` \|.*\| ([^|]*) \|$", tables, re.M))
    assert all(descriptions.values())
    hidden = ("failpoints.", "timing.allow_unsafe")
    names = [name for name, kind in settings_of(Settings).items() if not is_dataclass(kind)]
    names = [name for name in names if not name.startswith(hidden)]
    # A group that several components have gets a row for each of them, and its settings are listed once.
    groups = {re.sub(r"(?<=\.resources)\..*|(?<=\.pods)\..*", "", name) for name in names}
    shared = {re.sub(r"^\w+\.(?=resources\.|pods\.)", "", name) for name in names}
    assert set(descriptions) == groups | shared


def test_the_settings_page_mentions_nothing_that_is_only_for_tests() -> None:
    assert not re.search("failpoint|unsafe|bitnami", PAGE.read_text())
