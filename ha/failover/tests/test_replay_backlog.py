"""A real standby whose replay is behind votes, follows the next primary, and acknowledges its commits."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from unittest.mock import Mock

import pytest

from ha.base import timeouts
from ha.base.settings import Settings
from ha.postgres.monitoring.status import NodeStatus
from ha.postgres.replication import receivers
from ha.postgres.wal import replay_backlog
from ha.postgres.wal.replay_backlog import ReplayBacklog
from ha.postgres.wal.tests.test_wal_end import write
from ha.quorum.record import Epoch, Position
from ha.tests.local_cluster import Cluster, local_cluster
from ha.tests.waiting import until

TWO = Epoch(2)


@pytest.fixture
def cluster(
    settings: Settings, new_database: Callable[[Path], None], monkeypatch: pytest.MonkeyPatch
) -> Iterator[Cluster]:
    monkeypatch.setattr(replay_backlog, "LASTING_S", 0.0)
    monkeypatch.setattr(timeouts, "BACKLOG_S", 0.01)
    with local_cluster(settings, new_database, monkeypatch) as running:
        yield running


def test_a_standby_votes_with_its_flushed_position_and_follows_before_it_has_replayed(
    cluster: Cluster,
) -> None:
    cluster.pause_replay()
    cluster.write(cluster.old, sql="SELECT pg_switch_wal()")
    cluster.write(cluster.old, cluster.slow, cluster.new)
    cluster.instance.watcher.forget()
    # The primary still runs, so the agent has to terminate the walreceiver.
    vote = cluster.vote(TWO)
    assert not receivers()
    received = cluster.slow.lsn("pg_last_wal_receive_lsn")
    assert vote.position == Position(Epoch(0), received)
    assert cluster.slow.lsn("pg_last_wal_replay_lsn") < received

    cluster.write(cluster.old, cluster.new)
    cluster.old.crash()
    cluster.promote(cluster.new, TWO)
    commit(cluster)
    assert not receivers()

    cluster.slow.sql("SELECT pg_wal_replay_resume()")
    cluster.tick_until(lambda: cluster.control.status().streaming)
    assert not cluster.control.upstream.in_agent
    commit(cluster)
    until(lambda: cluster.slow.sql("SELECT count(*) = 4 FROM t"))


def commit(cluster: Cluster) -> None:
    """Commit a row on the new primary, whose only standby is the slow one."""
    pool = ThreadPoolExecutor(1)
    done = pool.submit(cluster.new.sql, "SET synchronous_commit = on; INSERT INTO t VALUES (1)")
    pool.shutdown(wait=False)
    cluster.tick_until(done.done)
    done.result()


@pytest.mark.full
def test_what_the_agent_has_acknowledged_counts_in_a_vote_and_survives_a_crash(cluster: Cluster) -> None:
    cluster.pause_replay()
    cluster.write(cluster.old, cluster.slow)
    cluster.instance.watcher.forget()
    cluster.vote(TWO)
    # The slow standby lacks the end of a segment of the old timeline, and the segment of the fork.
    cluster.write(cluster.old, sql="INSERT INTO t VALUES (1); SELECT pg_switch_wal()")
    cluster.write(cluster.old, cluster.new)
    cluster.old.crash()
    cluster.promote(cluster.new, TWO)
    commit(cluster)
    cluster.new.sql("SELECT pg_switch_wal()")
    commit(cluster)
    acknowledged = cluster.new.sql("SELECT flush_lsn - '0/0' FROM pg_stat_replication")

    assert cluster.vote(Epoch(15)).position >= Position(TWO, acknowledged)
    until(lambda: not cluster.new.sql("SELECT count(*) FROM pg_stat_replication"))
    cluster.new.crash()
    cluster.slow.crash()
    cluster.slow.start()
    until(lambda: cluster.slow.sql("SELECT count(*) = 5 FROM t"))


LSN = (48 << 20) + 4096
BEHIND = NodeStatus("postgres-1", "standby", lsn=LSN, received=LSN + 104)


@pytest.mark.parametrize(
    ("waited_s", "end", "replayed_after", "receiving", "flushed", "reads"),
    [
        pytest.param(1, LSN + 104, LSN, False, LSN + 104, 1, id="a lasting backlog"),
        pytest.param(0.1, LSN + 104, LSN, False, None, 0, id="an ordinary failover runs no pg_waldump"),
        pytest.param(1, LSN + 104, LSN, True, None, 0, id="more may arrive"),
        pytest.param(1, LSN, LSN, False, None, 1, id="less is readable than was received"),
        pytest.param(1, LSN + 104, LSN + 200, False, None, 1, id="the replay has passed that end"),
    ],
)
def test_the_end_of_a_backlog_is_reported_only_when_it_is_certain(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    waited_s: float,
    end: int,
    replayed_after: int,
    receiving: bool,
    flushed: int | None,
    reads: int,
) -> None:
    (tmp_path / "pg_wal").mkdir()
    write(tmp_path, LSN, 104, LSN + 104)
    end_of_wal, clock = Mock(return_value=(1, end)), Mock(monotonic=lambda: 0.0)
    monkeypatch.setattr(replay_backlog, "end_of_wal", end_of_wal)
    monkeypatch.setattr(replay_backlog, "time", clock)
    backlog = ReplayBacklog(tmp_path, lambda: NodeStatus("postgres-1", "standby", lsn=replayed_after))
    assert backlog.flushed(BEHIND, receiving=receiving) is None
    clock.monotonic = lambda: waited_s
    assert backlog.flushed(BEHIND, receiving=receiving) == flushed
    assert end_of_wal.call_count == reads
