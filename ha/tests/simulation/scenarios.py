"""The scenarios, and what must hold in each. In all of them the ledger checks safety, and the cluster must heal."""

from __future__ import annotations

import logging
from collections import Counter
from collections.abc import Callable
from contextlib import contextmanager
from dataclasses import dataclass
from random import Random

from ha.failover.unlock import decide_unlock
from ha.postgres.monitoring.status import NodeStatus
from ha.quorum.vote_record import quorum_of
from ha.tests.simulation import anything, dead_ends, faults, operator
from ha.tests.simulation.cluster import FAST, SETTINGS, Cluster, Node
from ha.tests.simulation.faults import LOSSES, OUTAGES, PLANNED, SLOWNESS, Fault
from ha.tests.simulation.patches import replaced
from ha.tests.simulation.rollout import is_ready, roll_out
from ha.tests.simulation.scheduler import START, Scheduler, Violation

HEALS_S = 120.0
FAILOVER_S = 30.0
"""The longest write downtime after one fault. The slowest to detect, a stalled disk, needs about 16 s."""
SWITCHOVER_S = 3.0
"""The longest write downtime of a switchover in a healthy cluster."""
STEADY_S = 2.0
COUNTED = {
    "decision stand with": "elections",
    "decision hand over %s to": "switchovers",
    "decision step down": "step-downs",
    "will retry": "failed ticks",
}
"""The agent's log lines that are counted, by their beginning."""


