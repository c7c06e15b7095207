"""The decider asks for a verification, reclones a standby, and gives up on a disk that keeps failing."""

from dataclasses import replace

from ha.base.timeouts import RECLONE_SETTLE_S
from ha.corruption.repair_decision import MAX_ATTEMPTS, SUSPENDED
from ha.corruption.tests.test_repair_decision import BAD, EPOCH, P1, cluster
from ha.quorum.record import Record


def test_a_standby_is_recloned_after_a_verification_and_only_a_few_times(world, monkeypatch):
    instance, asked = world.instance, []
    world.others.say = cluster({}, BAD, {})
    me = replace(world.others.say.pop(P1), vote_record=Record(EPOCH, EPOCH))
    world.observe(me)
    world.control.admission.publish(EPOCH, is_open=True)
    world.others.reply = lambda name, body: asked.append(name)
    monkeypatch.setattr(instance, "status", lambda: me)
    monkeypatch.setattr(instance, "checksum_scan", me)
    world.remember(Record(EPOCH, EPOCH))

    def run(seconds):
        world.finish_clone(EPOCH)
        for _ in range(int(seconds)):
            if world.postgres.up:
                world.tick()
            world.sleep(1)

    run(8)
    assert (asked, world.control.done) == (["postgres-0", "postgres-2"], [])
    world.others.say["postgres-2"] = replace(world.others.say["postgres-2"], verified_ago_s=1.0)
    run(RECLONE_SETTLE_S)
    assert world.control.done == []
    for _ in range(MAX_ATTEMPTS + 1):
        run(RECLONE_SETTLE_S + 2)
    assert world.control.done == ["stop: clone from postgres-0"] * MAX_ATTEMPTS
    assert SUSPENDED in world.control.status().note
