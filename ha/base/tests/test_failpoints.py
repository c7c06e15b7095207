"""Failpoints are off unless ha.json names and enables them, and each disables only its own safeguard."""

from __future__ import annotations

import logging
import time
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from ha.base.failpoints import FAILPOINTS, OFF, Failpoints
from ha.base.settings import Secrets, Settings, SettingsError
from ha.base.tests.test_settings import RAW
from ha.pgpool.reconcile import History, remember
from ha.pgpool.reconcile import decide as reconcile
from ha.pgpool.status import PoolFacts
from ha.pgpool.tests.test_reconcile import nodes, view
from ha.postgres.config.files import render_config


def parse(failpoints: Any, enabled: Any = True) -> Settings:
    raw = {**RAW, "failpoints": failpoints, "failpoints_enabled": enabled}
    return Settings.parse(raw, Secrets(), me="postgres-1")


def test_nothing_is_active_unless_asked_for() -> None:
    assert Settings.parse(RAW, Secrets(), me="postgres-1").failpoints == OFF
    assert parse({}, enabled=False).failpoints == OFF
    assert not any(OFF.on(name) for name in FAILPOINTS)


@pytest.mark.parametrize(
    ("failpoints", "enabled", "says"),
    [
        ({"gate-open": True}, False, "failpoints_enabled is not true; leave failpoints out"),
        ({"gate-open": True}, "yes", "failpoints_enabled must be true or false, not 'yes'"),
        ({"gate": True}, True, "failpoints.gate is not a failpoint; there are gate-open, "),
        ({"gate-open": False}, True, "failpoints.gate-open must be true, not False"),
        ({"gate-open": 1}, True, "failpoints.gate-open must be true, not 1"),
        ({"hold-before-promote": True}, True, "must be more than 0 and at most 15 seconds, not True"),
        ({"hold-before-promote": 16}, True, "must be more than 0 and at most 15 seconds, not 16"),
        ({"hold-before-promote": 0}, True, "must be more than 0"),
        (["gate-open"], True, "failpoints must be an object"),
    ],
)
def test_an_invalid_failpoint_is_refused_with_a_message(failpoints: Any, enabled: Any, says: str) -> None:
    with pytest.raises(SettingsError, match=rf"ha\.json: .*{says}"):
        parse(failpoints, enabled)


def test_an_unknown_name_raises() -> None:
    with pytest.raises(KeyError):
        OFF.on("gate-opn")


def test_without_synchronous_replication_only_that_setting_changes(tmp_path: Path) -> None:
    texts = []
    for failpoints in ({}, {"sync-off": True}):
        render_config(replace(parse(failpoints), run=tmp_path))
        texts.append((tmp_path / "kube-flask.conf").read_text().splitlines())
    (changed,) = set(texts[1]) - set(texts[0])
    assert changed == "synchronous_standby_names = ''"


def test_reconciler_off_suppresses_pgpool_corrections() -> None:
    facts = PoolFacts(view("p s s"), nodes("S2 P2 S2"))
    since = remember({}, facts, 0)
    assert reconcile(facts, since, History(), 9).do == "detach"
    assert reconcile(facts, since, History(), 9, Failpoints({"reconciler-off": True})).do == "nothing"


def test_reconciler_late_delays_pgpool_corrections() -> None:
    facts = PoolFacts(view("p s s"), nodes("S2 P2 S2"))
    since, late = remember({}, facts, 0), Failpoints({"reconciler-late": 20})
    assert [reconcile(facts, since, History(), at, late).do for at in (19.9, 20)] == ["nothing", "detach"]


def test_a_delay_keeps_the_heartbeat_going() -> None:
    beats: list[float] = []
    began = time.monotonic()
    Failpoints({"hold-before-promote": 0.15}).hold(
        "hold-before-promote", lambda: beats.append(time.monotonic())
    )
    assert time.monotonic() - began >= 0.15
    assert beats


def test_there_is_no_delay_by_default() -> None:
    beats: list[float] = []
    OFF.hold("hold-before-promote", lambda: beats.append(time.monotonic()))
    assert not beats


def test_active_failpoints_are_logged(caplog: pytest.LogCaptureFixture) -> None:
    OFF.announce()
    assert not caplog.records
    parse({"gate-open": True}).failpoints.announce()
    (record,) = caplog.records
    assert record.levelno == logging.WARNING
    assert "gate-open = True is ACTIVE: instance: every promotion is allowed" in record.getMessage()
