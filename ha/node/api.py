"""What the agent answers over HTTP: probes for the kubelet, status and votes for peers, hooks for repmgrd."""

from __future__ import annotations

import logging
import time
from collections.abc import Collection, Iterator, Mapping, Sequence
from itertools import chain
from typing import Any

import psycopg2
from prometheus_client import Metric
from prometheus_client.core import GaugeMetricFamily

from ha.backup.backups import KINDS
from ha.backup.report import families as backup_families
from ha.backup.restore_from_backup import RecoveryTarget
from ha.base.credentials import Accepted
from ha.base.process import CommandFailed
from ha.failover.election import ElectionResult
from ha.failover.election_timing import is_repmgrd_mistaken
from ha.failover.instance import Instance
from ha.failover.unlock import decide_unlock
from ha.net.certificate_reload import expiry
from ha.net.http import PREFIX, Answer, Route, metrics_text, registry
from ha.net.identity import identity_route
from ha.postgres.disk_activity import agent_waits_for_disk
from ha.postgres.replication import tell_upstream
from ha.postgres.status import ROLES, NodeStatus, epochs_seen
from ha.quorum.next_action import may_take_over
from ha.quorum.record import NEVER, Epoch, Record
from ha.quorum.vote import answer_to_json, request_from_json

__all__ = ["families", "lead_unlocked", "readiness", "routes"]

log = logging.getLogger("ha.node")
HEARTBEAT_LIMIT_S = 20.0
"""The loop beats at every tick and inside every long command; 20 s is beyond any single blocking call in it."""
DISK_LIMIT_S = 300.0
"""The limit while the agent waits for its disk, as when it writes the vote record during a checkpoint."""
FOLLOW_S = 12.0
"""repmgrd's standby_follow_timeout (15 s) is longer: the loop turns to a new primary in its next ticks."""
POLL_S = 0.2


def readiness(status: NodeStatus) -> Answer:
    """Ready means a primary that leads, or a standby that streams: a rollout may then go on to the next pod."""
    if status.role == "standby" and status.damage:
        return Answer(503, f"it cannot open its databases: {status.damage}")
    if (status.role == "primary" and status.leads is not None) or (
        status.role == "standby" and status.streaming
    ):
        return Answer(200, status.role)
    return Answer(503, f"{status.role}, not streaming {status.note}".strip())


def routes(instance: Instance) -> list[Route]:
    """The endpoints of one agent, and which token each wants."""
    api = Endpoints(instance)
    reads = Accepted(instance.settings.secrets, "read_token")
    orders = Accepted(instance.settings.secrets, "peer_token")
    return [
        Route("GET", "/livez", api.live),
        Route("GET", "/readyz", api.ready),
        Route("GET", "/status", api.status, reads, hold=instance.pace.hold),
        identity_route(instance.settings),
        Route("GET", "/failovers", api.failovers, reads),
        Route("GET", "/decisions", api.decisions, reads),
        Route("GET", "/metrics", api.metrics, reads),
        Route("POST", "/wake", api.wake, reads),
        Route("POST", "/vote", api.vote, orders),
        Route("POST", "/stand", api.stand, orders),
        Route("POST", "/switchover", api.switchover, orders),
        Route("POST", "/unlock", api.unlock, orders),
        Route("POST", "/backup", api.backup, orders),
        Route("POST", "/proven", api.proven, orders),
        Route("POST", "/restore", api.restore, orders),
        Route("POST", "/validate", api.validate, orders),
        Route("POST", "/promote", api.promote, orders),
        Route("POST", "/follow", api.follow, orders),
    ]


