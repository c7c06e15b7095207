"""The primary's pod is killed: no acknowledged write is lost, no HTTP request fails, and the instance rejoins."""

import re
from functools import partial

import pytest

from e2e.conftest import Measured, Recorded
from e2e.support.http_writers import assert_all_served, with_http_writers
from e2e.support.kubectl import Kubectl
from e2e.support.platform import primary, psql, wait_new_primary
from e2e.support.waiting import eventually
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.chaos.events import Decision
from kube_flask.chaos.history import stream
from kube_flask.chaos.targets.kind import KindTarget

pytestmark = pytest.mark.failover

NODES = "SELECT node_name, type, active FROM repmgr.nodes ORDER BY node_name"
PROMOTED = "SELECT DISTINCT event, successful FROM repmgr.events WHERE node_id = {} AND event LIKE '%promote'"

STREAMS = "SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming' AND application_name = '{}'"


def repmgr(kubectl: Kubectl, pod: str, statement: str) -> list[str]:
    return psql(kubectl, pod, statement, database="repmgr")


def test_the_primary_pod_is_lost(
    target: KindTarget, kubectl: Kubectl, recorded: Recorded, measured: Measured
) -> None:
    members, old = target.facts().members, primary(target)
    since = repmgr(kubectl, old.name, "SELECT extract(epoch FROM now())")[0]
    with recorded(with_http_writers("pod-lost")) as live:
        live.inject("pod-lost", old.name)
        new = wait_new_primary(target, old)
        live.wait_steady(DEADLINES.promoted)
        assert live.wait_healthy() == []

    assert_all_served(live, measured)
    decisions = [
        event.text for event in stream(live.path) if isinstance(event, Decision) and event.source == new.name
    ]
    assert any(
        re.fullmatch(rf"ha\.actions: decision lead \d+ on timeline {new.timeline}", text)
        for text in decisions
    )
    # Check the primary again: the first query may have run before both standbys had reconnected.
    assert (primary(target).name, primary(target).timeline) == (new.name, new.timeline)
    assert [server.timeline for server in target.access.monitor.servers()] == [old.timeline + 1] * len(
        members
    )
    roles = {instance: "primary" if instance == new.name else "standby" for instance in members}
    assert repmgr(kubectl, new.name, NODES) == [f"{instance}|{role}|t" for instance, role in roles.items()]
    node_id = 1000 + int(new.name.rsplit("-", 1)[1])
    events = repmgr(
        kubectl, new.name, f"{PROMOTED.format(node_id)} AND event_timestamp > to_timestamp({since})"
    )
    assert "standby_promote|t" in events


@pytest.mark.full
@pytest.mark.only_on("kind")
def test_failover_during_an_import_in_which_a_standby_restarted(
    target: KindTarget, kubectl: Kubectl, recorded: Recorded
) -> None:
    old = primary(target)
    standby = next(instance for instance in target.facts().members if instance != old.name)
    with recorded("pod-lost") as live, target.under_load("savepoints", live.run, live.history):
        live.inject("pod-lost", standby)
        # Query the primary, because the restarted standby accepts no logins until the `savepoints` load has ended.
        probe = partial(psql, kubectl, old.name, STREAMS.format(standby))
        eventually(probe, lambda seen: seen == ["0"], within=DEADLINES.promoted)
        eventually(probe, lambda seen: seen == ["1"], within=DEADLINES.healthy)
        live.inject("pod-lost", old.name)
        wait_new_primary(target, old)
        live.wait_steady(DEADLINES.promoted)
        assert live.wait_healthy() == []
