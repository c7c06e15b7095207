from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

import pytest

from ha.base.failpoints import Failpoints
from ha.base.settings import Settings
from ha.quorum.record import Epoch, Lost, Record, Term
from ha.quorum.timeline import position
from ha.quorum.vote_record import Busy, Voter

PROMISE = Record(promise=Epoch(7), sizes=((3, Epoch(7)),))


def test_a_promise_outlives_the_process(settings: Settings) -> None:
    Voter(settings).persist(PROMISE)
    assert Voter(settings).load(empty=False) == PROMISE


def mutant(settings: Settings, name: str) -> Voter:
    return Voter(replace(settings, failpoints=Failpoints({name: True})))


def test_the_failpoint_promise_volatile_loses_only_the_promise_at_a_restart(settings: Settings) -> None:
    voter, record = mutant(settings, "promise-volatile"), replace(PROMISE, floor=Epoch(3))
    voter.persist(replace(record, holds=frozenset({Epoch(7)})))
    assert voter.record == replace(record, holds=frozenset({Epoch(7)}))
    assert Voter(settings).load(empty=False) == replace(record, promise=Epoch(3))


def test_the_failpoint_lineage_off_reports_the_lsn_without_its_epoch(settings: Settings) -> None:
    behind, ahead = (
        Record(history=(Term(Epoch(0), 0),)),
        Record(history=(Term(Epoch(0), 0), Term(Epoch(4), 8))),
    )
    for name, expected in (("gate-open", True), ("lineage-off", False)):
        voter, told = mutant(settings, name), []
        for voter.record, lsn in ((ahead, 9), (behind, 10)):
            assert isinstance(voter.voting_record, Record)
            told.append(position(voter.voting_record, lsn))
        assert (told[0] > told[1]) is expected


def test_a_missing_record_beside_data_counts_as_lost_not_blank(settings: Settings) -> None:
    for empty in (True, False):
        memory = Voter(settings).load(empty=empty)
        assert isinstance(memory, Lost)
        assert memory.blank is empty


def lock_in_two_threads(voter: Voter) -> None:
    def second() -> None:
        with voter.locked(0.01):
            pass

    with voter.locked(), ThreadPoolExecutor(1) as other:
        other.submit(second).result()


def test_the_lock_serialises_decisions(settings: Settings) -> None:
    with pytest.raises(Busy):
        lock_in_two_threads(Voter(settings))


def test_the_failpoint_lock_off_disables_the_lock(settings: Settings) -> None:
    lock_in_two_threads(mutant(settings, "lock-off"))


def test_stopping_postgresql_clears_the_role(settings: Settings) -> None:
    voter = Voter(settings)
    voter.primary_in_epoch = voter.following = Epoch(3)
    voter.stopped()
    assert {voter.primary_in_epoch, voter.following} == {None}


def test_a_primary_keeps_its_own_cluster_size_after_voting_for_another(settings: Settings) -> None:
    voter = Voter(settings)
    voter.persist(Record(Epoch(18), Epoch(4), sizes=((3, Epoch(4)), (5, Epoch(18)))))
    assert voter.quorum.sync_standbys == 2
    assert [voter.owner(Epoch(epoch)).ordinal for epoch in (4, 18)] == [1, 3], "4 is an older agent's"
    voter.primary_in_epoch = Epoch(4)
    assert voter.quorum.sync_standbys == 1