class Schedule:
    """One cluster and its faults. `random` serves only the scenario, so that other code gets the same faults."""

    def __init__(self, seed: int) -> None:
        self.scheduler, self.random = Scheduler(seed), Random(f"scenario {seed}")
        random = self.random
        self.scenario = random.choices(list(SCENARIOS), list(SCENARIOS.values()))[0]
        if seed % DEAD_END_EVERY == DEAD_END_EVERY - 1:
            self.scenario = random.choices(list(DEAD_ENDS), list(DEAD_ENDS.values()))[0]
        elif seed % DEAD_END_EVERY == 1:
            self.scenario = anything.anything
        settings = random.choice((SETTINGS, SETTINGS, FAST))
        self.cluster = Cluster(
            dead_ends.with_backups(settings) if self.scenario in WITH_BACKUPS else settings,
            1
            if self.scenario in (growth, dead_ends.first_volume_lost_in_growth)
            else random.choice((3, 3, 3, 5)),
            has_repmgrd=random.random() < 0.7,
            copy_s=random.choice((1.0, 2.0, 12.0)),
        )
        self._running = self._promotions = 0
        self._first = None

    def run(self) -> None:
        """Start the cluster, run the scenario, and wait until the cluster has healed."""
        cluster, random = self.cluster, self.random
        profile = cluster.settings.timing.profile
        self.scheduler.note(
            "scenario", f"{self.scenario.__name__}, {cluster.members} instances, timing {profile}"
        )
        if random.random() < 0.9:
            cluster.fill_volumes(random.choice(cluster.nodes))
        self.heal(steady_s=random.choice((0.5, 0.5, 7.0)))
        self._promotions, self._first = len(cluster.ledger.promotions), cluster.primary.postgres
        cluster.counts.subtract(
            {name: cluster.counts[name] for name in (*COUNTED.values(), "clones", "rewinds")}
        )
        cluster.ledger.gaps.clear()
        self.scenario(self)
        self.heal()
        cluster.counts["promotions"] = len(cluster.ledger.promotions) - self._promotions
        for node in cluster.nodes:
            if not is_ready(node):
                raise Violation("not ready", f"{node.name} works, but fails its readiness probe")
        if cluster.unknown_transitions:
            raise Violation("transition not in TRANSITIONS", cluster.unknown_transitions[0])

    def start(self, name: str, run: Callable[[], None], delay_s: float = 0.0) -> None:
        """Run something beside the scenario. The cluster must heal only after it has returned."""

        def counted() -> None:
            run()
            self._running -= 1

        self._running += 1
        self.scheduler.spawn(self.scheduler.outside, name, counted, delay_s)

    def inject(
        self, fault: Fault, target: Callable[[], Node], lasts: Callable[[], object], at_s: float = 0
    ) -> None:
        """Begin a fault after `at_s` seconds, and end it when `lasts` returns."""
        random = Random(self.random.random())

        def run() -> None:
            node = target()
            self.scheduler.note("fault", f"{fault.__name__} on {node.name}")
            with contextmanager(fault)(node, random):
                lasts()
            self.scheduler.note("fault", f"end of {fault.__name__} on {node.name}")

        self.start(fault.__name__, run, at_s)

    def for_s(self, *choices: float) -> Callable[[], None]:
        """Return a duration for `inject`: a random part of one of these times."""
        seconds = self.random.choice(choices) * self.random.uniform(0.3, 1.0)
        return lambda: self.scheduler.block(seconds)

    def primary(self) -> Node:
        """Return the primary, as a target for `inject`."""
        return self.cluster.primary

    def standby(self) -> Callable[[], Node]:
        """Return a target for `inject`: some standby."""
        index = self.random.randrange(4)
        return lambda: self.cluster.standbys[index % len(self.cluster.standbys)]

    def anyone(self) -> Callable[[], Node]:
        """Return a target for `inject`: the primary, a standby, or a candidate."""
        standby = self.standby()
        return self.random.choice(
            (self.primary, self.primary, standby, lambda: self.candidate() or standby())
        )

    def candidate(self) -> Node | None:
        """Return an instance whose election is open."""
        return next(
            (one for one in self.cluster.nodes if one.disk.vote and one.disk.vote.asking is not None), None
        )

    def await_new_primary(self, within_s: float) -> None:
        """Wait until another PostgreSQL than the first one acknowledges writes."""
        cluster, began = self.cluster, self.scheduler.now

        def has_new_primary() -> bool:
            is_new = cluster.primary.postgres is not self._first and cluster.primary.phase == "primary"
            return is_new and cluster.ledger.last_at > max(began, cluster.primary.postgres.ready_at)

        if not self.scheduler.poll(has_new_primary, within_s, 0.25):
            raise Violation("no new primary", f"after {within_s:.0f} s")

    def await_faults(self) -> None:
        """Wait until all that `start` and `inject` have begun has ended."""
        if not self.scheduler.poll(lambda: not self._running, 600, 0.25):
            raise Violation("wait without an end", f"the rollout is stuck: {self.cluster.why_unhealthy()}")

    def heal(self, steady_s: float = STEADY_S) -> None:
        """Check the one property: once faults stop, the cluster heals, or the status names the cause and a remedy."""
        scheduler, cluster = self.scheduler, self.cluster
        self.await_faults()
        operator.follow_status(cluster)
        deadline = scheduler.now + HEALS_S
        while why := cluster.why_unhealthy() or scheduler.poll(cluster.why_unhealthy, steady_s, 0.25):
            if scheduler.now > deadline:
                raise Violation("does not heal", f"{HEALS_S:.0f} s after the last fault, {why}")
            scheduler.block(0.25)
        cluster.ledger.require_in(cluster.primary.disk.wal, cluster.primary.name)

    def expect_promotions(self, expected: int, check: str) -> None:
        """Heal, and check the number of promotions. If none is expected, the primary must not have restarted either."""
        self.heal()
        promoted = [branch.owner for branch in self.cluster.ledger.promotions[self._promotions :]]
        if len(promoted) != expected or (not expected and self.cluster.primary.postgres is not self._first):
            raise Violation(
                check, f"expected {expected} promotions; saw {promoted or 'a restart of the primary'}"
            )

    def expect_downtime(self, limit_s: float) -> None:
        """Check the longest write downtime."""
        if (longest := max(self.cluster.ledger.gaps, default=0.0)) > limit_s:
            raise Violation("long downtime", f"{longest:.1f} s, of at most {limit_s:.0f} s")


def primary_fails(schedule: Schedule) -> None:
    """One fault on the primary lasts until it is replaced, which takes one promotion."""
    fault = schedule.random.choice((*OUTAGES, *LOSSES))
    schedule.inject(fault, schedule.primary, lambda: schedule.await_new_primary(FAILOVER_S))
    schedule.expect_promotions(1, "needless failover")


def busy_failover(schedule: Schedule) -> None:
    """PostgreSQL is killed on the primary while every thread waits for a CPU, 300 ms on average."""
    for node in schedule.cluster.nodes:
        node.agent.lag_s = faults.BUSY_LAG_S
    schedule.scheduler.block(4.0)
    schedule.cluster.primary.postgres.exit("SIGKILL")
    schedule.await_new_primary(2 * FAILOVER_S)
    for node in schedule.cluster.nodes:
        node.agent.lag_s = 0.0


