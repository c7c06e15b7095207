"""Planned switchover: for a drain, a rollout, `ha switchover`, a full volume, corrupt pages, or scaling.

The steps (failover.md, rule 14): wait for low CPU load, write a checkpoint, wait for the standbys' copies of the
logical slots, pause PgBouncer, and shut down in fast mode, which sends all WAL to the standbys. Then ask a standby that
has the shutdown checkpoint to start an ordinary election, in which this stopped instance is one of the voters. A
request that arrives late, or during an unplanned failover, has no effect.

The wait for low CPU load is for drains. A drain evicts all pods of a node at once, so their replacements start just
when the switchover would run, and each of its steps would wait for a CPU. The primary serves clients during that wait.
"""

from __future__ import annotations

import logging
import time
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Mapping
from concurrent.futures import wait
from contextlib import closing
from dataclasses import dataclass

import psycopg2

from ha.base.settings import MAX_VOTERS, Member, Settings
from ha.base.timeouts import HURRIED_SLOT_COPIES_S, SLOT_COPIES_S, TAKE_OVER_S, TRY_FOR_S
from ha.failover.election import ElectionResult
from ha.failover.election_timing import is_election_under_way
from ha.failover.pause_pgbouncer import PgBouncerPause
from ha.failover.peers import Peers
from ha.failover.server_control import ServerControl
from ha.failover.standby_speed import SlowStandbys, find_slow_standbys
from ha.postgres.checkpoint import CHECKPOINTS_S, HURRIED_S, checkpoint_before_shutdown
from ha.postgres.data_directory import Volume
from ha.postgres.limits.cpu_load import CALM_WITHIN_S, await_calm
from ha.postgres.limits.disk_space import MB
from ha.postgres.monitoring.status import Answers, NodeStatus, Replica
from ha.postgres.server import Server
from ha.postgres.wal.fresh_segment import begin_fresh_segment
from ha.quorum.record import Epoch, Record
from ha.quorum.vote_record import Voter

__all__ = [
    "Resize",
    "Switchover",
    "candidates",
    "checkpoint_holders",
    "newer_primary",
    "with_higher_limits",
]

log = logging.getLogger("ha.handoff")
POLL_S = 0.1
SMALL_LAG_BYTES = 16 * MB
"""A standby replays this much WAL while the primary shuts down, so a smaller lag does not slow a switchover."""


@dataclass(frozen=True)
class Resize:
    """The parameters of a switchover that changes the number of voting instances (scaling.py).

    members: the new number, or None to keep it. above: the epoch that the new one must exceed. is_due: checked once
    more right before PostgreSQL stops.
    """

    members: int | None
    above: int
    is_due: Callable[[], bool]


def _unfit(answers: Answers) -> list[str]:
    """Return the instances that would soon need another switchover: for lack of disk space, or for corrupt pages."""
    return [
        name
        for name, status in answers.items()
        if status and (status.corrupt or (status.disk_space and status.disk_space.is_short))
    ]


def with_higher_limits(answers: Answers) -> list[str]:
    """Return the instances whose promotion would force a standby with lower limits (max_connections etc.) to restart.

    In a rollout that raises a limit, these are the updated pods. While one standby is being replaced, the other must
    keep acknowledging commits.
    """
    limits = {name: status.limits for name, status in answers.items() if status and status.limits}
    return [
        name
        for name, mine in limits.items()
        if any(more > less for other in limits.values() for more, less in zip(mine, other, strict=False))
    ]


def candidates(
    replicas: Iterable[Replica],
    wanted: str | None,
    short: Collection[str] = (),
    large: Collection[str] = (),
    ordinal: int = 0,
    slow: Mapping[str, int] | None = None,
    slow_flushes: Collection[str] = (),
    without_slots: Collection[str] = (),
) -> list[str]:
    """Return the streaming standbys, best switchover target first.

    Those with slow logins come last, in the order of their `login_rank`, which `slow` has. Before them come those low
    on disk space or with corrupt pages (`short`), and before these those with higher limits than others (`large`), or
    with much WAL to replay. Each of these can stop writes, while `slow_flushes` only delay them, and so decide between
    equals. Ties go to the next ordinal above the primary's, which a rollout has updated already, and else to the
    lowest, which it reaches last. Any of them will do: a fast shutdown waits until each has flushed all WAL.

    Only those `without_slots` come later still, because the consumer of a lost logical slot would skip changes.
    """
    able = [r for r in replicas if r.state == "streaming" and wanted in (None, r.name)]

    def rank(replica: Replica) -> tuple[int, ...]:
        name, turn = replica.name, (Member(replica.name).ordinal - ordinal) % MAX_VOTERS
        lag_bytes = max(replica.lag_bytes, SMALL_LAG_BYTES)
        stops_writes = (slow or {}).get(name, 0), name in short, name in large, lag_bytes
        return name in without_slots, *stops_writes, name in slow_flushes, turn

    return [replica.name for replica in sorted(able, key=rank)]


