"""A primary hands over: a drain, a rollout, `ha switchover`, a full volume and another number of members.

That is failover.md, rule 14: a calm moment, a checkpoint, the pools' hold, a fast stop (everything is sent to the
standbys), then the standby that holds the shutdown checkpoint is asked to take over. An ordinary election follows, in
which this instance, stopped, is one of the voters. A request that comes late, or beside an unplanned failover, has no
effect.

A drain evicts everything on a node at once, so that its successors start elsewhere in the very seconds in which the
primary would hand over, and every step waits for a core. Until a calm moment the primary serves as before.
"""

from __future__ import annotations

import logging
import threading
import time
from collections import Counter
from collections.abc import Callable, Collection, Iterable
from contextlib import closing
from dataclasses import dataclass

import psycopg2

from ha.base.process import CommandFailed
from ha.base.settings import Settings
from ha.failover.actions import Actions
from ha.failover.election import ElectionResult
from ha.failover.election_timing import is_election_under_way
from ha.failover.pause_pgbouncer import PoolHold
from ha.failover.peers import Peers
from ha.postgres.cpu_load import await_calm
from ha.postgres.data_directory import Volume
from ha.postgres.disk_space import MB, reliever
from ha.postgres.server import Server
from ha.postgres.status import Answers, NodeStatus, Replica, Since
from ha.quorum.record import Epoch, Record
from ha.quorum.vote_record import Voter

__all__ = [
    "Resize",
    "RoomGuard",
    "Switchover",
    "candidates",
    "checkpoint_holders",
    "newer_primary",
    "outgrowing",
]

log = logging.getLogger("ha.handoff")
ROOM_AGAIN_S = 30.0
"""After a handover that failed: each one stops PostgreSQL for a moment."""
ROOM_RESTED_S = 600.0
"""After one that succeeded. A query that fills one volume after the other, and gives all back when it ends, must not
chase the primary round."""
STILL_FULL_S = 20.0
"""A volume that stays full for so long ends that rest: such a query would have failed and given its room back."""
TAKE_OVER_S = 6.0
"""For one attempt: the standby's election (2 s at most) and its promotion."""
TRY_FOR_S = 8.0
"""Then any instance may start an election."""
LOOK_AGAIN_S = 0.1


@dataclass(frozen=True)
class Resize:
    """A handover for the sake of another number of members (resizing.py).

    members: that number, or None to keep it. above: the epoch that the new one must exceed. is_due: asked once more
    right before PostgreSQL stops.
    """

    members: int | None
    above: int
    is_due: Callable[[], bool]


def _short(answers: Answers) -> list[str]:
    """The members that would have to hand over again."""
    return [name for name, status in answers.items() if status and status.room and status.room.is_short]


def outgrowing(answers: Answers) -> list[str]:
    """The members after whose promotion another one would have to start again, as it has room for less than they.

    In a rollout that raises a limit these are the new pods; while one is replaced, the other must go on confirming.
    """
    limits = {name: status.limits for name, status in answers.items() if status and status.limits}
    return [
        name
        for name, mine in limits.items()
        if any(more > less for other in limits.values() for more, less in zip(mine, other, strict=False))
    ]


def candidates(
    replicas: Iterable[Replica], wanted: str | None, short: Collection[str] = (), large: Collection[str] = ()
) -> list[str]:
    """The standbys that stream: those with room before those that are `short` of it, `large` ones, the least behind.

    A fast stop waits until each of them has flushed all of it.
    """
    able = [r for r in replicas if r.state == "streaming" and wanted in (None, r.name)]
    return [r.name for r in sorted(able, key=lambda r: (r.name in short, r.name in large, r.lag_bytes))]


