from __future__ import annotations

import threading
from dataclasses import replace

from ha.base.failpoints import Failpoints
from ha.base.settings import Settings
from ha.quorum.record import Epoch, Lost, Record, Term
from ha.quorum.timeline import position
from ha.quorum.vote_record import Busy, Voter

PROMISE = Record(promise=Epoch(7), sizes=((3, Epoch(7)),))


def test_a_promise_outlives_the_process(settings: Settings) -> None:
    Voter(settings).keep(PROMISE)
    assert Voter(settings).recall(empty=False) == PROMISE


def mutant(settings: Settings, name: str) -> Voter:
    return Voter(replace(settings, failpoints=Failpoints({name: True})))


def test_a_mutant_forgets_its_promise_with_its_process_and_nothing_else(settings: Settings) -> None:
    voter, record = mutant(settings, "promise-volatile"), replace(PROMISE, floor=Epoch(3))
    voter.keep(replace(record, holds=frozenset({Epoch(7)})))
    assert voter.memory == replace(record, holds=frozenset({Epoch(7)}))
    assert Voter(settings).recall(empty=False) == replace(record, promise=Epoch(3))


def test_a_mutant_tells_how_much_it_holds_and_not_whose_it_is(settings: Settings) -> None:
    behind, ahead = (
        Record(history=(Term(Epoch(0), 0),)),
        Record(history=(Term(Epoch(0), 0), Term(Epoch(4), 8))),
    )
    for name, expected in (("gate-open", True), ("lineage-off", False)):
        voter, told = mutant(settings, name), []
        for voter.memory, lsn in ((ahead, 9), (behind, 10)):
            assert isinstance(voter.told, Record)
            told.append(position(voter.told, lsn))
        assert (told[0] > told[1]) is expected


def test_a_missing_record_beside_data_was_there_once(settings: Settings) -> None:
    for empty in (True, False):
        memory = Voter(settings).recall(empty=empty)
        assert isinstance(memory, Lost)
        assert memory.blank is empty


def test_two_decisions_about_one_node_wait_for_each_other(settings: Settings) -> None:
    voter, refused = Voter(settings), threading.Event()

    def second() -> None:
        try:
            with voter.alone(0.01):
                pass
        except Busy:
            refused.set()

    with voter.alone():
        other = threading.Thread(target=second)
        other.start()
        other.join()
    assert refused.is_set()


def test_two_decisions_of_a_mutant_do_not(settings: Settings) -> None:
    voter, entered = mutant(settings, "lock-off"), threading.Event()

    def second() -> None:
        with voter.alone(0.01):
            entered.set()

    with voter.alone():
        other = threading.Thread(target=second)
        other.start()
        other.join()
    assert entered.is_set()


def test_what_dies_with_postgresql(settings: Settings) -> None:
    voter = Voter(settings)
    voter.leads = voter.following = Epoch(3)
    voter.stopped()
    assert {voter.leads, voter.following} == {None}


def test_a_primary_goes_by_its_list_also_when_it_has_voted_for_another_number(settings: Settings) -> None:
    voter = Voter(settings)
    voter.keep(Record(Epoch(18), Epoch(4), sizes=((3, Epoch(4)), (5, Epoch(18)))))
    assert voter.quorum.sync_standbys == 2
    assert [voter.owner(Epoch(epoch)).ordinal for epoch in (4, 18)] == [1, 3], "4 is an older agent's"
    voter.leads = Epoch(4)
    assert voter.quorum.sync_standbys == 1
