"""Scenarios in which a cluster could get stuck for good.

In each, the cluster must heal, or the status must name a command that works. operator.py then runs that command.
"""

from __future__ import annotations

import math
from dataclasses import replace
from typing import TYPE_CHECKING

from ha.base.settings import Settings
from ha.decider.state import State
from ha.tests.simulation import commands, faults
from ha.tests.simulation.cluster import GRACE_S, Node
from ha.tests.simulation.operator import await_writes
from ha.tests.simulation.postgres import Disk
from ha.tests.simulation.scheduler import Violation

if TYPE_CHECKING:
    from ha.tests.simulation.scenarios import Schedule

PROMOTION_STEPS = ("slots", "promote", "epoch row")
OTHER_STEPS = ("thread", "start", "checkpoint", "rewind", "clone")


def with_backups(settings: Settings) -> Settings:
    """Return settings with which the agents accept `ha restore`."""
    return replace(settings, backup=replace(settings.backup, kind="volume"))


def _hold_down(node: Node) -> None:
    node.holds += 1
    node.kill("SIGKILL")


def _wipe(node: Node) -> None:
    _hold_down(node)
    node.disk, node.postgres = Disk(), None
    node.cluster.losses += 1


def step_fails(schedule: Schedule) -> None:
    """A step of a procedure fails on one instance, once or until writes resume, while the primary is replaced."""
    cluster, random, old = schedule.cluster, schedule.random, schedule.cluster.primary
    step, times = (
        random.choice((*PROMOTION_STEPS * 2, *OTHER_STEPS, "vote record")),
        random.choice((1, math.inf)),
    )
    # An instance that can never record a vote counts as down.
    times = 1 if step == "vote record" else times
    node = old if step in OTHER_STEPS else random.choice(cluster.standbys[:2])
    node.failing[step] = times
    if step == "thread":
        schedule.inject(faults.request_switchover, schedule.primary, schedule.for_s(0))
        schedule.scheduler.block(10.0)

    def until_replaced() -> None:
        await_writes(cluster, may_unlock=False, within_s=90.0)

    schedule.inject(faults.isolate if node is old else faults.kill_pod, lambda: old, until_replaced)
    schedule.await_faults()
    schedule.scheduler.block(random.uniform(0, 15))
    node.failing.clear()


def volumes_lost(schedule: Schedule) -> None:
    """Any number of volumes are lost at once. Only the loss of more than k may need an operator."""
    cluster, random = schedule.cluster, schedule.random
    count = random.choice((*range(2, cluster.members),) * 4 + (cluster.members,))
    among = random.choice((cluster.nodes, cluster.standbys))
    lost = random.sample(among, min(count, len(among)))
    # The others may be down too, and come back last.
    others = [node for node in cluster.nodes if node not in lost] if random.random() < 0.4 else []
    for node in lost:
        _wipe(node)
    for node in others:
        _hold_down(node)
    for nodes in (lost, others):
        schedule.scheduler.block(random.choice((0.0, 8.0)))
        for node in nodes:
            node.holds -= 1


