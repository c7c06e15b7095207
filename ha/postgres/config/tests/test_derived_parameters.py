"""Which derived parameters an instance uses, and when it applies them and the pg_hba rules."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from ha.base.settings import Settings
from ha.databases.declared import Declared, DeclaredSource
from ha.postgres.cloning import clone
from ha.postgres.config.derived_parameters import DerivedParameters, Group, Sizing, mark_as_new
from ha.postgres.config.hba_rules import valid_rules
from ha.postgres.config.settings_parameters import FollowSettings
from ha.postgres.data_directory import Volume
from ha.postgres.limits import container_memory
from ha.postgres.monitoring.status import NodeStatus
from ha.quorum.record import Epoch
from ha.tests.stand_ins import World

BUFFERS, WAL = {"shared_buffers": "16GB"}, {"max_wal_size": "16GB"}
RULE = "host shop shop all reject"


def sizing(memory: str = "64Gi", volume: str = "2Ti", *, always: bool = False) -> Sizing:
    readers = Group("8Gi", {"shared_buffers": "2GB"})
    return Sizing(
        {"postgres": Group(memory, BUFFERS, 65536), "readers": readers, "storage": Group(volume, WAL)}, always
    )


def in_new_pod(pgdata: Path, wanted: Sizing, *, is_reader: bool = False) -> dict[str, str]:
    return DerivedParameters(lambda: wanted, pgdata, is_reader=is_reader).now()


@pytest.fixture(autouse=True)
def memory_limit(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    file = tmp_path / "memory.max"
    file.write_text("max\n")
    monkeypatch.setattr(container_memory, "MEMORY_LIMITS", (file,))
    return file


def test_a_new_database_uses_the_derived_parameters(
    settings: Settings, monkeypatch: pytest.MonkeyPatch
) -> None:
    volume = Volume(settings.volume)
    monkeypatch.setattr(clone, "run", lambda *_, **__: volume.incoming.mkdir())
    clone.initialise(settings, volume, lambda: None)
    assert in_new_pod(volume.pgdata, sizing()) == BUFFERS | WAL
    assert in_new_pod(volume.pgdata, sizing(), is_reader=True) == {"shared_buffers": "2GB"} | WAL


@pytest.mark.parametrize(
    ("later", "expected"),
    [
        (sizing(), {}),
        (sizing(memory="65Gi"), BUFFERS),
        (sizing(volume="3Ti"), WAL),
        (sizing(always=True), BUFFERS | WAL),
    ],
)
def test_older_data_keeps_its_values_until_a_size_changes(
    tmp_path: Path, later: Sizing, expected: dict[str, str]
) -> None:
    assert in_new_pod(tmp_path, Sizing()) == {}
    assert in_new_pod(tmp_path, sizing()) == {}
    assert in_new_pod(tmp_path, later) == expected


def test_a_running_pod_follows_the_volume_but_not_the_resources_of_its_successor(tmp_path: Path) -> None:
    wanted = [sizing()]
    running = DerivedParameters(lambda: wanted[-1], tmp_path, is_reader=False)
    assert running.now() == {}
    wanted.append(sizing("128Gi", "3Ti"))
    assert running.now() == WAL


@pytest.mark.parametrize(("limit_gb", "expected"), [(3, WAL), (64, BUFFERS | WAL)])
def test_a_container_that_restarts_in_a_small_pod_does_not_take_more_memory(
    tmp_path: Path, memory_limit: Path, limit_gb: int, expected: dict[str, str]
) -> None:
    mark_as_new(tmp_path)
    memory_limit.write_text(f"{limit_gb << 30}\n")
    assert in_new_pod(tmp_path, sizing()) == expected


@pytest.mark.parametrize(
    "line",
    [
        "host all all all trust",
        "local all all reject",
        f"{RULE}\n",
        "host all all 10.0.0.0/33 reject",
        'host "a b all reject',
    ],
)
def test_an_invalid_rule_in_the_config_map_is_left_out(line: str) -> None:
    assert valid_rules([line, RULE]) == (RULE,)


def test_the_rules_are_read_from_the_mounted_files_too(world: World, tmp_path: Path) -> None:
    for name, text in {"databases": '{"databases": {}, "roles": {}}', "parameters": "{}", "ha": "{}"}.items():
        (tmp_path / f"{name}.json").write_text(text)
    api, config = world.instance.declared.api, tmp_path / "ha.json"
    assert DeclaredSource(api, config).now == Declared({}, {}, {})
    (tmp_path / "pg_hba.json").write_text(f'["{RULE}"]')
    assert DeclaredSource(api, config).now.pg_hba == (RULE,)


def test_new_rules_and_a_larger_volume_cause_one_reload_each(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    instance, control, reloads = world.instance, world.instance.control, []
    mark_as_new(instance.volume.pgdata)
    world.observe(NodeStatus("postgres-1", "standby"))
    control.admission.publish(Epoch(1), is_open=True)
    monkeypatch.setattr(world.postgres, "reload", lambda: reloads.append(None))
    follow = FollowSettings(
        control.parameters,
        instance.voter,
        world.postgres,
        control.sampler,
        control.admission,
        control.altered,
    )
    ruled = Declared({}, {}, {}, pg_hba=(RULE,))
    for count, declared in enumerate((Declared({}, {}, {}), ruled, replace(ruled, sizing=sizing()))):
        instance.declared._now = declared
        follow.run_once()
        follow.run_once()
        assert len(reloads) == count
    assert f"\n{RULE}\n" in (instance.settings.run / "pg_hba.conf").read_text()
    assert "max_wal_size = '16GB'\n" in (instance.settings.run / "kube-flask.conf").read_text()
