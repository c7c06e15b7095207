"""For `ha status`: name the `ha unlock` command that would end a wait for a primary."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Any

from ha.base.settings import Settings
from ha.failover.unlock import decide_unlock
from ha.postgres.monitoring.status import NodeStatus
from ha.quorum.recovery import WILL_ELECT, Unlock
from ha.quorum.sizes import newest
from ha.quorum.vote_record import quorum_of

__all__ = ["read_records", "unlock_advice"]

Statuses = Mapping[str, NodeStatus | None]


def read_records(responses: Mapping[str, Mapping[str, Any]]) -> dict[str, NodeStatus | None]:
    """Parse the instances' statuses. One that cannot be parsed becomes None, like that of an unreachable instance."""
    statuses: dict[str, NodeStatus | None] = {}
    for name, response in responses.items():
        try:
            statuses[name] = NodeStatus.from_json(response)
        except ValueError:
            statuses[name] = None
    return statuses


def unlock_advice(settings: Settings, nodes: Sequence[Mapping[str, Any]]) -> Iterator[str]:
    """Yield what keeps the instances from electing a primary, and the command. Yield nothing if they can elect one."""
    statuses = read_records({str(node["name"]): node for node in nodes})
    voting = [one for one in statuses.values() if one and not settings.member(one.name).is_reader]
    if any(one.leads is not None or one.streaming or one.upgrading for one in voting):
        # There is a primary, even if this pod cannot reach it, or it is down on purpose.
        return
    fit = [one.name for one in voting if one.in_recovery and not one.why_unfit]
    if not fit:
        yield from _reasons(voting)
    if any(WILL_ELECT in str(_decide(settings, statuses, name, [])) for name in fit):
        return
    # An instance that is starting will vote soon, so it is never given up.
    for without in ([], [one for one in voting if one.why_unfit and one.whole]):
        for name in fit:
            if isinstance(plan := _decide(settings, statuses, name, without), Unlock):
                yield from _reasons(without)
                yield _command(settings, name, plan, without)
                return


def _reasons(statuses: Sequence[NodeStatus]) -> list[str]:
    return [
        f"instance {one.name} cannot become primary: {one.why_unfit}" for one in statuses if one.why_unfit
    ]


def _decide(settings: Settings, statuses: Statuses, name: str, without: Sequence[NodeStatus]) -> Unlock | str:
    """Return what `ha unlock` would decide in that instance's pod."""
    status = statuses[name]
    own = replace(settings, me=name).resized(
        (newest(status.memory) if status else 0) or len(settings.members)
    )
    return decide_unlock(own, quorum_of(own), statuses, [one.name for one in without])


def _command(settings: Settings, name: str, plan: Unlock, without: Sequence[NodeStatus]) -> str:
    absent = " and ".join(settings.member_at(ordinal).name for ordinal in plan.absent)
    remedy = "wait until the others have fetched that WAL" if without else "bring enough of them back"
    options = "".join(f" --without {one.name}" for one in without)
    return (
        f"acknowledged writes may be only on {absent}, so no primary is elected: {remedy}. If that is impossible, "
        f"give up those writes: kubectl -n {settings.namespace} exec -it {name} -- ha unlock{options}"
    )
