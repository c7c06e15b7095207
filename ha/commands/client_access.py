"""The part of `ha status` that asks whether a new client can log in and commit, through every pooler pod and port."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from http import HTTPStatus
from typing import Any, NamedTuple

from ha.base.settings import Settings
from ha.net.http import RequestError, call
from ha.postgres.monitoring.serving import ANSWER_S, COMMIT_LIMIT_S, Cause

__all__ = ["Problem", "access_problems", "connections_line", "limit_warnings", "with_checks"]

AgentStatus = Mapping[str, Any]
REQUEST_S = ANSWER_S + 1.5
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
    ("pgpool", Cause.CLOSED): f"admits no logins, because it finds no primary that accepts clients: {LOG}",
    ("pgbouncer", Cause.CLOSED): f"is paused, so its clients wait: {LOG}",
    ("pgbouncer", Cause.DOWN): f"does not answer: {LOG}",
    ("pgbouncer", Cause.NO_SERVER_CONNECTION): (
        f"has no free server connection for {{detail}}: {SESSIONS} and end the long transactions"
    ),
}
"""What follows the subject, by what was checked ("" for all) and the cause."""
OTHER_MESSAGE = f"refuses a new client ({{detail}}): {LOG}"
BY_WORKLOAD = (Cause.FULL, Cause.READ_ONLY, Cause.NO_SERVER_CONNECTION)


class Problem(NamedTuple):
    """by_workload: clients or their settings cause it, so waiting for the platform would not help."""

    message: str
    by_workload: bool = False


def with_checks(
    settings: Settings, agents: Sequence[AgentStatus], hosts: Mapping[str, str]
) -> list[AgentStatus]:
    """Have the agents at `hosts`, by name, try new logins. Return all statuses, with the results under `serving`."""

    def checked(agent: AgentStatus) -> AgentStatus:
        host = hosts.get(agent["name"])
        return {**agent, "serving": _check(settings, host, agent)} if host and "error" not in agent else agent

    with ThreadPoolExecutor(len(agents) or 1) as threads:
        return list(threads.map(checked, agents))


def _check(settings: Settings, host: str, agent: AgentStatus) -> Mapping[str, Any]:
    is_pooler = "role" not in agent
    try:
        answer = call("GET", settings, host, "serving", REQUEST_S)
        if answer.status_code == HTTPStatus.NOT_FOUND:
            return _of_older_pooler(settings, host, agent) if is_pooler else {}
        answer.raise_for_status()
        return dict(answer.json())
    except (RequestError, ValueError) as error:
        return {"error": str(error)}


def _of_older_pooler(settings: Settings, host: str, pool: AgentStatus) -> dict[str, Any]:
    """Infer the results for an agent up to release 0.15, which tries no logins. Raises RequestError."""
    crowd, answers = pool.get("crowd") or {}, (pool.get("facts") or {}).get("nodes", ())
    pgpool = {"used": crowd.get("clients", 0), "limit": crowd.get("places", 0)}
    # A primary that only answers late is missing here, and keeps its clients.
    primaries = [one for one in answers if one.get("in_recovery") is False]
    if primaries and not any(
        one["name"] == pool.get("truth") and one.get("is_open", True) for one in primaries
    ):
        pgpool["cause"] = Cause.CLOSED
    elif 0 < pgpool["limit"] <= pgpool["used"]:
        pgpool["cause"] = Cause.FULL
    code = call("GET", settings, host, "pooled", REQUEST_S).status_code if settings.pooled else None
    is_down = code == HTTPStatus.SERVICE_UNAVAILABLE
    return {"pgpool": pgpool, **({"pgbouncer": {"cause": Cause.DOWN}} if is_down else {})}


def _verdicts(agents: Sequence[AgentStatus]) -> Iterator[tuple[str, str, Mapping[str, Any]]]:
    """Yield the pod, what was checked, and the result."""
    for agent in agents:
        for through in SUBJECTS:
            if verdict := agent.get("serving", {}).get(through):
                yield agent["name"], through, verdict


def access_problems(nodes: Sequence[AgentStatus], pools: Sequence[AgentStatus]) -> list[Problem]:
    """Return why a new client cannot log in or commit. The statuses are those that `with_checks` returns."""
    agents = [*nodes, *pools]
    failed = [one for one in _verdicts(agents) if one[2].get("cause")]
    if any(through == "primary" and one["cause"] in (Cause.FULL, Cause.HANGS) for _, through, one in failed):
        # The poolers' own logins then fail or wait for the same reason.
        consequences = (Cause.HANGS, Cause.REFUSED)
        failed = [one for one in failed if one[1] == "primary" or one[2]["cause"] not in consequences]
    unchecked = [
        Problem(f"{one['name']} has not reported whether clients can log in ({error}): {LOG.format(**one)}")
        for one in agents
        if (error := one.get("serving", {}).get("error"))
    ]
    commits = [Problem(why) for one in nodes if one.get("role") == "primary" and (why := _why_no_commit(one))]
    return [*commits, *(_problem(*one) for one in failed), *unchecked]


def _problem(name: str, through: str, verdict: Mapping[str, Any]) -> Problem:
    cause = verdict["cause"]
    text = MESSAGES.get((through, cause)) or MESSAGES.get(("", cause), OTHER_MESSAGE)
    usage = f" ({verdict['used']} of {verdict['limit']} connections)" if verdict.get("limit") else ""
    values = {
        "name": name,
        "usage": usage,
        "setting": LIMITS[through],
        "detail": verdict.get("detail") or cause,
    }
    return Problem(f"{SUBJECTS[through]} {text}".format(**values), cause in BY_WORKLOAD)


def _why_no_commit(primary: AgentStatus) -> str | None:
    name, needed = primary["name"], primary.get("started_with", 0) // 2
    able = sum(one["sync_state"] in ("sync", "quorum") for one in primary.get("replicas", ()))
    # A primary that answers late reports no standbys, but still counts those that acknowledge.
    if max(able, primary.get("confirming", 0)) < needed:
        return (
            f"commits hang on {name}, because {able} standbys acknowledge them and {needed} must: "
            "bring a standby back (`kube-flask status` says why a pod does not start)"
        )
    if (wait_s := primary.get("commit_wait_s", 0)) >= COMMIT_LIMIT_S:
        return (
            f"commits on {name} have waited for {wait_s:.0f} s: its disk or the standbys are stalled or overloaded; "
            f"{SESSIONS} and look for a bulk load"
        )
    return None


def limit_warnings(agents: Sequence[AgentStatus]) -> list[str]:
    """Return a warning for each connection limit that is nearly reached."""
    return [
        f"{SUBJECTS[through].format(name=name)} has {verdict['used']} of {verdict['limit']} connections in use: "
        f"{SESSIONS}, or raise {LIMITS[through]}"
        for name, through, verdict in _verdicts(agents)
        if verdict.get("cause") != Cause.FULL
        and verdict.get("used", 0) > WARN_AT * verdict.get("limit", 0) > 0
    ]


def connections_line(nodes: Sequence[AgentStatus]) -> str | None:
    """Return the line about the primary's connections, if it has reported them."""
    lines = (
        f"primary {name}: {verdict['used']} of {verdict['limit']} connections in use"
        for name, _, verdict in _verdicts(nodes)
        if verdict.get("limit")
    )
    return next(lines, None)
