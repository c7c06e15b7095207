"""The old primary returns with diverged WAL. Its unreplicated writes are discarded, and it follows the new primary."""

import pytest

from e2e.conftest import Recorded
from e2e.support.kubectl import Kubectl
from e2e.support.platform import primary, psql, wait_new_primary
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.chaos.targets.kind import KindTarget

# Commits without waiting for a standby, so that the table exists only on the old primary, like an unacknowledged write.
LOCAL_COMMIT = ("SET synchronous_commit = local", "CREATE TABLE only_here AS SELECT 1 AS n")
FOUND = "SELECT to_regclass('only_here') IS NOT NULL"

pytestmark = [pytest.mark.full, pytest.mark.failover, pytest.mark.only_on("kind")]


def test_a_diverged_old_primary_discards_its_unreplicated_writes(
    target: KindTarget, kubectl: Kubectl, recorded: Recorded
) -> None:
    old = primary(target)
    with recorded("primary-cut-from-standbys") as live:
        cut = live.inject("members-cut", "primary<>standbys")
        assert psql(kubectl, old.name, *LOCAL_COMMIT, FOUND) == ["t"]
        new = wait_new_primary(target, old)
        live.wait_steady(DEADLINES.promoted)
        live.heal(cut)
        live.wait_steady(DEADLINES.served)
        assert live.wait_healthy() == []

    assert (primary(target).name, primary(target).timeline) == (new.name, old.timeline + 1)
    assert [psql(kubectl, instance, FOUND) for instance in target.facts().members] == [["f"]] * 3