def unlock_beside_elections(schedule: Schedule) -> None:
    """`ha unlock` runs on busy nodes. With five instances, a second standby has its volume, and clones take long."""
    cluster, random = schedule.cluster, schedule.random
    cluster.copy_s = 25.0
    for node in (cluster.primary, *random.sample(cluster.standbys, cluster.members // 2)):
        _wipe(node)
        node.holds -= 1
    for node in cluster.nodes:
        node.agent.lag_s = faults.BUSY_LAG_S
    await_writes(cluster, may_unlock=True, within_s=random.uniform(8, 20))
    cluster.losses = 0
    for node in cluster.nodes:
        node.agent.lag_s = 0.0


def first_volume_lost_in_growth(schedule: Schedule) -> None:
    """A single instance loses its volume when a standby has cloned it, but does not vote yet."""
    cluster, scheduler = schedule.cluster, schedule.scheduler
    first, second, third = cluster.all_nodes[:3]
    third.holds, cluster.members = 1, 3
    scheduler.poll(lambda: second.phase == "standby" and second.postgres.has_walreceiver, 60)
    _wipe(first)
    first.holds = third.holds = 0
    await_writes(cluster, may_unlock=True, within_s=20.0)


def most_wal_on_unfit_standby(schedule: Schedule) -> None:
    """The primary fails, and its last writes are only on standbys that are full or damaged."""
    cluster, random, scheduler = schedule.cluster, schedule.random, schedule.scheduler
    old, unfit = cluster.primary, random.sample(cluster.standbys, cluster.members // 2)
    behind, is_full = [node for node in cluster.standbys if node not in unfit], random.random() < 0.5
    can_fetch = random.random() < 0.7
    for node in unfit:
        node.disk.free_bytes, node.disk.is_damaged = (0, False) if is_full else (Disk.free_bytes, True)
    # The agents notice within ten seconds. A damaged standby would be cloned three seconds later.
    scheduler.poll(
        lambda: any(node.request("GET /readyz").status != 200 for node in unfit), 2 if is_full else 11
    )
    for node in behind:
        node.failing["fetch"] = 0 if can_fetch else math.inf
        cluster.network.cuts.append((old.ordinal, node.ordinal))
    scheduler.block(0.3)
    _hold_down(old)
    cluster.network.cuts.clear()
    await_writes(cluster, may_unlock=not can_fetch)
    old.holds -= 1
    for node in unfit:
        node.disk.free_bytes = Disk.free_bytes


def primary_loses_database(schedule: Schedule) -> None:
    """The directory of a database disappears on the primary, which causes one quick switchover."""
    schedule.cluster.primary.disk.is_damaged = True
    schedule.await_new_primary(30.0)
    schedule.expect_promotions(1, "not one switchover")
    schedule.expect_downtime(3.0)


def primary_resumes_during_election(schedule: Schedule) -> None:
    """A standby and the primary crash. The primary's crash recovery outlasts the election of its successor."""
    cluster, scheduler, old = schedule.cluster, schedule.scheduler, schedule.cluster.primary
    for node in schedule.random.sample(cluster.standbys, cluster.members // 2):
        node.recovery_s = 1.5
        node.postgres.exit("SIGKILL")
    scheduler.block(schedule.random.uniform(0.3, 1.0))
    old.recovery_s = 20.0
    old.postgres.exit("SIGKILL")
    # A vote would stop it too, so the requests get lost.
    scheduler.poll(lambda: old.phase == "starting", 6.0, 0.02)
    schedule.inject(faults.isolate, lambda: old, lambda: schedule.await_new_primary(30.0))
    schedule.await_faults()
    old.recovery_s = 0.0
    if scheduler.poll(lambda: old.phase == "primary", 20.0, 0.02):
        raise Violation("not fenced", f"the deposed {old.name} has started as primary")


def pod_deleted_during_rewind(schedule: Schedule) -> None:
    """A pod is deleted during a rewind that outlasts the grace period. The agent must exit by itself."""
    cluster, scheduler, old = schedule.cluster, schedule.scheduler, schedule.cluster.primary
    usual_s, cluster.copy_s, uid = cluster.copy_s, 2 * GRACE_S, old.uid
    schedule.inject(faults.isolate, lambda: old, lambda: schedule.await_new_primary(30.0))
    scheduler.poll(lambda: old.disk.is_rewinding, 60, 0.25)
    old.terminate()
    scheduler.block(1.0)
    cluster.copy_s = usual_s
    scheduler.poll(lambda: old.uid != uid, GRACE_S + 1, 0.25)


def restore_in_place(schedule: Schedule) -> None:
    """`ha restore` arrives during a clone or a switchover."""
    cluster, random, scheduler = schedule.cluster, schedule.random, schedule.scheduler
    if random.random() < 0.7:
        cluster.verify_s, node = 120.0, schedule.standby()()
        _wipe(node)
        node.holds -= 1
        scheduler.poll(lambda: node.disk.vote, 30)
        scheduler.block(random.uniform(0, 3 * cluster.copy_s))
    else:
        schedule.inject(faults.request_switchover, schedule.primary, schedule.for_s(0))
        scheduler.block(random.uniform(0, 3))
    schedule.start("verify", lambda: setattr(cluster, "verify_s", 0.5), 1.0)
    if why := commands.restore(cluster):
        raise Violation("restore refused", why)
    await_writes(cluster, may_unlock=False)


def restore_is_cancelled(schedule: Schedule) -> None:
    """A restore that would outlast the grace period ends for a second `ha restore`, or for SIGTERM."""
    cluster, scheduler, first = schedule.cluster, schedule.scheduler, schedule.cluster.nodes[0]
    usual_s, cluster.copy_s, uid = cluster.copy_s, 2 * GRACE_S, first.uid
    commands.restore(cluster)
    scheduler.poll(lambda: first.state is State.INITIALIZING, 30, 0.25)
    scheduler.block(2.0)
    cluster.copy_s = usual_s
    if schedule.random.random() < 0.5:
        first.terminate()
        scheduler.poll(lambda: first.uid != uid, GRACE_S + 1, 0.25)
    elif why := commands.restore(cluster):
        raise Violation("restore refused", why)


def major_upgrade(schedule: Schedule) -> None:
    """`ha upgrade` succeeds with one promotion and without a clone."""
    cluster = schedule.cluster
    if why := commands.upgrade(cluster.primary):
        raise Violation("upgrade refused", why)
    schedule.expect_promotions(1, "not one switchover")
    if cluster.counts["clones"] or any(node.disk.version.major != 18 for node in cluster.nodes):
        raise Violation("not linked", "an instance was cloned, or has the old version")
