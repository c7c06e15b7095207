"""Tests for applying `postgres.parameters`. A real PostgreSQL validates values if one is installed."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from ha.databases.declared import Declared
from ha.postgres.config import alter_system, settings_parameters
from ha.postgres.config.alter_system import Values
from ha.postgres.config.settings_parameters import FollowSettings, Parameters, effective_values, problems
from ha.postgres.monitoring.status import NodeStatus
from ha.tests.stand_ins import World

BINARIES = sorted(Path("/usr/lib/postgresql").glob("*/bin/postgres"))
CONTEXTS = {
    "max_x": "postmaster",
    "shared_preload_libraries": "postmaster",
    "ssl_x": "sighup",
    "work_mem": "user",
}


@pytest.mark.parametrize(
    ("declared", "ran", "refused", "at_start", "after"),
    [
        ({"work_mem": "1"}, {}, (), {}, {"work_mem": "1"}),
        ({"work_mem": "1"}, {"work_mem": "2"}, ("work_mem",), {}, {"work_mem": "2"}),
        ({"work_mem": "1"}, {}, ("work_mem",), {}, {}),
        ({}, {"ssl_x": "2"}, ("ssl_x",), {}, {"ssl_x": "2"}),
        ({"max_x": "1", "work_mem": "1"}, {}, (), {"max_x": "2"}, {"max_x": "2", "work_mem": "1"}),
        ({"max_x": "1"}, {}, (), {}, {}),
        ({}, {}, (), {"max_x": "2"}, {"max_x": "2"}),
    ],
    ids=[
        "declared",
        "rejected",
        "rejected, no previous value",
        "removal rejected",
        "change needs a restart",
        "addition needs a restart",
        "removal needs a restart",
    ],
)
def test_rejected_and_restart_only_parameters_keep_their_values(
    declared: Values, ran: Values, refused: tuple[str, ...], at_start: Values, after: Values
) -> None:
    assert effective_values(declared, ran, refused, at_start, fixed=["max_x"]) == after


class Pod:
    """Simulates successive pods on one volume, with changeable `postgres.parameters`."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.declared: dict[str, str] = {}
        self.replace()

    def replace(self) -> None:
        self.parameters = Parameters(lambda: self.declared, self.folder, self.folder)

    def start(self, *, refused: bool = False, comes_up: bool = True) -> dict[str, str]:
        found = self.parameters.settle(refused=refused)
        if comes_up:
            self.parameters.came_up()
        return found

    @property
    def is_ready(self) -> bool:
        return not self.parameters.blocks_rollout


@pytest.fixture
def _fake_validation(monkeypatch: pytest.MonkeyPatch) -> None:
    """Replace PostgreSQL's validation of parameters with a fake."""
    bad = {"work_mem": "bad", "shared_preload_libraries": "none"}
    monkeypatch.setattr(settings_parameters, "contexts", lambda: CONTEXTS)
    monkeypatch.setattr(
        settings_parameters,
        "problems",
        lambda values, _: {name: "so" for name, value in values.items() if bad.get(name) == value},
    )


@pytest.fixture
def pod(tmp_path: Path, _fake_validation: None) -> Pod:
    return Pod(tmp_path)


def test_a_running_instance_applies_only_parameters_that_need_no_restart(pod: Pod) -> None:
    pod.declared = {"max_x": "1", "work_mem": "1"}
    assert pod.start() == pod.declared
    pod.declared = {"max_x": "2", "work_mem": "it's"}
    assert pod.parameters.refresh()
    assert not pod.parameters.refresh()
    assert pod.start() == pod.parameters.now == {"max_x": "1", "work_mem": "it''s"}
    assert (pod.parameters.unmet, pod.is_ready) == ("", True)
    pod.replace()
    assert pod.start() == {"max_x": "2", "work_mem": "it''s"}


def test_a_rejected_value_keeps_its_previous_value(pod: Pod) -> None:
    pod.declared = {"work_mem": "1"}
    pod.start()
    pod.declared = {"work_mem": "bad", "ssl_x": "1"}
    assert pod.parameters.refresh()
    assert pod.parameters.now == {"work_mem": "1", "ssl_x": "1"}
    assert pod.parameters.unmet == "postgres.parameters not in effect: work_mem = 'bad' (so)"
    assert pod.is_ready


def test_a_running_pod_stays_ready_if_a_restart_only_value_is_invalid(pod: Pod) -> None:
    pod.start()
    pod.declared = {"shared_preload_libraries": "none"}
    assert not pod.parameters.refresh()
    assert (pod.parameters.unmet, pod.is_ready) == ("", True)


