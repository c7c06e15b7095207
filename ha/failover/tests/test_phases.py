from __future__ import annotations

import logging

import pytest
from prometheus_client import generate_latest
from prometheus_client.parser import text_string_to_metric_families

from ha.failover.phases import Phases, durations
from ha.net.http import registry
from ha.node.api import families
from ha.postgres.monitoring.status import NodeStatus, Replica
from ha.quorum.record import GENESIS, Epoch


def test_each_phase_lasts_from_the_previous_recorded_one() -> None:
    stamps = {"noticed": 1.0, "stood": 1.5, "won": 2.0, "led": 4.0, "confirmed": 4.25}
    assert durations(stamps) == {"stood": 0.5, "won": 0.5, "led": 2.0, "confirmed": 0.25, "total": 3.25}


def test_a_failover_is_logged_once(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO)
    phases = Phases()
    for phase in ("noticed", "stood", "won", "promoted", "led"):
        phases.stamp(phase)
    phases.complete(Epoch(4))
    phases.complete(Epoch(4))
    assert [record.getMessage().split(":")[0] for record in caplog.records] == ["phases of 4, seconds"]
    assert (phases.epoch, set(phases.last)) == (4, {"stood", "won", "promoted", "led", "confirmed", "total"})


def test_dropped_timestamps_report_no_failover() -> None:
    phases = Phases()
    phases.notice()
    phases.forget()
    phases.complete(Epoch(4))
    assert phases.epoch is None
    with pytest.raises(KeyError):
        phases.stamp("wond")


def test_the_metrics_of_a_primary_after_a_failover() -> None:
    me = NodeStatus(
        "postgres-0",
        "primary",
        2,
        77,
        primary_in_epoch=Epoch(4),
        confirming=1,
        vote_record=GENESIS,
        replicas=(Replica("postgres-1", "streaming", "quorum", 9),),
    )
    text = generate_latest(registry(lambda: families(me, {"total": 1.5}, Epoch(4)))).decode()
    samples = [s for f in text_string_to_metric_families(text) for s in f.samples]
    found = {s.name.removeprefix("kube_flask_"): s.value for s in samples if not s.labels}
    assert (found["epoch"], found["timeline"], found["lsn_bytes"], found["confirming_standbys"]) == (
        4,
        2,
        77,
        1,
    )
    labelled = {tuple(s.labels.values()): s.value for s in samples if s.labels}
    assert (labelled["primary",], labelled["standby",], labelled["postgres-1",], labelled["total",]) == (
        1,
        0,
        9,
        1.5,
    )


def test_the_metrics_of_an_instance_without_a_vote_record() -> None:
    text = generate_latest(registry(lambda: families(NodeStatus("a", "starting"), {}, None))).decode()
    assert "kube_flask_open_holds -1.0" in text
    assert "failover" not in text