def successor_fails(schedule: Schedule) -> None:
    """The first candidate fails during its election or promotion, and stays down until another instance is primary."""
    cluster, scheduler, random = schedule.cluster, schedule.scheduler, schedule.random
    first, second = (
        random.choice((faults.kill_postgres, faults.request_switchover)),
        random.choice(OUTAGES[1:-1]),
    )
    delay_s = random.uniform(0, 0.25)
    schedule.inject(first, schedule.primary, schedule.for_s(0))
    if not scheduler.poll(schedule.candidate, FAILOVER_S, 0.004):
        raise Violation("no new primary", "no election has begun")
    candidate = schedule.candidate()

    def until_replaced() -> None:
        # A paused postmaster is killed. Its instance may then resume with a new one.
        began, failed = scheduler.now, candidate.postgres
        if not scheduler.poll(
            lambda: cluster.ledger.last_at > began and cluster.primary.postgres is not failed, 2 * FAILOVER_S
        ):
            raise Violation("wait without an end", f"no instance has replaced {candidate.name}")

    schedule.inject(second, lambda: candidate, until_replaced, delay_s)


def standby_fails(schedule: Schedule) -> None:
    """One fault on a standby, or on one link, neither replaces the primary nor stops writes."""
    fault = schedule.random.choice((*OUTAGES, *LOSSES, *PLANNED, faults.cut_link))
    schedule.inject(
        faults.isolate if fault is faults.split else fault, schedule.standby(), schedule.for_s(3, 10, 25)
    )
    schedule.expect_promotions(0, "needless failover")
    schedule.expect_downtime(1.0)


def slow_but_healthy(schedule: Schedule) -> None:
    """Some or all instances are slow, and the primary stays."""
    random, cluster, lasts = schedule.random, schedule.cluster, schedule.for_s(60)
    for fault in random.sample(SLOWNESS, random.randint(1, 3)):
        for node in random.choice(([cluster.primary], [cluster.primary], cluster.standbys, cluster.nodes)):
            schedule.inject(fault, lambda node=node: node, lasts, random.uniform(0, 2))
    schedule.expect_promotions(0, "slow taken for dead")


def planned_switchover(schedule: Schedule) -> None:
    """A drain, a command, a full volume or corrupt pages cause one quick switchover."""
    fault = schedule.random.choice(PLANNED)
    schedule.inject(fault, schedule.primary, lambda: schedule.await_new_primary(FAILOVER_S))
    schedule.expect_promotions(1, "not one switchover")
    schedule.expect_downtime(SWITCHOVER_S)


def rollout(schedule: Schedule) -> None:
    """A rollout replaces every pod with one quick switchover."""
    # A new primary protects its pod only once its standbys are in service.
    schedule.start("controller", lambda: roll_out(schedule.cluster), 3.0)
    schedule.expect_promotions(1, "not one switchover")
    schedule.expect_downtime(SWITCHOVER_S)


def scaling(schedule: Schedule) -> None:
    """Scaling from three to five voting instances, or back, takes one promotion."""
    _scale(schedule.cluster)
    schedule.expect_promotions(1, "not one switchover")


def growth(schedule: Schedule) -> None:
    """A single instance grows to three, with one quick restart unless some instance fails meanwhile."""
    cluster, random = schedule.cluster, schedule.random
    cluster.members = 3
    if random.random() < 0.3:
        schedule.expect_promotions(1, "not one switchover")
        return schedule.expect_downtime(SWITCHOVER_S)
    if not schedule.scheduler.poll(lambda: cluster.primary.phase != "primary", HEALS_S, 0.02):
        raise Violation("wait without an end", "the single instance does not restart")
    return schedule.inject(
        random.choice(OUTAGES), schedule.anyone(), schedule.for_s(1, 10), random.uniform(0, 1.5)
    )


def _scale(cluster: Cluster) -> None:
    cluster.members = 8 - cluster.members
    Scheduler.active.note("operator", f"scale to {cluster.members}")
    for node in cluster.all_nodes[cluster.members :]:
        node.terminate()


