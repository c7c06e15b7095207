"""The clients of a healthy primary do not wait when an ordinary event meets a harmless condition."""

import pytest

from e2e.conftest import BUILD, MULTI_NODE, Measured
from kube_flask.chaos.pairs.plan import CONDITIONS, draw
from kube_flask.chaos.pairs.run import run_pairs
from kube_flask.chaos.progress import PASSED
from kube_flask.chaos.targets.kind import KindTarget

pytestmark = [pytest.mark.full, pytest.mark.chaos, MULTI_NODE]

CASES = [*((condition, 1) for condition in CONDITIONS), ("paused", 2)]
"""An odd seed pauses only the postmaster, and an even one all processes."""


@pytest.mark.parametrize(("condition", "seed"), CASES)
def test_every_event_passes(target: KindTarget, measured: Measured, condition: str, seed: int) -> None:
    results = list(run_pairs(target, draw(seed, [condition]), BUILD / "e2e" / "pairs"))
    rows = [row for played in results for row in played.rows()]
    for row in rows:
        measured(row.pair, round(max(seconds or 0.0 for seconds in row.lost_s), 2))
    details = [(played.path, played.verdict.findings) for played in results]
    assert [(row.pair, row.verdict) for row in rows if row.code != PASSED] == [], details
    assert len(rows) == 5
