"""A rollout causes one switchover: the agents' real logic against a model of the StatefulSet controller."""

import time
from dataclasses import replace

import pytest

from ha.failover.switchover import candidates
from ha.net.kubernetes import ApiError
from ha.pods.absent_instances import absent_names
from ha.pods.rollout_order import LAST, Pod, Pods, RolloutOrder, Step, next_step
from ha.postgres.monitoring.status import NodeStatus, Replica
from ha.quorum.record import Epoch

START_S, MIN_READY_S = 8, 5
SILENT = -1
CLOSED = dict.fromkeys(("statefulsets", "pods", "status", "eviction"), SILENT)


class Cluster(Pods):
    """An API server and a controller that deletes the highest outdated pod, as up to Kubernetes 1.36."""

    def __init__(self, size, primary, monkeypatch, refusals=None):
        self.now, self.revision, self.refusals, self.broken = 100, "old", refusals or {}, ""
        monkeypatch.setattr(time, "monotonic", lambda: self.now)
        self.replicas, self.primary = size, f"postgres-{primary}"
        self.pods, self.agents, self.switchovers, self.replaced = {}, {}, [], []
        for ordinal in range(size):
            self._create(f"postgres-{ordinal}", ready_at=0)
        self.run(10)

    def _create(self, name, ready_at):
        ready_at = float("inf") if self.revision == self.broken else ready_at
        self.pods[name] = {"revision": self.revision, "ready_at": ready_at, "annotations": {}}
        self.agents[name] = RolloutOrder(name, self)

    def _is_ready(self, name, for_s=0):
        return self.pods[name]["ready_at"] + for_s <= self.now

    def _statuses(self, me):
        primary = NodeStatus(self.primary, "primary", primary_in_epoch=Epoch(1), confirming=1)
        standby = NodeStatus("", "standby", streaming=True, receiving_from=self.primary)
        return {
            name: None if not self._is_ready(name) else primary if name == self.primary else standby
            for name in self.pods
            if name != me
        }

    def _call(self, method, what, body=None, api="api"):
        kind, name, *more = what.split("/")
        if status := self.refusals.get(more[0] if more else kind):
            raise ApiError(f"{what}: refused", answered=status != SILENT, status=status)
        if kind == "statefulsets":
            spec = {"replicas": self.replicas, "updateStrategy": {"rollingUpdate": {"partition": 0}}}
            status = {"updateRevision": self.revision, "observedGeneration": 1}
            return {"metadata": {"generation": 1}, "spec": spec, "status": status}
        pod = self.pods[name]
        if more == ["status"]:
            pod["annotations"] |= body["metadata"]["annotations"]
        elif more == ["eviction"]:
            self._delete(name)
        return {
            "metadata": {"uid": name, "labels": {"controller-revision-hash": pod["revision"]}},
            "status": {"conditions": [{"type": "Ready", "status": str(self._is_ready(name))}]},
        }

    def _delete(self, name):
        assert all(self._is_ready(other) for other in self.pods if other != name), "two instances are down"
        if name == self.primary:
            replicas = [Replica(other, "streaming", "quorum", 0) for other in self.pods if other != name]
            self.primary = candidates(replicas, None, ordinal=int(name[-1]))[0]
            self.switchovers.append(self.pods[self.primary]["revision"])
        self.replaced.append(name)
        self._create(name, self.now + START_S)

    def _control(self):
        for name in sorted(self.pods, reverse=True):
            pod = self.pods[name]
            if pod["revision"] != self.revision:
                return (
                    None if any(pod["annotations"].values()) and self._is_ready(name) else self._delete(name)
                )
            if not self._is_ready(name, MIN_READY_S):
                break
        return None

    def run(self, seconds, revision=None):
        self.revision = revision or self.revision
        for _ in range(seconds):
            self.now += 1
            self._control()
            for name in list(self.agents):
                if self._is_ready(name):
                    answers = self._statuses(name)
                    self.agents[name].update(answers, all_in_service=not absent_names(answers))

    @property
    def revisions(self):
        return {pod["revision"] for pod in self.pods.values()}