def unlock(schedule: Schedule) -> None:
    """A majority is down. No write is acknowledged until the operator runs `ha unlock`, and then the others return."""
    cluster, scheduler, is_unlocked = schedule.cluster, schedule.scheduler, []
    down = [cluster.primary, *schedule.random.sample(cluster.standbys, cluster.members // 2)]
    for node in down:
        schedule.inject(
            faults.power_off, lambda node=node: node, lambda: scheduler.poll(lambda: is_unlocked, 120, 0.5)
        )
    scheduler.block(8.0)
    answers = {node.name: node.request("GET /status", timeout_s=0.1) for node in cluster.nodes}
    statuses = {name: answer and NodeStatus.from_json(answer.body) for name, answer in answers.items()}
    cluster.ledger.allow_loss()
    for node in cluster.nodes:
        if not isinstance(by := decide_unlock(node.settings, quorum_of(node.settings), statuses), str):
            answer = node.request("POST /unlock", {"voters": list(by.voters)}, 75.0)
            scheduler.note("operator", f"unlock on {node.name}: {answer and answer.body}")
            if answer and answer.status == 200:
                return is_unlocked.append(node)
    raise Violation("no new primary", "every instance refuses `ha unlock`")


def chaos(schedule: Schedule) -> None:
    """Several faults and commands overlap, often within the election or switchover that the first one causes."""
    random, at_s = schedule.random, 0.0
    kinds = random.choices(
        (OUTAGES, SLOWNESS, PLANNED[:3], (faults.cut_link,)), (6, 2, 3, 1), k=random.randint(2, 5)
    )
    for index, kind in enumerate(kinds):
        target = schedule.anyone() if index else schedule.primary
        schedule.inject(random.choice(kind), target, schedule.for_s(1, 4, 10, 20), at_s)
        at_s += random.choice((0.3, 1.0, 3.0, 6.0)) * random.random()
    extra = random.random()
    if extra < 0.08:
        schedule.inject(faults.corrupt_pages, schedule.anyone(), schedule.for_s(0), random.uniform(0, at_s))
    elif extra < 0.12:
        schedule.start("controller", lambda: roll_out(schedule.cluster))
    elif extra < 0.2 and schedule.cluster.members == 3:
        _scale(schedule.cluster)


SCENARIOS: dict[Callable[[Schedule], None], int] = {
    busy_failover: 3,
    chaos: 39,
    primary_fails: 13,
    successor_fails: 10,
    standby_fails: 8,
    slow_but_healthy: 10,
    planned_switchover: 8,
    rollout: 4,
    scaling: 2,
    growth: 1,
    unlock: 2,
}
"""The share of each scenario, in percent."""
DEAD_ENDS: dict[Callable[[Schedule], None], int] = {
    dead_ends.step_fails: 25,
    dead_ends.volumes_lost: 15,
    dead_ends.unlock_beside_elections: 5,
    dead_ends.most_wal_on_unfit_standby: 15,
    dead_ends.restore_in_place: 10,
    dead_ends.primary_resumes_during_election: 7,
    dead_ends.primary_loses_database: 5,
    dead_ends.first_volume_lost_in_growth: 4,
    dead_ends.pod_deleted_during_rewind: 4,
    dead_ends.restore_is_cancelled: 5,
    dead_ends.major_upgrade: 5,
}
DEAD_END_EVERY = 4
"""Every fourth seed draws from DEAD_ENDS instead, and another fourth runs `anything`."""
WITH_BACKUPS = (dead_ends.restore_in_place, dead_ends.restore_is_cancelled, anything.anything)


@dataclass(frozen=True)
class Outcome:
    """The result of one schedule. `check` names the check that failed, and is empty if all passed."""

    seed: int
    scenario: str
    check: str
    trace: list[tuple[float, str, str]]
    counts: Counter[str]
    downtime_s: float
    simulated_s: float

    def report(self) -> str:
        """Return the trace, and the command that replays it."""
        lines = [f"{at:8.3f} {source:<10} {text}" for at, source, text in self.trace]
        return "\n".join(
            [*lines, f"Replay seed {self.seed}: python -m ha.tests.simulation --seed {self.seed}"]
        )


class Tracer(logging.Handler):
    """Copies the agents' log into the trace, and counts some lines."""

    def __init__(self, cluster: Cluster) -> None:
        super().__init__()
        self._counts = cluster.counts

    def handle(self, record: logging.LogRecord) -> bool:
        """Trace one line. A periodic task that logs a traceback has failed unexpectedly."""
        scheduler, text = Scheduler.active, self.format(record)
        if record.exc_info:
            raise Violation("uncaught exception", text)
        scheduler.note(scheduler.task.process.name, f"[{scheduler.task.name}] {text}")
        self._counts.update(name for start, name in COUNTED.items() if record.msg.startswith(start))
        return True


def simulate(seed: int) -> Outcome:
    """Run one schedule. Call this within `simulated_edge`."""
    schedule, log = Schedule(seed), logging.getLogger("ha")
    scheduler, cluster, level = schedule.scheduler, schedule.cluster, log.level
    with replaced([(log, "handlers", [Tracer(cluster)]), (log, "propagate", False)]):
        log.setLevel(logging.INFO)
        scheduler.run(schedule.run)
        log.setLevel(level)
    check = scheduler.violation.check if scheduler.violation else ""
    name, downtime_s = schedule.scenario.__name__, sum(cluster.ledger.gaps)
    return Outcome(seed, name, check, scheduler.trace, +cluster.counts, downtime_s, scheduler.now - START)
