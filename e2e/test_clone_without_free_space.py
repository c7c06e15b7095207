"""A standby without free space for a second copy of the data can still be cloned: it deletes the old data first."""

from collections.abc import Iterator

import pytest

from e2e.conftest import Recorded
from e2e.support.kubectl import Kubectl
from e2e.support.platform import PROMOTE, primary, psql
from e2e.support.small_volume import free_mb, small_volume
from e2e.support.waiting import eventually
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.chaos.targets.kind import KindTarget

pytestmark = [pytest.mark.full, pytest.mark.storage, pytest.mark.only_on("kind")]

FILLER = "CREATE TABLE filler AS SELECT n, repeat(md5(n::text), 8) AS t FROM generate_series(1, 1000000) n"
SIZE = "SELECT pg_database_size('todo') / 1048576"
CAUGHT_UP = """
SELECT count(*) FROM pg_stat_replication WHERE pg_wal_lsn_diff(pg_current_wal_lsn(), replay_lsn) < 1048576
"""
STREAMS = "SELECT count(*) FROM pg_stat_wal_receiver WHERE status = 'streaming'"
GIVEN_UP = "decision give up the old data"


@pytest.fixture
def size_mb(target: KindTarget, kubectl: Kubectl) -> Iterator[int]:
    """Grow the database beyond the free space that the test leaves, and yield its size in MB."""
    psql(kubectl, primary(target).name, FILLER, database="todo")
    # Otherwise autovacuum writes the whole table to the WAL again, which fills the small volume.
    psql(kubectl, primary(target).name, "VACUUM (FREEZE, ANALYZE) filler", database="todo")
    # Only one standby has acknowledged the table. The other must catch up too, or its WAL would not fit later.
    standbys = len(target.facts().members) - 1
    eventually(
        lambda: psql(kubectl, primary(target).name, CAUGHT_UP),
        lambda seen: seen == [str(standbys)],
        within=DEADLINES.healthy,
    )
    yield int(psql(kubectl, primary(target).name, SIZE)[0])
    psql(kubectl, primary(target).name, "DROP TABLE filler", database="todo")


def test_a_standby_is_cloned_in_place_of_its_old_data(
    target: KindTarget, kubectl: Kubectl, recorded: Recorded, size_mb: int
) -> None:
    old = primary(target)
    standby = next(instance for instance in target.facts().members if instance != old.name)
    with small_volume(target, kubectl, standby, spare_mb=150):
        assert free_mb(kubectl, standby) < size_mb
        with recorded("standbys-restarted") as live:
            # Trigger a clone by promoting the standby by hand. A standby that is promoted without an election gets
            # cloned again.
            kubectl("exec", standby, "--container=postgres", "--", *PROMOTE)
            eventually(
                lambda: kubectl("logs", standby, "--container=postgres"),
                lambda output: GIVEN_UP in output,
                within=DEADLINES.promoted,
            )
            eventually(
                lambda: psql(kubectl, standby, STREAMS), lambda seen: seen == ["1"], within=DEADLINES.healthy
            )
            live.wait_steady(DEADLINES.promoted)
            assert live.wait_healthy() == []
        assert primary(target) == old
