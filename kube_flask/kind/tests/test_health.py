import json
from collections.abc import Mapping

import pytest

from kube_flask.kind.health import Facts, Verdict, judge, parse_ready

NODES = ("a", "b")
ADDRESSES = {"a": "10.0.0.1", "b": "10.0.0.2"}
YES = dict.fromkeys(NODES, True)


def facts(
    running: Mapping[str, bool] = YES,
    addresses: Mapping[str, str] = ADDRESSES,
    known: Mapping[str, str] = ADDRESSES,
    ready: Mapping[str, bool] | None = YES,
    reachable: Mapping[str, bool] = YES,
) -> Facts:
    return Facts(running, addresses, known, ready, reachable)


@pytest.mark.parametrize(
    ("seen", "verdict", "reason"),
    [
        (facts(), Verdict.HEALTHY, "every node is Ready"),
        (facts(running={}), Verdict.ABSENT, "no cluster exists"),
        (facts(running={"a": True}), Verdict.BROKEN, "1 nodes, not 2"),
        (facts(known={}), Verdict.BROKEN, "interrupted"),
        (facts(running={"a": True, "b": False}), Verdict.BROKEN, "b is not running"),
        (facts(addresses={"a": "10.0.0.2", "b": "10.0.0.1"}), Verdict.BROKEN, "different addresses"),
        (facts(ready=None), Verdict.WAIT, "API"),
        (facts(ready={"a": True, "b": False}), Verdict.WAIT, "b is not Ready"),
        (facts(ready={"a": True}), Verdict.WAIT, "b is not Ready"),
        (facts(reachable={"a": True, "b": False}), Verdict.WAIT, "unreachable from b"),
    ],
)
def test_verdict(seen: Facts, verdict: Verdict, reason: str) -> None:
    got, why = judge(frozenset(NODES), seen)
    assert got is verdict
    assert reason in why


def test_a_node_is_ready_only_if_its_ready_condition_is_true() -> None:
    def node(name: str, *conditions: tuple[str, str]) -> object:
        listed = [{"type": t, "status": s} for t, s in conditions]
        return {"metadata": {"name": name}, "status": {"conditions": listed} if listed else {}}

    items = [
        node("a", ("MemoryPressure", "False"), ("Ready", "True")),
        node("b", ("Ready", "Unknown")),
        node("c"),
    ]
    assert parse_ready(json.dumps({"items": items})) == {"a": True, "b": False, "c": False}
