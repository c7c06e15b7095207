"""A restore is checked against the writes before and after the call that set its target."""

from __future__ import annotations

import pytest

from kube_flask.chaos.checkers.restored import Call, restored
from kube_flask.chaos.events import Operation, Outcome

CALL = Call(begun=10.0, returned=10.5)


def op(value: str, sent: float, completed: float, outcome: Outcome = "ok") -> Operation:
    return Operation("pgpool", value, sent, sent, completed, outcome)


BEFORE, ACROSS, WITHIN, AFTER = (
    op("before", 9.0, 9.9),
    op("across", 9.9, 10.2),
    op("within", 10.1, 10.4),
    op("after", 10.6, 10.7),
)
ALL = (BEFORE, ACROSS, WITHIN, AFTER, op("unknown", 9.0, 9.5, "unknown"), op("failed", 9.0, 9.5, "fail"))


@pytest.mark.parametrize(
    "values",
    [{"before"}, {"before", "across"}, {"before", "across", "within"}, {"before", "unknown", "within"}],
)
def test_writes_during_the_call_may_be_restored_or_not(values: set[str]) -> None:
    assert restored(ALL, CALL, values) == []


def test_writes_acknowledged_before_the_target_must_be_restored() -> None:
    [found] = restored(ALL, CALL, {"across"})
    assert found.examples == ("before, acknowledged 0.100 s before",)
    assert found.what == "the restored cluster lacks acknowledged writes"


@pytest.mark.parametrize("outcome", ["ok", "unknown"])
def test_writes_begun_after_the_target_must_not_be_restored(outcome: Outcome) -> None:
    [found] = restored([BEFORE, op("after", 10.6, 10.7, outcome)], CALL, {"before", "after"})
    assert found.examples == ("after, begun 0.100 s after",)


def test_a_cluster_with_later_writes_fails() -> None:
    assert len(restored(ALL, CALL, {one.value for one in ALL})) == 1
    assert len(restored(ALL, CALL, set())) == 1


def test_a_later_retry_may_have_found_a_row_from_before_the_target() -> None:
    retry = Operation("pgpool@retry", "unknown", 11.0, 11.0, 11.1, "ok")
    assert restored([*ALL, retry], CALL, {"before", "unknown"}) == []
