"""A scenario without a script: during some procedure, any step fails, any request arrives and any volumes are lost.

It expects nothing but the ledger's safety checks and the property of `Schedule.heal`.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from functools import partial
from random import Random
from typing import TYPE_CHECKING

from ha.decider.state import State
from ha.tests.simulation import faults
from ha.tests.simulation.cluster import Node
from ha.tests.simulation.commands import REQUESTS
from ha.tests.simulation.steps import STEPS_OF

if TYPE_CHECKING:
    from ha.tests.simulation.scenarios import Schedule

PROCEDURES = {
    "failover": ((State.CANDIDATE, State.PROMOTING), ("election", "promotion", "start")),
    "partition": ((State.RESYNCING,), ("resync", "election", "promotion")),
    "clone": ((State.RESYNCING,), ("resync", "start")),
    "switchover": ((State.SWITCHING_OVER, State.CANDIDATE), ("switchover", "election", "promotion", "start")),
    "upgrade": (
        (State.UPGRADING, State.UPGRADING, State.RESYNCING),
        ("upgrade", "upgrade", "promotion", "start"),
    ),
    "restore": ((State.INITIALIZING, State.RESYNCING), ("restore", "restore", "resync", "start")),
}
"""For each way to begin: the states in which the next events arrive, and the procedures whose steps fail."""


def anything(schedule: Schedule) -> None:
    """Begin a procedure, and disturb it in one to four ways."""
    cluster, random = schedule.cluster, schedule.random
    name = random.choice(list(PROCEDURES))
    states, procedures = PROCEDURES[name]
    if random.random() < 0.2:
        for node in random.choice((cluster.nodes, [cluster.primary], cluster.standbys)):
            schedule.inject(faults.busy_cpu, lambda node=node: node, schedule.for_s(30))
    if random.random() < 0.6:
        step, times = random.choice(STEPS_OF[random.choice(procedures)]), random.choice((1, math.inf))
        for node in random.choice(([cluster.primary], [schedule.standby()()], cluster.nodes, cluster.nodes)):
            node.failing[step] = times
    _begin(schedule, name)
    for _ in range(random.randint(0, 3)):
        event = random.choices((_request, _outage, _losses), (5, 3, 1))[0]
        run = partial(_during, schedule, random.choice(states), event, Random(random.random()))
        schedule.start("event", run)


def _begin(schedule: Schedule, name: str) -> None:
    if name == "failover":
        schedule.inject(schedule.random.choice(faults.OUTAGES[:3]), schedule.primary, schedule.for_s(3, 15))
    elif name == "partition":
        schedule.inject(faults.isolate, schedule.primary, lambda: schedule.scheduler.block(10.0))
    elif name == "clone":
        schedule.inject(faults.lose_volume, schedule.standby(), schedule.for_s(0))
    else:
        schedule.start(name, partial(REQUESTS[name], schedule.primary(), Random(schedule.random.random())))


def _during(
    schedule: Schedule, state: State, event: Callable[[Schedule, Node, Random], None], random: Random
) -> None:
    """Wait until some instance is in that state, and mostly aim the event at that one."""
    cluster, scheduler = schedule.cluster, schedule.scheduler

    def find() -> Node | None:
        return next((node for node in cluster.nodes if node.state is state), None)

    scheduler.poll(find, 20.0, 0.02)
    node = random.choice((find(), find(), None)) or random.choice(cluster.nodes)
    is_brief = state in (State.CANDIDATE, State.PROMOTING)
    scheduler.block(random.uniform(0, 0.1 if is_brief else 3 + cluster.copy_s))
    event(schedule, node, random)


def _request(schedule: Schedule, node: Node, random: Random) -> None:
    REQUESTS[random.choice(list(REQUESTS))](node, random)


def _outage(schedule: Schedule, node: Node, random: Random) -> None:
    schedule.inject(random.choice(faults.OUTAGES), lambda: node, schedule.for_s(1, 4, 10))


def _losses(schedule: Schedule, _: Node, random: Random) -> None:
    nodes = schedule.cluster.nodes
    for node in random.sample(nodes, random.randint(1, len(nodes))):
        schedule.inject(
            faults.lose_volume, lambda node=node: node, schedule.for_s(0, 8), random.uniform(0, 2)
        )
