"""Decide whether an operator may let one instance lead although too few members are left (failover.md, rule 16)."""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping

from ha.base.settings import Settings
from ha.postgres.status import NodeStatus, as_peer
from ha.quorum.record import Quorum
from ha.quorum.recovery import Unlock, may_unlock

__all__ = ["decide_unlock"]


def decide_unlock(
    settings: Settings,
    quorum: Quorum,
    statuses: Mapping[str, NodeStatus | None],
    without: Collection[str] = (),
) -> Unlock | str:
    """Decide by all members' statuses whether `ha unlock` may promote this instance; a silent member is None.

    without: the names of members that a person gives up although they answer.
    """
    names = ({member.name for member in settings.peers} | statuses.keys()) - {settings.me}
    if unknown := sorted(set(without) - names):
        return f"--without {unknown[0]}: the other members are {', '.join(sorted(names))}"
    mine = statuses.get(settings.me)
    if mine is None:
        return f"the agent of {settings.me} does not answer; choose another node"
    peers = [as_peer(told_by, settings.member(name).ordinal) for name, told_by in statuses.items() if told_by]
    others = [peer for peer in peers if peer.ordinal != quorum.ordinal]
    given_up = frozenset(settings.member(name).ordinal for name in without)
    decided = may_unlock(quorum, as_peer(mine, quorum.ordinal), others, given_up)
    if isinstance(decided, Unlock):
        return decided
    # The vote knows ordinals; a person must know a pod.
    return re.sub(r"ordinal (\d+)", lambda match: settings.member_at(int(match[1])).name, decided)