@pytest.mark.parametrize(("size", "primary"), [(size, each) for size in (3, 5) for each in range(size)])
def test_each_rollout_switches_over_once_and_replaces_the_primary_last(size, primary, monkeypatch):
    cluster = Cluster(size, primary, monkeypatch)
    for revision in ("a", "b", "c"):
        old, cluster.switchovers, cluster.replaced = cluster.primary, [], []
        cluster.run(120, revision)
        assert (cluster.switchovers, cluster.revisions) == ([revision], {revision})
        assert (cluster.replaced[-1], len(cluster.replaced)) == (old, size)


@pytest.mark.parametrize("primary", range(3))
def test_nothing_is_evicted_without_a_rollout(primary, monkeypatch):
    cluster = Cluster(3, primary, monkeypatch)
    cluster.run(120)
    assert cluster.replaced == []


@pytest.mark.parametrize(
    "refusal", [{"eviction": 403}, {"eviction": 429}, {"statefulsets": 403}, {"status": 403}]
)
@pytest.mark.parametrize(("primary", "switchovers"), [(1, ["new"]), (2, ["old", "new"])])
def test_a_refused_step_leaves_the_rollout_to_the_controller(refusal, primary, switchovers, monkeypatch):
    cluster = Cluster(3, primary, monkeypatch, refusal)
    cluster.run(240, "new")
    assert (cluster.switchovers, cluster.revisions) == (switchovers, {"new"})


@pytest.mark.parametrize("refusals", [CLOSED, dict.fromkeys(CLOSED, 403)], ids=["closed", "no rights"])
def test_a_hold_that_the_primary_cannot_clear_is_known_and_ends_with_the_annotation(refusals, monkeypatch):
    cluster = Cluster(3, 2, monkeypatch)
    cluster.refusals = refusals
    cluster.run(240, "new")
    assert cluster.replaced == []
    assert [agent.may_hold for agent in cluster.agents.values()] == [False, False, True]
    assert cluster.agents["postgres-2"].is_stuck == (refusals is not CLOSED)
    del cluster.pods["postgres-2"]["annotations"][LAST]
    cluster.run(120)
    assert cluster.revisions == {"new"}


def test_an_annotation_that_was_removed_while_the_api_server_was_closed_is_written_again(monkeypatch):
    cluster = Cluster(3, 2, monkeypatch)
    cluster.refusals = CLOSED
    cluster.run(30)
    del cluster.pods["postgres-2"]["annotations"][LAST]
    cluster.refusals = {}
    cluster.run(10)
    cluster.run(120, "new")
    assert cluster.switchovers == ["new"]


def test_a_broken_template_stops_at_one_standby_and_its_correction_goes_on(monkeypatch):
    cluster = Cluster(3, 2, monkeypatch)
    cluster.broken = "typo"
    cluster.run(240, "typo")
    assert (cluster.replaced, cluster.switchovers) == (["postgres-1"], [])
    cluster.run(120, "new")
    assert (cluster.switchovers, cluster.revisions) == (["new"], {"new"})


@pytest.mark.parametrize("change", [{"replicas": 3}, {"primary": "postgres-0"}])
def test_a_scale_down_or_a_switchover_clears_the_annotation(change, monkeypatch):
    cluster = Cluster(5, 4, monkeypatch)
    assert cluster.pods["postgres-4"]["annotations"][LAST] == "true"
    vars(cluster).update(change)
    cluster.run(5)
    assert cluster.pods["postgres-4"]["annotations"][LAST] == ""


OLD, NEW = Pod("postgres-0", "old", is_ready=True), Pod("postgres-2", "new", is_ready=True)


@pytest.mark.parametrize(
    ("others", "is_steady", "expected"),
    [
        pytest.param([OLD, replace(NEW, revision="old")], True, Step.HOLD, id="the controller's turn"),
        pytest.param([OLD, Pod("postgres-2")], False, Step.HOLD, id="a pod is being replaced"),
        pytest.param([OLD, NEW], False, Step.HOLD, id="the new pod has only just joined"),
        pytest.param([OLD, NEW], True, OLD, id="the primary's turn"),
        pytest.param([replace(OLD, is_ready=False), Pod("postgres-2")], False, Step.HOLD, id="two are down"),
        pytest.param([replace(OLD, revision="new"), NEW], True, Step.RELEASE, id="all are updated"),
    ],
)
def test_the_primarys_next_step(others, is_steady, expected):
    assert next_step("postgres-1", "new", others, is_steady=is_steady) == expected
