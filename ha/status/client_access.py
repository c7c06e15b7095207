"""Decide whether a new client can log in and commit, through every pooler pod and port."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from ha.status.model import ANSWER_S, Cause, Check, InstanceStatus, Pending, PoolerStatus

__all__ = ["Problem", "access_problems", "connections_line", "limit_warnings"]

type Agents = Sequence[InstanceStatus | PoolerStatus]
COMMIT_LIMIT_S = 10.0
"""Commits that wait for this long count as hanging."""
LAG_LIMIT_BYTES = 10**9
"""A standby that is further behind serves old data and delays a failover. The alerts have the same threshold."""
WARN_AT = 0.8
"""The share of a connection limit from which the status warns. The alerts have the same threshold."""
SESSIONS = "run `kube-flask sessions`"
SUBJECTS = {
    "primary": "the primary {name}",
    "pgpool": "pgpool (port 5432) in {name}",
    "pgbouncer": "PgBouncer (port 6432) in {name}",
}
LIMITS = {
    "primary": "max_connections in postgres.parameters",
    "pgpool": "pgpool.clients_per_s",
    "pgbouncer": "pgpool.pooled_clients",
}
"""The setting that raises each limit."""
LOG = "run `kubectl logs {name}`"
MESSAGES: dict[tuple[str, str], str] = {
    ("", Cause.HANGS): f"has not answered a new client within {ANSWER_S:.0f} s: {LOG}",
    # `kube-flask sessions` needs a login too.
    ("primary", Cause.HANGS): (
        f"has not answered a new client within {ANSWER_S:.0f} s, as with a locked catalog or a login storm: "
        f"{LOG}; `kubectl delete pod {{name}}` ends all its sessions"
    ),
    ("", Cause.FULL): f"is full and refuses new clients{{usage}}: {SESSIONS}, or raise {{setting}}",
    ("primary", Cause.FULL): (
        f"has reached max_connections and refuses new clients{{usage}}: {SESSIONS}, or raise {{setting}}"
    ),
    (
        "primary",
        Cause.CLOSED,
    ): "rejects clients in its pg_hba.conf: if that lasts, run `kubectl delete pod {name}`",
    ("primary", Cause.READ_ONLY): (
        "is read-only, because {detail} has set default_transaction_read_only: reset it there (`kube-flask psql`)"
    ),
    ("primary", Cause.WRAPAROUND): (
        "refuses all writes to avoid a transaction ID wraparound: "
        "remove what holds back VACUUM (runbook WraparoundApproaching)"
    ),
    ("pgpool", Cause.CLOSED): f"admits no logins, because it finds no primary that accepts clients: {LOG}",
    ("pgbouncer", Cause.CLOSED): f"is paused, so its clients wait: {LOG}",
    ("pgbouncer", Cause.DOWN): f"does not answer: {LOG}",
    ("pgbouncer", Cause.NO_SERVER_CONNECTION): (
        f"has no free server connection for {{detail}}: {SESSIONS} and end the long transactions"
    ),
}
"""What follows the subject, by what was checked ("" for all) and the cause."""
OTHER_MESSAGE = f"refuses a new client ({{detail}}): {LOG}"
BY_WORKLOAD = (Cause.FULL, Cause.READ_ONLY, Cause.WRAPAROUND, Cause.NO_SERVER_CONNECTION)


class Problem(NamedTuple):
    """by_workload: clients or their settings cause it, so waiting for the platform would not help."""

    message: str
    by_workload: bool = False


class _Checked(NamedTuple):
    pod: str
    through: str
    check: Check


def _checks(agents: Agents) -> Iterator[_Checked]:
    for agent in agents:
        for through in SUBJECTS:
            if check := agent.serving.checks.get(through):
                yield _Checked(agent.name, through, check)


def access_problems(instances: Sequence[InstanceStatus], poolers: Sequence[PoolerStatus]) -> list[Problem]:
    """Return why a new client cannot log in, commit, or read recent data from a standby."""
    agents: Agents = [*instances, *poolers]
    failed = [checked for checked in _checks(agents) if checked.check.cause]
    if any(through == "primary" and check.cause in (Cause.FULL, Cause.HANGS) for _, through, check in failed):
        # The poolers' own logins then fail or wait for the same reason.
        consequences = (Cause.HANGS, Cause.REFUSED)
        failed = [
            each for each in failed if each.through == "primary" or each.check.cause not in consequences
        ]
    unchecked = [
        f"{agent.name} has not reported whether clients can log in ({agent.serving.error}): "
        + LOG.format(name=agent.name)
        for agent in agents
        if agent.serving.error
    ]
    primaries = [instance for instance in instances if instance.is_primary]
    commits = filter(None, map(_why_no_commit, primaries))
    pending = [_unfinished(primary.pending) for primary in primaries if primary.pending.count]
    # The primary also lists logical subscribers and backup tools, under any name.
    names = {instance.name for instance in instances}
    behind = [
        Problem(f"instance {replica.name} has {lag / 1e9:.1f} GB of WAL to replay", by_workload=True)
        for primary in primaries
        for replica in primary.replicas
        if replica.name in names and (lag := replica.lag_bytes or 0) > LAG_LIMIT_BYTES
    ]
    return [*map(Problem, commits), *map(_problem, failed), *map(Problem, [*unchecked, *pending]), *behind]


def _problem(checked: _Checked) -> Problem:
    name, through, check = checked
    cause = check.cause or ""
    text = MESSAGES.get((through, cause)) or MESSAGES.get(("", cause), OTHER_MESSAGE)
    usage = f" ({check.used} of {check.limit} connections)" if check.limit else ""
    values = {"name": name, "usage": usage, "setting": LIMITS[through], "detail": check.detail or cause}
    return Problem(f"{SUBJECTS[through]} {text}".format(**values), cause in BY_WORKLOAD)


def _unfinished(pending: Pending) -> str:
    more = f" and {pending.count - len(pending.first)} more" if pending.count > len(pending.first) else ""
    return f"the primary is still setting up {', '.join(pending.first)}{more}"


def _why_no_commit(primary: InstanceStatus) -> str | None:
    needed = primary.started_with // 2
    able = sum(replica.sync_state in ("sync", "quorum") for replica in primary.replicas)
    # A primary that answers late reports no standbys, but still counts those that acknowledge.
    if max(able, primary.confirming) < needed:
        return (
            f"commits hang on {primary.name}, because {able} standbys acknowledge them and {needed} must: "
            "bring a standby back (`kube-flask status` says why a pod does not start)"
        )
    if primary.commit_wait_s >= COMMIT_LIMIT_S:
        return (
            f"commits on {primary.name} have waited for {primary.commit_wait_s:.0f} s: its disk or the standbys are "
            f"stalled or overloaded; {SESSIONS} and look for a bulk load"
        )
    return None


def limit_warnings(agents: Agents) -> list[str]:
    """Return a warning for each connection limit that is nearly reached."""
    return [
        f"{SUBJECTS[through].format(name=name)} has {check.used} of {check.limit} connections in use: "
        f"{SESSIONS}, or raise {LIMITS[through]}"
        for name, through, check in _checks(agents)
        if check.cause != Cause.FULL and check.limit and check.used > WARN_AT * check.limit
    ]


def connections_line(instances: Sequence[InstanceStatus]) -> str | None:
    """Return the line about the primary's connections, if it has reported them."""
    lines = (
        f"primary {name}: {check.used} of {check.limit} connections in use"
        for name, _, check in _checks(instances)
        if check.limit
    )
    return next(lines, None)
