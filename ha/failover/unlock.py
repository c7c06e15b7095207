"""Decide whether `ha unlock` may promote an instance although the quorum is lost (failover.md, rule 16)."""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping

from ha.base.settings import Settings
from ha.postgres.monitoring.status import NodeStatus, as_peer
from ha.quorum.record import Quorum
from ha.quorum.recovery import Unlock, WillElect, may_unlock

__all__ = ["decide_unlock", "with_names"]


def decide_unlock(
    settings: Settings,
    quorum: Quorum,
    statuses: Mapping[str, NodeStatus | None],
    without: Collection[str] = (),
) -> Unlock | str:
    """Return the voters with which this instance may be promoted, or an error message.

    statuses: of all instances, None for an unreachable one. without: instances that the operator declares failed
    although their agents respond.
    """
    names = ({member.name for member in settings.peers} | statuses.keys()) - {settings.me}
    if unknown := sorted(set(without) - names):
        voting = sorted(name for name in names if not settings.member(name).is_reader)
        return f"--without {unknown[0]}: the other voting instances are {', '.join(voting)}"
    mine = statuses.get(settings.me)
    if mine is None:
        return f"the agent of {settings.me} does not respond; choose another instance"
    peers = [as_peer(status, settings.member(name).ordinal) for name, status in statuses.items() if status]
    others = [peer for peer in peers if peer.ordinal != quorum.ordinal]
    given_up = frozenset(settings.member(name).ordinal for name in without)
    decided = may_unlock(quorum, as_peer(mine, quorum.ordinal), others, given_up)
    return decided if isinstance(decided, Unlock | WillElect) else with_names(settings, decided)


def with_names(settings: Settings, message: str) -> str:
    """Return a message of ha.quorum, which names instances by ordinal, with the names of their pods."""
    return re.sub(r"ordinal (\d+)", lambda match: settings.member_at(int(match[1])).name, message)
