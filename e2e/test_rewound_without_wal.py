"""The old primary rejoins automatically even if the new primary has removed the WAL that it needs after pg_rewind."""

import pytest

from e2e.conftest import Recorded
from e2e.support.kubectl import Kubectl
from e2e.support.platform import primary, psql, wait_new_primary
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.chaos.targets.kind import KindTarget

LOCAL_COMMIT = ("SET synchronous_commit = local", "CREATE TABLE only_here AS SELECT 1 AS n", "CHECKPOINT")
# Writes more than wal_keep_size plus max_wal_size, so that the last checkpoint before the divergence is removed.
WRITE_MUCH_WAL = (
    "CREATE TABLE much AS SELECT repeat(md5(n::text), 30) AS text FROM generate_series(1, 1000000) AS n"
)
OLDEST = "SELECT min(substr(name, 9)) FROM pg_ls_waldir() WHERE length(name) = 24"

pytestmark = [pytest.mark.full, pytest.mark.failover, pytest.mark.only_on("kind")]


def test_an_old_primary_needs_wal_that_the_new_one_has_removed(
    target: KindTarget, kubectl: Kubectl, recorded: Recorded
) -> None:
    old = primary(target)
    with recorded("primary-cut-from-standbys") as live:
        cut = live.inject("members-cut", "primary<>standbys")
        psql(kubectl, old.name, *LOCAL_COMMIT)
        [diverged] = psql(kubectl, old.name, "SELECT substr(pg_walfile_name(pg_current_wal_lsn()), 9)")
        new = wait_new_primary(target, old)
        psql(
            kubectl,
            new.name,
            WRITE_MUCH_WAL,
            "DROP TABLE much",
            "CHECKPOINT",
            "SELECT pg_switch_wal()",
            "CHECKPOINT",
        )
        [oldest] = psql(kubectl, new.name, OLDEST)
        assert oldest > diverged
        live.heal(cut)
        live.wait_steady(DEADLINES.served)
        assert live.wait_healthy() == []
