import pytest

from kube_flask.chaos.experiment import ExperimentError
from kube_flask.chaos.pairs.plan import STANDBY_RESTART, SWITCHOVER, Round, draw


def pairs(seed: int, *wanted: str) -> list[str]:
    return [one.pair(event) for one in draw(seed, wanted) for event in one.events]


def test_a_seed_orders_all_40_pairs() -> None:
    assert len(set(pairs(1))) == len(pairs(1)) == 40
    assert pairs(1) == pairs(1) != pairs(2)


@pytest.mark.parametrize(
    ("wanted", "number"),
    [(["paused+reload"], 1), (["copy"], 5), (["switchover"], 8), (["copy", "backup", "copy+backup"], 12)],
)
def test_a_selection_keeps_its_order(wanted: list[str], number: int) -> None:
    selected = pairs(7, *wanted)
    assert len(selected) == number
    assert selected == [pair for pair in pairs(7) if pair in selected]


@pytest.mark.parametrize("name", ["", "pause", "reload+paused", "paused+", "paused+idle"])
def test_an_unknown_name_is_refused(name: str) -> None:
    with pytest.raises(ExperimentError, match="There is no pair"):
        draw(1, ["idle", name])


@pytest.mark.parametrize(
    ("condition", "seed", "hits_sick"),
    [
        ("paused", 1, False),
        ("paused", 2, True),
        ("slow", 1, True),
        ("full", 1, True),
        ("recloning", 1, True),
        ("lock", 1, False),
    ],
)
def test_a_restart_spares_the_standby_that_commits_need(condition: str, seed: int, hits_sick: bool) -> None:
    assert Round(condition, (), seed).restarts_sick_standby is hits_sick


@pytest.mark.parametrize("seed", range(5))
def test_the_events_that_cure_a_standby_come_last(seed: int) -> None:
    [slow], [recloning] = draw(seed, ["slow"]), draw(seed, ["recloning"])
    assert slow.events[-1] == STANDBY_RESTART
    assert set(recloning.events[-2:]) == {STANDBY_RESTART, SWITCHOVER}