class Endpoints:
    """One method for each endpoint."""

    def __init__(self, instance: Instance) -> None:
        self._instance = instance
        self._scraped = registry(
            lambda: chain(
                families(
                    instance.status(),
                    instance.phases.last,
                    instance.phases.epoch,
                    instance.databases.problems,
                ),
                backup_families(instance.backups.told, time.time()),
                expiry(instance.settings.run),
            )
        )

    def live(self, _: Any) -> Answer:
        """Whether the loop goes on; else the kubelet restarts the container."""
        age = self._instance.heart.age_s
        # A restart would not speed up a slow disk, and would cost a crash recovery on it.
        if age < HEARTBEAT_LIMIT_S or (age < DISK_LIMIT_S and agent_waits_for_disk()):
            return Answer(200, "alive")
        return Answer(503, f"the loop stands still for {age:.0f} s")

    def ready(self, _: Any) -> Answer:
        """Whether it serves as what it is; a rollout then goes on to the next pod."""
        if self._instance.ending.is_set():
            return Answer(503, "the pod is ending")
        if self._instance.actions.parameters.blocks_rollout:
            return Answer(503, self._instance.actions.parameters.unmet)
        return readiness(self._instance.status())

    def status(self, _: Any) -> Answer:
        """What this instance says of itself."""
        # What is not in a NodeStatus is for people: agents leave it alone, those of earlier releases too.
        wanted = self._instance.wanted()
        more = {
            "wanted": {"members": len(wanted.members), "readers": wanted.readers},
            "resizing": self._instance.resizing.plan.why,
            "hold_pools_s": self._instance.switchover.pools.within_s,
            "failpoints": self._instance.settings.failpoints.active,
            "undone": (*self._instance.databases.problems, *self._instance.actions.logical_slots.problems),
            **({"backup": backup} if (backup := self._instance.backups.told) else {}),
        }
        return Answer(200, self._instance.status().to_json() | more)

    def failovers(self, _: Any) -> Answer:
        """The last ones of the cluster, whoever won them."""
        # Not in /status, which every agent reads all the time.
        return Answer(200, self._instance.failovers.to_json())

    def decisions(self, _: Any) -> Answer:
        """The last ones of this agent, and of those before it on this volume."""
        return Answer(200, self._instance.decisions.to_json())

    def metrics(self, _: Any) -> Answer:
        """The same for Prometheus."""
        return metrics_text(self._scraped)

    def vote(self, body: Any) -> Answer:
        """A candidate asks for this vote."""
        try:
            request = request_from_json(body)
        except ValueError as error:
            return Answer(400, str(error))
        self._instance.heart.beat()
        answer = self._instance.vote_handler.vote(request)
        self._instance.wake.set()
        return Answer(200, answer_to_json(answer))

    def wake(self, _: Any) -> Answer:
        """There is news: look at all others now."""
        self._instance.peers.hurry()
        return Answer(202, "looking")

    def stand(self, body: Any) -> Answer:
        """A primary that hands over wants this standby to succeed it."""
        if not isinstance(body, dict) or not isinstance(body.get("handoff"), int):
            return Answer(400, "handoff must be the epoch of the primary that hands over")
        self._instance.pace.alert()
        handoff, checkpoint = Epoch(body["handoff"]), body.get("checkpoint", 0)
        if not isinstance(checkpoint, int):
            return Answer(
                400, "checkpoint must be the LSN at which that primary's shutdown checkpoint begins"
            )
        members, above = body.get("members"), body.get("above", NEVER)
        if members not in (None, 3, 5) or not isinstance(above, int):
            return Answer(400, "members must be 3 or 5, and above an epoch")
        if not may_take_over(self._instance.voter.memory, handoff):
            return Answer(200, {"led": None, "why": f"this node does not follow {handoff}"})
        if not self._instance.actions.sampler.replays(checkpoint, self._instance.heart.beat):
            return Answer(200, {"led": None, "why": "this node does not hold the shutdown checkpoint"})
        outcome = _tried(
            lambda: self._instance.campaign.run(
                f"the primary of {handoff} hands over", (Epoch(above),), handoff, members=members
            )
        )
        self._instance.wake.set()
        return Answer(200, {"led": outcome.epoch, "why": outcome.why})

    def validate(self, _: Any) -> Answer:
        """repmgrd wants to promote: win a vote first."""
        if (epoch := self._instance.watcher.assured) is not None:
            return Answer(409, f"the primary of {epoch} says that its standbys confirm")
        if is_repmgrd_mistaken(
            sight := self._instance.watcher.sight, followed := self._instance.voter.following
        ):
            return Answer(409, f"this node follows {followed}: {sight.state.value}")
        if (room := self._instance.status().room) is not None and room.is_full:
            return Answer(409, "the volume of this node is full")
        if (
            left := self._instance.back_off.left_s(self._instance.voter.memory, self._instance.peers.ask())
        ) > 0:
            return Answer(409, f"another member stands; this one may again in {left:.1f} s")
        outcome = _tried(lambda: self._instance.campaign.win("repmgrd misses its primary"))
        return Answer(409 if outcome.epoch is None else 200, outcome.why)

    def promote(self, _: Any) -> Answer:
        """repmgrd's promote_command, after `validate`."""
        if self._instance.actions.primary:
            return Answer(200, "this node is primary already")
        won = self._instance.campaign.won()
        if won is None:
            return Answer(409, "this node has not won a vote that repmgrd asked for")
        outcome = _tried(lambda: self._instance.campaign.lead(won))
        return Answer(409 if outcome.epoch is None else 200, outcome.why)

    def follow(self, body: Any) -> Answer:
        """repmgrd's follow_command: wait until the loop has turned to that primary."""
        primary = next(
            (
                m
                for m in self._instance.voter.peers
                if isinstance(body, dict) and m.node_id == body.get("node_id")
            ),
            None,
        )
        if primary is None:
            return Answer(400, "node_id must be a peer's repmgr node id")
        deadline = time.monotonic() + FOLLOW_S
        while time.monotonic() < deadline:
            if (
                self._instance.voter.following is not None
                and self._instance.status().receiving_from == primary.name
            ):
                try:
                    tell_upstream(self._instance.settings, primary)
                except psycopg2.Error as error:
                    return Answer(500, str(error))
                return Answer(200, f"following {primary.name}")
            time.sleep(POLL_S)
        return Answer(
            409, f"this node does not follow {primary.name}: it leads nothing newer than what this one knows"
        )

    def switchover(self, body: Any) -> Answer:
        """`ha switchover`: hand this primary's role over."""
        wanted = body.get("to") if isinstance(body, dict) else None
        outcome = _tried(lambda: self._instance.switchover.run(wanted))
        self._instance.wake.set()
        return Answer(409 if outcome.epoch is None else 200, outcome.why)

    def unlock(self, body: Any) -> Answer:
        """`ha unlock`: lead with fewer votes than are needed."""
        voters = body.get("voters") if isinstance(body, dict) else None
        if not isinstance(voters, list):
            return Answer(400, "voters must be the ordinals of the members that can vote")
        without = [str(name) for name in body.get("without", ())]
        outcome = _tried(lambda: lead_unlocked(self._instance, voters, without))
        self._instance.wake.set()
        return Answer(409 if outcome.epoch is None else 200, outcome.why)

    def backup(self, body: Any) -> Answer:
        """`ha backup`: make one now."""
        kind = body.get("type") if isinstance(body, dict) else None
        if kind not in KINDS:
            return Answer(400, f"type must be {' or '.join(KINDS)}")
        why = self._instance.backups.want(kind)
        return Answer(409, why) if why else Answer(202, f"{self._instance.settings.me} makes a backup")

    def proven(self, body: Any) -> Answer:
        """A restore was tried, and all was there."""
        try:
            lineage, behind_s, took_s = str(body["lineage"]), int(body["behind_s"]), int(body["took_s"])
        except (KeyError, TypeError, ValueError):
            return Answer(400, "lineage, behind_s and took_s say how it went")
        if self._instance.backups.archiving.term is None:
            return Answer(409, "this node is not primary")
        try:
            self._instance.backups.prove(lineage, behind_s, took_s)
        except psycopg2.Error as error:
            return Answer(500, str(error).strip())
        return Answer(200, "noted")

    def restore(self, body: Any) -> Answer:
        """`ha restore`: one step of it."""
        order = body if isinstance(body, dict) else {}
        resetting, why = self._instance.resetting, None
        try:
            match order.get("step"):
                case "stop" if self._instance.settings.backup.on:
                    resetting.stop()
                case "release":
                    resetting.release()
                case "begin":
                    why = resetting.begin(RecoveryTarget(str(order["lineage"]), str(order["at"])))
                case "done":
                    resetting.forget()
                case _:
                    return Answer(400, "there is no such step, or the settings say `backup: {kind: none}`")
        except (KeyError, OSError) as error:
            return Answer(500, f"{type(error).__name__}: {error}")
        self._instance.wake.set()
        return Answer(409, why) if why else Answer(200, "done")