@pytest.mark.parametrize("value", ["none", "broken"])
def test_the_first_replaced_pod_falls_back_and_stops_the_rollout(pod: Pod, value: str) -> None:
    pod.declared = {"shared_preload_libraries": "good", "work_mem": "1"}
    pod.start()
    pod.declared = {"shared_preload_libraries": value, "work_mem": "2"}
    pod.replace()
    if value == "broken":
        assert pod.start(comes_up=False)["shared_preload_libraries"] == "broken"
    assert pod.start(refused=value == "broken") == {"shared_preload_libraries": "good", "work_mem": "2"}
    assert f"shared_preload_libraries = '{value}'" in pod.parameters.unmet
    assert not pod.is_ready
    assert pod.start()["shared_preload_libraries"] == "good"
    pod.declared = {"shared_preload_libraries": "good"}
    pod.parameters.refresh()
    assert pod.is_ready


def test_a_container_that_is_killed_at_every_start_falls_back(pod: Pod) -> None:
    pod.start()
    pod.declared = {"max_x": "too much"}
    for _ in range(settings_parameters.ATTEMPTS):
        pod.replace()
        assert pod.start(comes_up=False) == pod.declared
    pod.replace()
    assert pod.start() == {}
    assert not pod.is_ready


def test_a_truncated_state_file_does_not_prevent_a_start(pod: Pod) -> None:
    (pod.folder / "parameters.json").write_text('{"ran": ')
    pod.declared = {"max_x": "1"}
    assert pod.start() == pod.declared


class Instance:
    """An instance with a running fake PostgreSQL and the given ALTER SYSTEM settings."""

    def __init__(self, world: World, monkeypatch: pytest.MonkeyPatch, altered: str) -> None:
        self.world, self.control = world, world.instance.control
        self.follow = FollowSettings(
            self.control.parameters,
            world.instance.voter,
            world.postgres,
            self.control.sampler,
            self.control.admission,
            self.control.altered,
        )
        self.data = world.instance.volume.pgdata / "postgresql.auto.conf"
        self.data.write_text(altered)
        self.control.altered.begin()
        self.reloads: list[None] = []
        monkeypatch.setattr(world.postgres, "reload", lambda: self.reloads.append(None))
        monkeypatch.setattr(settings_parameters, "ATTEMPTS", 100)

    def declare(self, **parameters: str) -> None:
        self.world.instance.declared._now = Declared({}, {}, parameters)

    def start(self, *, refused: bool = False) -> Values:
        self.control._refused = refused
        self.control._apply_parameters()
        return self.control.altered.settle(refused=self.control._refused)


@pytest.fixture
def instance(world: World, monkeypatch: pytest.MonkeyPatch, _fake_validation: None) -> Instance:
    monkeypatch.setattr(alter_system, "read_at_start", lambda: {"max_x", "ssl_x"})
    return Instance(world, monkeypatch, "work_mem = '33MB'\n")


def test_a_change_causes_exactly_one_reload(instance: Instance) -> None:
    instance.start()
    instance.world.observe(NodeStatus("postgres-1", "standby"))
    instance.follow.run_once()
    assert instance.reloads == []
    instance.declare(work_mem="16MB")
    for _ in range(2):
        instance.follow.run_once()
    assert len(instance.reloads) == 1
    assert instance.data.read_text() == "work_mem = '33MB'\nwork_mem = '16MB'\n"
    run = instance.world.instance.settings.run
    assert (run / "kube-flask.conf").read_text().endswith("work_mem = '16MB'\n")
    # ALTER SYSTEM removes both work_mem lines (its earlier value and the agent's override), and writes a new one.
    instance.data.write_text("work_mem = '44MB'\n")
    instance.follow.run_once()
    assert instance.data.read_text() == "work_mem = '44MB'\nwork_mem = '16MB'\n"
    assert len(instance.reloads) == 2


def test_failed_starts_revert_declared_parameters_first_and_alter_system_second(instance: Instance) -> None:
    instance.start()
    instance.control.altered.came_up()
    instance.control.parameters = instance.control.parameters.__class__(
        lambda: {"max_x": "2"}, instance.world.instance.volume.root, instance.world.instance.settings.run
    )
    instance.data.write_text("ssl_x = '1'\n")
    assert instance.start() == {"ssl_x": "1", "max_x": "2"}
    assert instance.start(refused=True) == {"ssl_x": "1"}
    assert instance.start(refused=True) == {}


@pytest.mark.skipif(not BINARIES, reason="no PostgreSQL is installed below /usr/lib/postgresql")
def test_a_real_postgresql_validates_the_values(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", f"{BINARIES[-1].parent}:{os.environ['PATH']}")
    good = {"work_mem": "16MB", "my.text": "it's \\ so", "shared_preload_libraries": "$libdir/plpgsql"}
    assert problems(good, tmp_path) == {}
    wrong = {"TimeZone": "Europe/Nowhere", "wrk_mem": "1", "jit": "o", "work_mem": "1"}
    found = problems(good | wrong | {"session_preload_libraries": "plpgsql, none"}, tmp_path)
    assert set(found) == {*wrong, "session_preload_libraries"}
    assert found["session_preload_libraries"] == "the image has no library none"
    assert found["work_mem"].startswith("1 kB is outside the valid range")
    assert settings_parameters.contexts()["max_connections"] == "postmaster"