def checkpoint_holders(
    answers: Iterable[NodeStatus | None], epoch: Epoch, checkpoint: int, wanted: str | None
) -> list[str]:
    """Return the standbys of the primary of `epoch` that have its shutdown checkpoint, which starts at that LSN.

    Those with slow logins come last.
    """
    holders = sorted(
        (answer.login_rank, answer.name)
        for answer in answers
        if answer is not None
        and answer.role == "standby"
        and answer.has_complete_data
        and isinstance(answer.vote_record, Record)
        and answer.vote_record.floor == epoch
        and answer.lsn > checkpoint
        and wanted in (None, answer.name)
    )
    return [name for _, name in holders]


def newer_primary(answers: Iterable[NodeStatus | None], epoch: Epoch) -> ElectionResult | None:
    """Return the result of the switchover if an instance is the primary of an epoch newer than `epoch`."""
    for answer in answers:
        if answer is not None and answer.primary_in_epoch is not None and answer.primary_in_epoch > epoch:
            return ElectionResult(
                answer.primary_in_epoch, f"{answer.name} is primary of epoch {answer.primary_in_epoch}"
            )
    return None


class Switchover:
    """Transfers the primary role from this instance to a standby. Only the decider's long operation calls it."""

    def __init__(
        self,
        settings: Settings,
        voter: Voter,
        control: ServerControl,
        server: Server,
        volume: Volume,
        peers: Peers,
    ) -> None:
        self._settings = settings
        self._voter = voter
        self._control = control
        self._server = server
        self._volume = volume
        self._peers = peers
        self.pools = PgBouncerPause(settings, server, lambda: control.primary)

    def run(
        self,
        wanted: str | None = None,
        *,
        hurry: bool = False,
        calm_s: float = CALM_WITHIN_S,
        resize: Resize | None = None,
    ) -> ElectionResult:
        """Switch over to `wanted`, or to the best standby. The main loop later restarts this instance as a standby.

        hurry: do not wait for low CPU load, a long checkpoint or long transactions. calm_s: the longest wait for low
        CPU load. Raises CommandFailed if the stopped instance's control file cannot be read.
        """
        if why := self._why_not(wanted, resize):
            return ElectionResult(None, why)
        self.prepare(hurry=hurry, calm_s=calm_s)
        slow = SlowStandbys() if wanted or hurry else self._measure_standbys()
        without_slots = self._control.logical_slots.await_copies(
            candidates(self._replicas(), wanted), HURRIED_SLOT_COPIES_S if hurry else SLOT_COPIES_S
        )
        # The checkpoint may have taken minutes, in which a standby failed.
        if why := self._why_not(wanted, resize):
            return ElectionResult(None, why)
        return self._transfer(wanted, resize, slow, without_slots, hurry=hurry)

    def prepare(self, *, hurry: bool = False, calm_s: float = CALM_WITHIN_S) -> None:
        """Prepare a short shutdown while clients are served."""
        if not hurry:
            self._await_calm(calm_s)
        # On a full volume, a checkpoint would crash PostgreSQL.
        self._volume.release_reserve_if_full()
        self._prepare_shutdown(HURRIED_S if hurry else CHECKPOINTS_S)

    def _measure_standbys(self) -> SlowStandbys:
        names = candidates(self._replicas(), None)
        return find_slow_standbys(self._settings, self._server, names) if len(names) > 1 else SlowStandbys()

    def _transfer(
        self,
        wanted: str | None,
        resize: Resize | None,
        slow: SlowStandbys,
        without_slots: list[str],
        *,
        hurry: bool,
    ) -> ElectionResult:
        """Pause PgBouncer, stop PostgreSQL and have a standby take over."""
        try:
            # Pause PgBouncer before taking the vote lock, so that no vote waits for clients' transactions.
            with self.pools.paused(hurry=hurry), self._voter.locked():
                epoch = self._voter.primary_in_epoch
                if epoch is None or not self._control.primary:
                    return ElectionResult(None, "this instance is no longer primary")
                if resize and not resize.is_due():
                    return ElectionResult(None, "the instances or the settings have changed meanwhile")
                self._voter.handing_over = True
                self._control.announce()
                self._control.pace.alert()
                log.info("decision hand over %s to %s", epoch, wanted or "the best standby")
                able = self._candidates(wanted, slow, without_slots)
                self._volume.release_reserve_if_full()
                self._control.stop("switchover in progress")
            # The vote lock is released here: if a standby is down, the election needs this instance's own vote.
            return self._request_takeover(epoch, wanted, able, resize)
        finally:
            self._voter.handing_over = False

    def _candidates(self, wanted: str | None, measured: SlowStandbys, without_slots: list[str]) -> list[str]:
        statuses, ordinal = self._answers(), self._settings.self_member.ordinal
        unfit, large = _unfit(statuses), with_higher_limits(statuses)
        slow = dict.fromkeys(measured.logins, 1)
        slow |= {name: one.login_rank for name, one in statuses.items() if one and one.has_slow_logins}
        return candidates(
            self._replicas(), wanted, unfit, large, ordinal, slow, measured.flushes, without_slots
        )

    def _answers(self) -> Answers:
        """Return the statuses of the other voting instances. Only they can become primary."""
        answers = self._peers.voter_statuses()
        return {peer.name: answers.get(peer.name) for peer in self._voter.peers}

    def _replicas(self) -> list[Replica]:
        """Return the standbys that could take over."""
        members = {name for name, status in self._answers().items() if not (status and status.damage)}
        return [replica for replica in self._control.status().replicas if replica.name in members]

    def _why_not(self, wanted: str | None, resize: Resize | None) -> str | None:
        """Return why a switchover cannot start, or None."""
        if self._voter.primary_in_epoch is None or not self._control.primary:
            return "this instance is not primary"
        voters = [peer.name for peer in self._voter.peers]
        if not voters:
            return (
                None if resize else "this is the only voting instance; for a standby, set postgres.nodes: 3"
            )
        if wanted is not None and wanted not in voters:
            return f"{wanted!r} is not a voting standby; choose one of {', '.join(voters)}"
        streaming = [r.name for r in self._replicas() if r.state == "streaming"]
        if wanted is not None and wanted not in streaming:
            return f"{wanted} does not stream from this instance, so it cannot take over"
        return None if streaming else "no standby streams from this instance"

    def _await_calm(self, within_s: float) -> None:
        """Wait for low CPU load. If the load cannot be read, the switchover continues."""
        try:
            shares = await_calm(within_s=within_s, is_needed=lambda: self._control.primary)
        except (OSError, ValueError) as error:
            log.warning("could not read the CPU load before the switchover: %s", error)
        else:
            last = " ".join(f"{each:.0%}" for each in shares[-3:])
            log.info("the CPUs were %s busy just before the switchover", last)

    def _prepare_shutdown(self, within_s: float) -> None:
        """Run a checkpoint and begin a new WAL segment while clients are still served. A failure is only logged."""
        try:
            with closing(self._server.connect()) as connection, connection.cursor() as cursor:
                checkpoint_before_shutdown(cursor, within_s)
                # Measure only now, because the volume may have filled during the checkpoint.
                space = self._volume.disk_space()
                if not (space and space.is_short):
                    begin_fresh_segment(cursor)
        except psycopg2.Error as error:
            log.warning("could not prepare the switchover, which may take longer: %s", str(error).strip())

    def _request_takeover(
        self, epoch: Epoch, wanted: str | None, able: list[str], resize: Resize | None
    ) -> ElectionResult:
        """Ask standbys to take over, until one is primary or the time is up.

        The first request does not wait for a fresh status: the standby itself checks that it has the shutdown
        checkpoint.
        """
        checkpoint, attempts = self._volume.checkpoint(), Counter[str]()
        more = {"members": resize.members, "above": resize.above} if resize else {}
        deadline, why = time.monotonic() + TRY_FOR_S, "no standby has the shutdown checkpoint"
        while time.monotonic() < deadline:
            self._control.beat()
            answers = self._answers()
            # A standby whose response timed out may have won all the same. Another candidate would only depose it.
            if found := newer_primary(answers.values(), epoch):
                return found
            names = able[:1] or checkpoint_holders(answers.values(), epoch, checkpoint, wanted)
            # A single instance that grows is its own successor, as soon as it has restarted as a standby.
            names, able = [wanted] if wanted == self._settings.me else names, []
            if names and not is_election_under_way(answers.values(), epoch):
                name = min(names, key=lambda each: attempts[each])
                attempts[name] += 1
                order = {"handoff": epoch, "checkpoint": checkpoint, **more}
                request = self._peers.post(self._settings.member(name), "stand", order, TAKE_OVER_S)
                reply = request.result() if wait([request], TAKE_OVER_S).done else None
                if isinstance(reply, dict) and reply.get("led") is not None:
                    return ElectionResult(Epoch(reply["led"]), f"{name} is primary of epoch {reply['led']}")
                why = f"{name}: {reply.get('why') if isinstance(reply, dict) else 'no response'}"
                log.warning("switchover refused by %s", why)
            time.sleep(POLL_S)
        return ElectionResult(None, f"the switchover failed, so any instance may start an election: {why}")
