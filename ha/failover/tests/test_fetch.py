"""A real standby copies the WAL that it lacks from another one, which cannot become primary."""

from dataclasses import replace

import pytest

from ha.decider import conditions
from ha.postgres.monitoring.status import Gone, NodeStatus
from ha.postgres.replication import receivers
from ha.quorum.record import GENESIS, NEVER, Epoch, Position, Term
from ha.quorum.timeline import continues
from ha.tests.local_cluster import local_cluster
from ha.tests.waiting import until

FIRST, SECOND = Term(Epoch(0), 0, 1), Term(Epoch(2), 100, 2)


@pytest.mark.parametrize(
    ("mine", "theirs", "their_lsn", "expected"),
    [
        pytest.param([FIRST], [FIRST], 90, True, id="further in the same term"),
        pytest.param([FIRST], [FIRST], 50, False, id="not further"),
        pytest.param([FIRST], [FIRST, SECOND], 100, True, id="its failed promotion wrote nothing"),
        pytest.param([FIRST], [FIRST, SECOND], 101, False, id="a term that is not recorded here"),
        pytest.param([FIRST, SECOND], [FIRST, SECOND], 101, True, id="a term that is not reached here"),
        pytest.param([FIRST, SECOND], [FIRST], 90, False, id="its timeline may go on beyond the fork"),
    ],
)
def test_whose_wal_may_be_fetched(mine, theirs, their_lsn, expected):
    assert continues(mine, 50, theirs, their_lsn) is expected


def test_a_standby_fetches_only_from_an_unfit_one_and_then_votes_with_that_wal(
    settings, new_database, monkeypatch
):
    monkeypatch.setattr(conditions, "candidacy_in_s", lambda *_, **__: 60.0)
    with local_cluster(settings, new_database, monkeypatch) as cluster:
        until(lambda: cluster.control.detach() or not receivers())
        cluster.write(cluster.old, sql="SELECT pg_switch_wal()")
        cluster.write(cluster.old, cluster.new, sql="INSERT INTO t SELECT generate_series(1, 1000)")
        cluster.old.crash()
        end = cluster.new.lsn("pg_last_wal_receive_lsn")
        until(lambda: cluster.new.lsn("pg_last_wal_replay_lsn") == end)
        cluster.instance.watcher.observe(settings.member("postgres-0"), Gone(), 0)
        record = replace(GENESIS, leading=NEVER)
        cluster.leader = NodeStatus(
            "postgres-2", "standby", lsn=end, has_replayed_all_wal=True, vote_record=record
        )
        cluster.tick_until(lambda: cluster.control.status().has_replayed_all_wal)
        assert not cluster.control.upstream.in_agent
        cluster.control.admission.publish(GENESIS.leading, is_open=True)

        cluster.leader = replace(cluster.leader, damage="a directory is missing")
        cluster.tick_until(lambda: cluster.slow.sql("SELECT count(*) = 1000 FROM t"))
        assert not cluster.control.admission.is_open
        cluster.tick_until(lambda: not cluster.control.upstream.in_agent)
        assert cluster.vote(Epoch(2)).position == Position(Epoch(0), end)