def _tried(attempt: Any) -> ElectionResult:
    try:
        outcome: ElectionResult = attempt()
    except (CommandFailed, psycopg2.Error, RuntimeError, OSError) as error:
        return ElectionResult(None, str(error).strip())
    return outcome


def lead_unlocked(instance: Instance, voters: list[int], without: Collection[str] = ()) -> ElectionResult:
    """Promote this instance with the votes of `voters`, if they still are all there are but for those given up.

    Raises CommandFailed and psycopg2.Error from the promotion.
    """
    answers = instance.peers.ask()
    decided = decide_unlock(
        instance.settings,
        instance.voter.quorum,
        {**answers, instance.settings.me: instance.status()},
        without,
    )
    if isinstance(decided, str):
        return ElectionResult(None, decided)
    if list(decided.voters) != voters:
        now = ", ".join(instance.settings.member_at(ordinal).name for ordinal in decided.voters)
        return ElectionResult(None, f"the members that can vote are now {now}; look again")
    log.warning("decision unlock: an operator wants this node to lead with the votes of ordinals %s", voters)
    return instance.campaign.run("an operator said so", epochs_seen(answers), forced=len(voters))


def families(
    me: NodeStatus, phases: Mapping[str, float], epoch: Epoch | None, undone: Sequence[str] = ()
) -> Iterator[Metric]:
    """The status for Prometheus; `phases`: seconds of the failover to `epoch`, `undone`: as `Databases` says."""
    role = GaugeMetricFamily(f"{PREFIX}role", "1 for the role this node has now.", labels=["role"])
    for name in ROLES:
        role.add_metric([name], name == me.role)
    yield role
    led = me.leads if me.leads is not None else me.following
    yield _one("epoch", "The epoch it leads or follows, -1 for neither.", NEVER if led is None else led)
    yield _one("timeline", "PostgreSQL's timeline.", me.timeline)
    yield _one("lsn_bytes", "Flushed, or of a standby replayed, up to this LSN.", me.lsn)
    yield _one("streaming", "1 while a walreceiver is connected.", me.streaming)
    yield _one("confirming_standbys", "Standbys that acknowledge commits and advance.", me.confirming)
    yield _one(
        "login_seconds", "How long a new login takes, or how long the pending one has taken.", me.login_s
    )
    yield _one("damaged", "1 while this instance cannot open its databases.", bool(me.damage))
    if me.room is not None:
        yield _one("volume_free_bytes", "What may still be written to its volume.", me.room.free)
        yield _one("volume_size_bytes", "The size of its volume's file system.", me.room.size)
    held = len(me.memory.holds) if isinstance(me.memory, Record) else -1
    yield _one(
        "open_holds", "Epochs this node voted for that may still be led; -1: its record is lost.", held
    )
    lag = GaugeMetricFamily(f"{PREFIX}replica_lag_bytes", "WAL not yet replayed there.", labels=["node"])
    sync = GaugeMetricFamily(
        f"{PREFIX}replica_sync", "1 while it may confirm commits.", labels=["node", "state"]
    )
    for replica in me.replicas:
        lag.add_metric([replica.name], replica.lag_bytes)
        sync.add_metric([replica.name, replica.sync_state], replica.sync_state in ("sync", "quorum"))
    yield lag
    yield sync
    missing = GaugeMetricFamily(
        f"{PREFIX}undone", "1 for what the settings say and could not be done.", labels=["what"]
    )
    for sentence in undone:
        missing.add_metric([sentence], 1)
    yield missing
    if epoch is not None:
        took = GaugeMetricFamily(
            f"{PREFIX}failover_phase_seconds",
            "What each phase of the last failover that this node won took.",
            labels=["phase"],
        )
        for name, seconds in phases.items():
            took.add_metric([name], seconds)
        yield took
        yield _one("failover_epoch", "The epoch that failover began.", epoch)


def _one(name: str, help_text: str, value: float) -> Metric:
    return GaugeMetricFamily(f"{PREFIX}{name}", help_text, value=float(value))
