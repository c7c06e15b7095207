"""Groups an instance's sessions, and finds the oldest transactions and the sessions that block others."""

from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from kube_flask.installation.activity import CLIENT, Activity, Session

__all__ = [
    "Blocker",
    "Limit",
    "blockers",
    "clients",
    "groups",
    "instance_to_act_on",
    "limits_in_use",
    "oldest_transactions",
]

PREPARED = 0
"""The pid by which pg_blocking_pids() reports a prepared transaction."""


@dataclass(frozen=True)
class Limit:
    """The CONNECTION LIMIT of a role or a database."""

    kind: str
    name: str
    used: int
    limit: int


@dataclass(frozen=True)
class Blocker:
    """The head of a lock queue. `session` is None for a prepared transaction, or if the session has just closed."""

    pid: int
    session: Session | None
    waiting: Sequence[Session]
    """The sessions that wait for it, also through other sessions, with the longest wait first."""


def clients(activity: Activity) -> list[Session]:
    """Return the sessions that count against max_connections."""
    return [one for one in activity.sessions if one.backend_type == CLIENT]


def groups(sessions: Iterable[Session]) -> list[list[Session]]:
    """Group users' sessions by role, database, application, state and origin. The largest group is first.

    Within a group, the session that has been in its state the longest is first.
    """
    found: defaultdict[tuple[str, ...], list[Session]] = defaultdict(list)
    for one in _longest_first(sessions):
        if not one.is_platform:
            found[one.role, one.database, one.application, one.state, one.origin.via].append(one)
    return sorted(found.values(), key=len, reverse=True)


def limits_in_use(activity: Activity) -> list[Limit]:
    """Return the limits of the roles and databases that have sessions, the fullest first."""
    sessions = clients(activity)
    kinds = (
        ("role", activity.role_limits, Counter(one.role for one in sessions)),
        ("database", activity.database_limits, Counter(one.database for one in sessions)),
    )
    found = [
        Limit(kind, name, used[name], limit)
        for kind, limits, used in kinds
        for name, limit in limits.items()
        if used[name]
    ]
    return sorted(found, key=lambda one: one.limit / one.used)


def oldest_transactions(sessions: Iterable[Session]) -> list[Session]:
    """Return the sessions in a transaction, oldest first, without the platform's short queries."""
    found = [
        one
        for one in sessions
        if one.transaction_s is not None and (one.transaction_s >= 1 or not one.is_platform)
    ]
    return sorted(found, key=lambda one: -(one.transaction_s or 0))


def blockers(sessions: Sequence[Session]) -> list[Blocker]:
    """Return those who block others and wait for no lock themselves. Whoever blocks the most is first."""
    by_pid = {one.pid: one for one in sessions}
    waiters: defaultdict[int, set[int]] = defaultdict(set)
    for one in sessions:
        for pid in one.blocked_by:
            waiters[pid].add(one.pid)
    found = []
    listed: set[int] = set()
    heads = {pid for pid in waiters if pid not in by_pid or not by_pid[pid].blocked_by}
    # A deadlock has no head, so one of its sessions stands for it.
    for pid in (*sorted(heads), *sorted(waiters.keys() - heads)):
        if pid not in listed:
            behind = _behind(pid, waiters)
            listed |= behind
            found.append(
                Blocker(pid, by_pid.get(pid), _longest_first(by_pid[each] for each in sorted(behind)))
            )
    return sorted(found, key=lambda one: -len(one.waiting))


def instance_to_act_on(activities: Sequence[Activity]) -> str | None:
    """Return the first instance with lock waits, or else the first with clients."""
    with_clients = [one for one in activities if groups(one.sessions)]
    with_lock_waits = [one for one in with_clients if blockers(one.sessions)]
    return next((one.instance.name for one in with_lock_waits or with_clients), None)


def _behind(head: int, waiters: dict[int, set[int]]) -> set[int]:
    """Return the pids that wait for `head`, directly or through others."""
    seen, pending = {head}, [head]
    while pending:
        new = waiters.get(pending.pop(), set()) - seen
        seen |= new
        pending += new
    return seen - {head}


def _longest_first(sessions: Iterable[Session]) -> list[Session]:
    return sorted(sessions, key=lambda one: -(one.state_s or 0))
