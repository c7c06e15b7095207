"""For `ha status`: name the `ha unlock` or `ha restore` command that would end a wait for a primary."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Any

from ha.base.settings import Member, Settings
from ha.failover.unlock import decide_unlock
from ha.postgres.monitoring.status import Answers, NodeStatus
from ha.quorum.record import Record
from ha.quorum.recovery import Unlock, WillElect
from ha.quorum.sizes import newest
from ha.quorum.vote_record import quorum_of

__all__ = ["as_recorded", "read_records", "unlock_advice"]


def read_records(responses: Mapping[str, Mapping[str, Any]]) -> dict[str, NodeStatus | None]:
    """Parse the instances' statuses. One that cannot be parsed becomes None, like that of an unreachable instance."""
    statuses: dict[str, NodeStatus | None] = {}
    for name, response in responses.items():
        try:
            statuses[name] = NodeStatus.from_json(response)
        except ValueError:
            statuses[name] = None
    return statuses


def as_recorded(settings: Settings, statuses: Answers) -> Settings:
    """Return the settings with the number of voting instances that this instance's vote record has."""
    own = statuses.get(settings.me)
    return settings.resized((newest(own.vote_record) if own else 0) or len(settings.members))


def unlock_advice(settings: Settings, nodes: Sequence[Mapping[str, Any]]) -> Iterator[str]:
    """Yield what keeps the instances from electing a primary, and the command. Yield nothing if they can elect one."""
    statuses = read_records({str(node["name"]): node for node in nodes})
    voting = [one for one in statuses.values() if one and not settings.member(one.name).is_reader]
    if any(one.primary_in_epoch is not None or one.streaming or one.upgrading for one in voting):
        # There is a primary, even if this pod cannot reach it, or it is down on purpose.
        return
    if all(statuses.values()) and _has_lost_all_data(voting):
        command = "`kube-flask restore --in-place --at latest`"
        remedy = f"restore a backup: {command}" if settings.backup.on else "backups are off"
        yield f"no instance has complete data, so none can become primary; {remedy}"
        return
    fit = [one.name for one in voting if one.in_recovery and not one.why_unfit]
    if not fit:
        yield from _reasons(voting)
    if any(isinstance(_decide(settings, statuses, name, []), WillElect) for name in fit):
        return
    # An instance that is starting will vote soon, so it is never given up.
    for without in ([], [one for one in voting if one.why_unfit and one.has_complete_data]):
        for name in fit:
            if isinstance(plan := _decide(settings, statuses, name, without), Unlock):
                yield from _reasons(without)
                yield _command(settings, name, plan, without)
                return


def _has_lost_all_data(voting: Sequence[NodeStatus]) -> bool:
    """Return whether the volumes are empty or half rewound, and a vote record keeps a new cluster from starting."""
    if any(one.has_complete_data or one.site or one.role == "starting" for one in voting):
        return False
    records = {
        Member(one.name).ordinal: one.vote_record for one in voting if isinstance(one.vote_record, Record)
    }
    # Ordinal 0 writes its record before it creates the first data.
    return any(ordinal or record.highest for ordinal, record in records.items())


def _reasons(statuses: Sequence[NodeStatus]) -> list[str]:
    return [
        f"instance {one.name} cannot become primary: {one.why_unfit}" for one in statuses if one.why_unfit
    ]


def _decide(settings: Settings, statuses: Answers, name: str, without: Sequence[NodeStatus]) -> Unlock | str:
    """Return what `ha unlock` would decide in that instance's pod."""
    own = as_recorded(replace(settings, me=name), statuses)
    return decide_unlock(own, quorum_of(own), statuses, [one.name for one in without])


def _command(settings: Settings, name: str, plan: Unlock, without: Sequence[NodeStatus]) -> str:
    absent = " and ".join(settings.member_at(ordinal).name for ordinal in plan.absent)
    # Not every standby can fetch that WAL: one that has missed an election cannot (failover.md, rule 22).
    repair = "unless the others fetch that WAL within a minute, enlarge a full volume or bring the former primary back"
    remedy = repair if without else "bring enough of them back"
    options = "".join(f" --without {one.name}" for one in without)
    return (
        f"acknowledged writes may be only on {absent}, so no primary is elected: {remedy}. If that is impossible, "
        f"give up those writes: `kube-flask unlock {name}{options}`"
    )