def checkpoint_holders(
    answers: Iterable[NodeStatus | None], epoch: Epoch, checkpoint: int, wanted: str | None
) -> list[str]:
    """The standbys of the primary of `epoch` that hold its shutdown checkpoint, which begins at LSN `checkpoint`."""
    return sorted(
        answer.name
        for answer in answers
        if answer is not None
        and answer.role == "standby"
        and answer.whole
        and isinstance(answer.memory, Record)
        and answer.memory.floor == epoch
        and answer.lsn > checkpoint
        and wanted in (None, answer.name)
    )


def newer_primary(answers: Iterable[NodeStatus | None], epoch: Epoch) -> ElectionResult | None:
    """The member that leads a newer epoch than this one, if there is one."""
    for answer in answers:
        if answer is not None and answer.leads is not None and answer.leads > epoch:
            return ElectionResult(answer.leads, f"{answer.name} leads {answer.leads}")
    return None


class Switchover:
    """Gives the role of this primary to another instance."""

    def __init__(
        self, settings: Settings, voter: Voter, actions: Actions, server: Server, volume: Volume, peers: Peers
    ) -> None:
        self._settings = settings
        self._voter = voter
        self._actions = actions
        self._server = server
        self._volume = volume
        self._peers = peers
        self.pools = PoolHold(settings, server, lambda: actions.primary)

    def run(
        self, wanted: str | None = None, *, hurry: bool = False, resize: Resize | None = None
    ) -> ElectionResult:
        """Hand over to `wanted`, or to the best one; the agent's loop goes on and starts this instance again.

        hurry: wait for no calm moment and no client. Raises CommandFailed when the stopped data cannot be read.
        """
        if wanted is not None and wanted not in {peer.name for peer in self._voter.peers}:
            names = ", ".join(peer.name for peer in self._voter.peers)
            return ElectionResult(None, f"{wanted!r} is not another member; choose one of {names}")
        if why := self._cannot(wanted):
            return ElectionResult(None, why)
        if not hurry:
            self._await_calm()
        self._make_room()
        self._checkpoint()
        try:
            # The hold comes before the lock: no vote waits for clients.
            with self.pools.held(hurry=hurry), self._voter.alone():
                epoch = self._voter.leads
                if epoch is None or not self._actions.primary:
                    return ElectionResult(None, "this node is not primary any more")
                if resize and not resize.is_due():
                    return ElectionResult(None, "the instances or the settings have changed meanwhile")
                self._voter.handing_over = True
                self._actions.pace.alert()
                log.info("decision hand over %s to %s", epoch, wanted or "whoever holds all of it")
                statuses = self._answers()
                able = candidates(self._replicas(), wanted, _short(statuses), outgrowing(statuses))
                self._make_room()
                self._actions.stop("it hands over")
            # Without the lock: where a standby is lost, this instance's own vote is needed.
            return self._ask(epoch, wanted, able, resize)
        finally:
            self._voter.handing_over = False

    def _answers(self) -> Answers:
        """Return what the members say: no other instance can take over."""
        answers = self._peers.ask()
        return {peer.name: answers.get(peer.name) for peer in self._voter.peers}

    def _replicas(self) -> list[Replica]:
        """Return the standbys that could take over."""
        members = {name for name, status in self._answers().items() if not (status and status.damage)}
        return [replica for replica in self._actions.status().replicas if replica.name in members]

    def _cannot(self, wanted: str | None) -> str | None:
        """Why nothing is to be stopped at all."""
        if self._voter.leads is None or not self._actions.primary:
            return "this node is not primary"
        streaming = [r.name for r in self._replicas() if r.state == "streaming"]
        if wanted is not None and wanted not in streaming:
            return f"{wanted} does not stream from this node, so that it could not take over at once"
        return None if streaming else "no standby streams from this node"

    def _make_room(self) -> None:
        """A checkpoint without room ends PostgreSQL as in a crash. Asked before both: clients write meanwhile."""
        room, reserve = self._volume.room(), self._volume.reserve
        if room and room.is_full and (freed := reserve.spend() or reserve.spend(last=True)):
            log.warning("the volume is full: gave %d MB of the reserve up", freed // MB)

    def _await_calm(self) -> None:
        """The switchover goes on without it."""
        try:
            shares = await_calm()
        except (OSError, ValueError) as error:
            log.warning("no look at the cores before the handoff: %s", error)
        else:
            log.info("the cores were %s busy before the handoff", " ".join(f"{each:.0%}" for each in shares))

    def _checkpoint(self) -> None:
        """The stop's own checkpoint then has little left to write. The switchover goes on without it."""
        try:
            with closing(self._server.connect()) as connection, connection.cursor() as cursor:
                cursor.execute("CHECKPOINT")
        except psycopg2.Error as error:
            log.warning("no checkpoint before the handoff: %s", str(error).strip())

    def _ask(
        self, epoch: Epoch, wanted: str | None, able: list[str], resize: Resize | None
    ) -> ElectionResult:
        """The first request waits for no status: the standby itself looks whether it holds the checkpoint."""
        checkpoint, asked = self._volume.checkpoint(), Counter[str]()
        more = {"members": resize.members, "above": resize.above} if resize else {}
        deadline, why = time.monotonic() + TRY_FOR_S, "nobody holds the shutdown checkpoint"
        while time.monotonic() < deadline:
            self._actions.beat()
            answers = self._answers()
            # Also one that was asked and answered too late: another candidate would only undo its votes.
            if found := newer_primary(answers.values(), epoch):
                return found
            names = able[:1] or checkpoint_holders(answers.values(), epoch, checkpoint, wanted)
            able = []
            if names and not is_election_under_way(answers.values(), epoch):
                name = min(names, key=lambda each: asked[each])
                asked[name] += 1
                order = {"handoff": epoch, "checkpoint": checkpoint, **more}
                request = self._peers.post(self._settings.member(name), "stand", order, TAKE_OVER_S)
                reply = request.result()
                if isinstance(reply, dict) and reply.get("led") is not None:
                    return ElectionResult(Epoch(reply["led"]), f"{name} leads {reply['led']}")
                why = f"{name}: {reply.get('why') if isinstance(reply, dict) else 'no answer'}"
                log.warning("handoff refused by %s", why)
            time.sleep(LOOK_AGAIN_S)
        return ElectionResult(None, f"the handoff failed, so any node may be a candidate: {why}")


class RoomGuard:
    """Hands over to a standby that has room while the volume fills up; in a thread, as the loop goes on."""

    def __init__(self, switchover: Switchover, wake: threading.Event) -> None:
        self._switchover = switchover
        self._wake = wake
        self._not_before, self._rested_at = 0.0, 0.0
        self._full = Since()

    def look(self, me: NodeStatus, answers: Answers) -> None:
        """Called at every tick of a primary that leads."""
        still_full = self._full.update(me.room is not None and me.room.is_full) >= STILL_FULL_S
        not_before = self._not_before if still_full else max(self._not_before, self._rested_at)
        streaming = {replica.name for replica in me.replicas if replica.state == "streaming"}
        rooms = {name: status.room for name, status in answers.items() if status and name in streaming}
        target = reliever(me.room, rooms)
        if target is None or me.leads is None or me.room is None or time.monotonic() < not_before:
            return
        self._not_before = time.monotonic() + ROOM_AGAIN_S
        log.warning("decision hand over to %s: %d MB are left on this volume", target, me.room.free // MB)
        threading.Thread(target=self._hand_over, args=(target,), name="relief", daemon=True).start()

    def _hand_over(self, target: str) -> None:
        try:
            outcome = self._switchover.run(target, hurry=True)
            log.info("relieved: %s", outcome.why)
            if outcome.epoch is not None:
                self._rested_at = time.monotonic() + ROOM_RESTED_S
        except (CommandFailed, psycopg2.Error, OSError) as error:
            log.error("the handover for want of room failed: %s", error)
        self._wake.set()
