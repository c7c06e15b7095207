"""How the executor logs an action that keeps failing."""

from dataclasses import replace
from unittest.mock import Mock

import pytest

from ha.decider import executor as tested
from ha.decider.action import Refuse


@pytest.mark.parametrize(("gap_s", "level"), [(0, "ERROR"), (tested.LASTING_S + 1, "WARNING")])
def test_failures_become_an_error_only_without_a_gap_between_the_attempts(monkeypatch, caplog, gap_s, level):
    monkeypatch.setattr("ha.base.logs.LASTING_S", 0)
    monkeypatch.setattr(tested, "MajorUpgrade", Mock())
    executor = tested.Executor(Mock())
    monkeypatch.setattr(executor, "_run", Mock(side_effect=OSError("disk failed")))
    for _ in range(3):
        executor.execute(Refuse(""), None, None)
        executor.attempts = {kind: replace(one, at=one.at - gap_s) for kind, one in executor.attempts.items()}
    assert caplog.records[-1].levelname == level
