from dataclasses import replace

import pytest

from cluster.sites.decisions import loss, problems_of, why_not_switch, why_not_take_over
from cluster.sites.site import State

ACTIVE = State("active", kind="active", lineage="L", writes="L", primary="postgres-0", lsn=5 << 20)
STANDBY = State("standby", lineage="L", copies=["L"], last_commit="noon", archived_lsn=2 << 20)
DOWN = ["instance postgres-1 is unreachable: connection refused"]


@pytest.mark.parametrize(
    ("source", "target", "why"),
    [
        (ACTIVE, STANDBY, None),
        (ACTIVE, State(), "the standby site is not healthy: unreachable"),
        (ACTIVE, replace(STANDBY, problems=DOWN), "the standby site is not healthy: instance postgres-1"),
        (replace(ACTIVE, problems=DOWN), STANDBY, "the active site is not healthy"),
        (replace(ACTIVE, writes="M"), STANDBY, "the active site has not begun"),
        (replace(ACTIVE, kind="takeover"), STANDBY, "the active site has not begun"),
        (ACTIVE, replace(STANDBY, copies=["K", "L"]), "the standby site has no copy of L"),
        (ACTIVE, replace(STANDBY, lag_s=9), "the standby site is 9 s behind"),
    ],
)
def test_a_switch_is_checked_first(source, target, why):
    found = why_not_switch(source, target)
    assert found.startswith(why) if why else found is None


@pytest.mark.parametrize(
    ("state", "why"),
    [
        (STANDBY, None),
        (replace(STANDBY, phase="activating"), None),
        (replace(STANDBY, problems=["instance postgres-1 has been behind the archive for 400 s"]), None),
        (replace(STANDBY, problems=DOWN), "a takeover needs all voting instances"),
        (replace(STANDBY, last_commit="", archive_error="403"), "the archive cannot be read: 403"),
        (replace(STANDBY, phase="retiring"), "the site is retiring"),
    ],
)
def test_a_takeover_is_checked_first(state, why):
    found = why_not_take_over(state)
    assert found.startswith(why) if why else found is None


def test_a_lineage_with_a_backup_must_be_the_one_that_the_standby_follows():
    assert problems_of(replace(ACTIVE, has_backup=True)) == problems_of(replace(ACTIVE, writes="M")) == []
    assert problems_of(replace(ACTIVE, writes="M", has_backup=True)) == [
        "it writes the lineage M, but the standby site follows L"
    ]


def test_the_loss_names_the_time_and_what_else_is_known():
    assert loss(STANDBY, None) == "what was committed after noon"
    assert loss(STANDBY, ACTIVE) == "what was committed after noon, which is 3.0 MB of WAL"
    assert "the lineage M has no complete backup" in loss(STANDBY, replace(ACTIVE, writes="M"))
    assert loss(State(archive_error="403"), ACTIVE) == "an unknown amount: 403"
