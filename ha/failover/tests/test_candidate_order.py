"""Exactly one standby ranks itself first."""

from dataclasses import replace

import pytest

from ha.failover.candidate_order import rank
from ha.postgres.limits.disk_space import MB
from ha.postgres.monitoring.status import NodeStatus
from ha.quorum.record import Quorum
from ha.tests.stand_ins import BOUND

END = 9 * MB
STANDBY = NodeStatus("", "standby", lsn=END, received=END, has_replayed_all_wal=True, vote_record=BOUND)
AHEAD = {"lsn": END + 8, "received": END + 8}
LAGGING = {"lsn": MB, "has_replayed_all_wal": False}
SHORT = {"free_bytes": 400 * MB, "size_bytes": 10240 * MB}
CASES = {
    "the lower ordinal": (0, {}, {}),
    "more WAL": (1, {}, AHEAD),
    "more WAL that is not replayed yet": (1, {}, {"received": END + 8, "has_replayed_all_wal": False}),
    "a moment's replay is no lag": (0, {"lsn": END - 8, "has_replayed_all_wal": False}, {}),
    "quick logins": (1, {"login_s": 2.0}, {}),
    "quick logins, despite replay lag and little space": (1, {"login_s": 30.0}, LAGGING | SHORT),
    "slow logins are better than hanging ones": (1, {"login_s": 30.0}, {"login_s": 2.5}),
    "a busy moment is no slow login": (0, {"login_s": 1.9}, {}),
    "slow logins, but the other one cannot win": (0, AHEAD | {"login_s": 30.0}, {}),
    "no replay lag": (1, LAGGING, {}),
    "no paused replay": (1, {"has_replayed_all_wal": False, "paused": True}, {}),
    "no corrupt pages": (1, {"corrupt": ("t",)}, {}),
    "enough space": (1, SHORT, {}),
    "the only one that can win": (1, {}, AHEAD | SHORT | {"corrupt": ("t",)}),
    "of five instances, the second can win too": (1, AHEAD | LAGGING, {}, {}, {}),
}


@pytest.mark.parametrize("case", CASES)
def test_all_standbys_agree_on_the_order(case):
    first, *changes = CASES[case]
    standbys = [replace(STANDBY, name=f"postgres-{n}", **change) for n, change in enumerate(changes)]
    ranks = [
        rank(Quorum(n, len(changes) + 1, len(changes) // 2), me, [one for one in standbys if one is not me])
        for n, me in enumerate(standbys)
    ]
    assert (ranks[first], sorted(ranks)) == (0, list(range(len(standbys))))


@pytest.mark.parametrize(
    ("change", "expected"),
    [
        ({"lsn": MB, "received": MB, "streaming": True}, 1),
        ({"has_complete_data": False}, 0),
        ({"damage": "no files"}, 0),
        ({"role": "starting"}, 0),
    ],
)
def test_a_streaming_standby_may_have_caught_up_and_an_unfit_one_is_not_awaited(change, expected):
    me, other = replace(STANDBY, name="postgres-1"), replace(STANDBY, name="postgres-0", **change)
    assert rank(Quorum(1, 3, 1), me, [other]) == expected
