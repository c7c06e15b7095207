"""The election rules of a major upgrade: who waits, who may resume as primary, and who is linked or cloned."""

from dataclasses import replace

import pytest

from ha.base.settings import Member
from ha.decider.tests.test_standby import ALONE, LEADER
from ha.failover.non_voting import lineage_when_following, why_foreign
from ha.failover.rejoin import choose_rejoin_method
from ha.failover.start_decision import Resume, StartStandby, decide_start
from ha.postgres.cloning.clone import Abandoned
from ha.postgres.data_directory import LocalData
from ha.quorum.record import Epoch, Record, Term
from ha.quorum.timeline import RejoinMethod
from ha.quorum.vote import Facts
from ha.tests.stand_ins import BOUND, FIVE, HISTORY
from ha.upgrade.major_upgrade import REINDEX_WAIT_S, MajorUpgrade

NEW = Epoch(32)
UPGRADED = replace(
    LEADER,
    vote_record=Record(NEW, NEW, leading=NEW, history=(*HISTORY, Term(NEW, 9000, 2))),
    primary_in_epoch=NEW,
    major=18,
    system_id="180",
    started_with=3,
)
OTHER_BRANCH = replace(BOUND, promise=Epoch(6), history=(*HISTORY, Term(Epoch(6), 101, 3)))


def test_a_primary_stops_reporting_its_upgrade_at_the_time_limit(world):
    world.instance.upgrading_until = world.now + 300
    assert world.instance.status().upgrading
    world.sleep(301)
    assert not world.instance.status().upgrading


def test_a_primary_without_upgraded_standbys_stops_at_the_time_limit(world):
    world.control.run_as_primary()
    world.control.confirmed.standbys = 0
    upgrade = MajorUpgrade(world.instance)
    upgrade.progress, upgrade._deadline = {"steps": []}, world.now + 1
    with pytest.raises(Abandoned, match="time limit"):
        upgrade._await_acknowledgement()
    assert world.control.done == ["stop at once: no standby was upgraded in time"]


def test_a_primary_keeps_running_if_its_upgrade_is_cancelled_before_the_shutdown(world):
    world.control.run_as_primary()
    upgrade = MajorUpgrade(world.instance)
    upgrade.progress, upgrade._deadline = {"steps": []}, world.now + 60
    upgrade._epoch = world.instance.voter.primary_in_epoch = FIVE
    world.instance.cancelled = "the pod is terminating"
    with pytest.raises(Abandoned, match="terminating"):
        upgrade._replace_data(None, world.now + 300)
    assert (world.control.done, upgrade.holds_data, world.instance.is_upgrading) == ([], False, False)


def test_upgraded_data_does_not_resume_the_old_epoch_after_a_crash(world):
    epoch, voter = Epoch(16), world.instance.voter
    world.remember(Record(epoch, epoch, leading=epoch, history=(*HISTORY, Term(epoch, 100, 3))))
    peers = dict.fromkeys(("postgres-0", "postgres-2"), replace(ALONE, vote_record=BOUND))

    def start():
        return decide_start(voter.quorum, voter.load(empty=False), LocalData(present=True), peers, 60)

    assert isinstance(start(), Resume)
    MajorUpgrade(world.instance)._give_up_epoch()
    assert isinstance(start(), StartStandby)


@pytest.mark.parametrize(
    ("memory", "facts", "major", "primary", "way"),
    [
        pytest.param(BOUND, Facts(lsn=101), 17, UPGRADED, RejoinMethod.LINK, id="older"),
        pytest.param(BOUND, Facts(replayed=False), 17, UPGRADED, None, id="still replaying"),
        pytest.param(OTHER_BRANCH, Facts(lsn=102), 17, UPGRADED, RejoinMethod.CLONE, id="older and diverged"),
        pytest.param(BOUND, Facts(lsn=9000), 18, replace(LEADER, major=17), RejoinMethod.CLONE, id="newer"),
        pytest.param(BOUND, Facts(lsn=9000), 18, UPGRADED, RejoinMethod.STREAM, id="linked before a crash"),
        pytest.param(BOUND, Facts(lsn=101), 17, LEADER, RejoinMethod.STREAM, id="an older agent"),
    ],
)
def test_data_of_another_major_version_never_streams(memory, facts, major, primary, way):
    assert choose_rejoin_method(memory, facts, primary, major=major) is way


def test_a_read_replica_keeps_its_data_through_an_upgrade(settings):
    reader = settings.member_at(5)
    before = replace(ALONE, vote_record=BOUND, following=FIVE, major=17, system_id="170")
    assert why_foreign(reader, before, UPGRADED) is None
    assert (
        why_foreign(reader, replace(before, major=18), UPGRADED) == "its data has another system identifier"
    )
    record = replace(UPGRADED.vote_record, leading=Epoch(-1), lineage="old")
    linked = replace(before, vote_record=record, major=18, system_id="180", following=NEW, streaming=True)
    primary = replace(UPGRADED, vote_record=replace(UPGRADED.vote_record, lineage="new"))
    assert why_foreign(reader, linked, primary) is None
    assert (
        why_foreign(reader, replace(linked, streaming=False), primary) == "its data is from another lineage"
    )


def test_a_read_replica_that_links_more_slowly_than_the_new_lineage_begins_keeps_its_data(settings):
    reader, record = (
        Member("postgres-reader-0"),
        replace(UPGRADED.vote_record, leading=Epoch(-1), lineage="old"),
    )
    primary = replace(UPGRADED, vote_record=replace(UPGRADED.vote_record, lineage="new"))
    replica = replace(ALONE, vote_record=replace(BOUND, lineage="old"), major=17, system_id="170")
    assert why_foreign(reader, replica, primary) is None
    mine = record
    for way in RejoinMethod.LINK, RejoinMethod.STREAM:
        mine = replace(mine, lineage=lineage_when_following(reader, mine, record, way))
        assert (
            why_foreign(reader, replace(replica, vote_record=mine, major=18, system_id="180"), primary)
            is None
        )
        assert lineage_when_following(settings.member_at(1), mine, record, way) == "old"
    assert lineage_when_following(reader, mine, record, RejoinMethod.CLONE) == "old"


@pytest.mark.parametrize(("rebuild_s", "waited_s", "notes"), [(5, 5, 0), (900, REINDEX_WAIT_S, 1)])
def test_clients_wait_for_the_indexes_but_not_for_long(world, rebuild_s, waited_s, notes):
    began, held = world.now, []

    class Rebuild:
        problems = ("the database shop is closed",)
        is_finished = property(lambda _: world.now >= began + rebuild_s)

        def start(self):
            held.append(upgrade.holds_clients)

    world.control.run_as_primary()
    world.instance.index_rebuild = Rebuild()
    upgrade = MajorUpgrade(world.instance)
    upgrade.progress, upgrade._deadline, upgrade.holds_clients = {"steps": []}, world.now + 300, True
    assert len(upgrade._await_indexes()) == notes
    assert world.now - began == pytest.approx(waited_s, abs=1)
    assert (set(held), upgrade.holds_clients) == ({True}, False)
