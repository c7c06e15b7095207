"""Requests to the decider from operators, other agents and repmgrd, and the queue in which they wait for a tick."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from concurrent.futures import Future
from dataclasses import dataclass
from typing import Literal, NamedTuple

from ha.backup.restore.requested_target import RecoveryTarget
from ha.quorum.record import NEVER, Epoch
from ha.site.decide import SiteAction
from ha.upgrade.major_upgrade import NO_WAIVERS, Waivers

__all__ = [
    "PrimaryLost",
    "Reply",
    "Request",
    "Requests",
    "RestoreStep",
    "SwitchoverRequest",
    "TakeOver",
    "Unlock",
    "Upgrade",
]


@dataclass(frozen=True)
class SwitchoverRequest:
    """`ha switchover`, to that standby or to the best one."""

    to: str | None


@dataclass(frozen=True)
class TakeOver:
    """The primary of epoch `handoff` has stopped, for a switchover, and this instance is its successor.

    above: an epoch that the new one must exceed. members: the new number of voting instances, if it changes.
    """

    why: str
    handoff: Epoch
    above: Epoch = NEVER
    members: int | None = None


@dataclass(frozen=True)
class PrimaryLost:
    """repmgrd has lost contact with the primary."""


@dataclass(frozen=True)
class Unlock:
    """`ha unlock`, with the ordinals that can vote and the instances that the operator has declared failed."""

    voters: tuple[int, ...]
    without: tuple[str, ...] = ()


@dataclass(frozen=True)
class Upgrade:
    """`ha upgrade`. The reply comes as soon as the upgrade has begun."""

    waivers: Waivers = NO_WAIVERS


@dataclass(frozen=True)
class RestoreStep:
    """One step of `ha restore`. `stop` cancels a rewind, clone or restore, and only `begin` has a target."""

    step: Literal["stop", "release", "begin"]
    target: RecoveryTarget | None = None


Request = SwitchoverRequest | TakeOver | PrimaryLost | Unlock | Upgrade | RestoreStep | SiteAction


class Reply(NamedTuple):
    """The result of an action.

    epoch: the new primary's, after an election or a switchover. is_lost: the election of `ha unlock` was lost.
    """

    succeeded: bool
    why: str = ""
    epoch: Epoch | None = None
    is_lost: bool = False


class Requests:
    """The waiting requests, oldest first. Any thread may call `ask`; the main loop calls the other methods."""

    def __init__(self, wake: Callable[[], None]) -> None:
        self._wake = wake
        self._waiting: deque[tuple[Request, Future[Reply]]] = deque()

    def ask(self, request: Request, within_s: float) -> Reply:
        """Submit a request and wait for the reply. Withdraw it if its action has not begun after `within_s`."""
        reply: Future[Reply] = Future()
        self._waiting.append((request, reply))
        self._wake()
        try:
            return reply.result(within_s)
        except TimeoutError:
            if reply.cancel():
                return Reply(False, f"the agent has been busy for {within_s:.0f} s; nothing was done")
            return reply.result()

    def first(self) -> Request | None:
        """Return the oldest request that has not been withdrawn."""
        while self._waiting and self._waiting[0][1].cancelled():
            self._waiting.popleft()
        return self._waiting[0][0] if self._waiting else None

    def take(self) -> Future[Reply] | None:
        """Remove the request that `first` has returned. Return where its reply goes, or None if it was withdrawn."""
        reply = self._waiting.popleft()[1]
        return reply if reply.set_running_or_notify_cancel() else None
