"""Formats the output of `kube-flask sessions`. Each table has a fixed largest size, however many sessions there are."""

from collections import Counter
from collections.abc import Iterator, Sequence

from kube_flask.commands.sessions import session_summary as summary
from kube_flask.installation.activity import CLIENT, Activity, Session
from kube_flask.installation.plain_text import columns, one_line
from kube_flask.installation.pooler_clients import Pooler

__all__ = ["duration", "instance_lines", "pooler_lines", "session_lines"]

GROUPS, ROWS, WAITERS = 12, 5, 3
"""How many rows are shown: of the groups, of each other table, and of the sessions behind one blocker."""
SESSION_HEADER = ("PID", "ROLE", "DATABASE", "APPLICATION", "STATE", "CLIENT", "QUERY")
NAME_WIDTH = 32


def duration(seconds: float | None) -> str:
    """Format a time span in one unit."""
    if seconds is None:
        return "-"
    for unit, size in (("d", 86400), ("h", 3600), ("min", 60)):
        if seconds >= 2 * size:
            return f"{seconds / size:.0f} {unit}"
    return f"{max(seconds, 0):.0f} s"


def instance_lines(activity: Activity, role: str) -> Iterator[str]:
    """Yield the connections, the oldest transactions and the lock waits of one instance."""
    sessions, reserved = summary.clients(activity), activity.instance.reserved_slots
    limit = activity.max_connections - reserved
    yield (
        f"{activity.instance.name} ({role}): {len(sessions)} of {limit} connections{_full(len(sessions), limit)}, "
        f"{sum(one.is_platform for one in sessions)} of them kube-flask's own "
        f"(max_connections {activity.max_connections}, {reserved} reserved)"
    )
    for one in summary.limits_in_use(activity)[:ROWS]:
        name = one_line(one.name, NAME_WIDTH)
        yield f"  {one.kind} {name}: {one.used} of {one.limit} connections{_full(one.used, one.limit)}"
    if hanging := [
        one for one in activity.sessions if one.wait_event == "SyncRep" and (one.state_s or 0) >= 1
    ]:
        yield f"  commits that wait for a standby's acknowledgement: {len(hanging)}"
    yield from _groups(summary.groups(sessions))
    oldest = summary.oldest_transactions(activity.sessions)
    rows = [(duration(one.transaction_s), *_cells(one)) for one in oldest]
    yield from _table("Oldest transactions", ("AGE", *SESSION_HEADER), rows)
    prepared = [
        (duration(one["age_s"]), one["role"], one["database"], one["gid"]) for one in activity.prepared
    ]
    yield from _table("Prepared transactions", ("AGE", "ROLE", "DATABASE", "GID"), prepared, width=200)
    yield from _lock_waits(summary.blockers(activity.sessions))


def pooler_lines(poolers: Sequence[Pooler]) -> Iterator[str]:
    """Yield the clients of each pooler against its limit."""
    rows = [("POD", "POOLER", "CLIENTS", "WAITING", "FROM")]
    for one in (pooler for pooler in poolers if not pooler.error):
        used = one.clients.total()
        waiting = str(one.waiting) if one.program == "PgBouncer" else "-"
        clients = f"{used} of {one.limit}{_full(used, one.limit)}"
        rows.append((one.pod.name, one.program, clients, waiting, _most_common(one.clients, 2)))
    if poolers:
        yield "Poolers"
    if rows[1:]:
        yield from columns(rows)
    for one in (pooler for pooler in poolers if pooler.error):
        yield f"  {one.pod.name}: {one.program} is not available: {one_line(one.error, 200)}"


def session_lines(session: Session) -> list[str]:
    """Describe one session in full."""
    rows = (
        ("role", session.role),
        ("database", session.database),
        ("application", session.application),
        ("client", _client(session)),
        ("connected at", session.started),
        ("state", f"{_state(session)} for {duration(session.state_s)}"),
        ("transaction age", duration(session.transaction_s)),
        ("last query", session.query),
    )
    return columns(rows, width=1000)


def _groups(groups: Sequence[Sequence[Session]]) -> Iterator[str]:
    if not groups:
        return
    rows: list[Sequence[object]] = [
        ("SESSIONS", "ROLE", "DATABASE", "APPLICATION", "STATE", "LONGEST", "VIA", "CLIENTS", "PIDS")
    ]
    for group in groups[:GROUPS]:
        first = group[0]
        addresses = Counter(one.origin.client for one in group if one.origin.client)
        pids = " ".join(str(one.pid) for one in group[:2]) + (" …" if group[2:] else "")
        state = first.state, duration(first.state_s)
        rows.append((len(group), *_names(first), *state, first.origin.via, _most_common(addresses, 1), pids))
    yield ""
    yield from columns(rows)
    if rest := groups[GROUPS:]:
        roles = Counter(one_line(one.role, NAME_WIDTH) for group in rest for one in group)
        yield f"  and {roles.total()} sessions in smaller groups, of the roles {_most_common(roles, 3)}"


def _lock_waits(blockers: Sequence[summary.Blocker]) -> Iterator[str]:
    if not blockers:
        return
    rows: list[Sequence[object]] = [("", *SESSION_HEADER)]
    blank = [""] * (len(SESSION_HEADER) - 1)
    for blocker in blockers[:ROWS]:
        unknown = "prepared" if blocker.pid == summary.PREPARED else blocker.pid
        cells = _cells(blocker.session) if blocker.session else (unknown, *blank)
        rows.append((f"blocks {len(blocker.waiting)}", *cells))
        rows += [(f"└ waits {duration(one.state_s)}", *_cells(one)) for one in blocker.waiting[:WAITERS]]
        if more := len(blocker.waiting[WAITERS:]):
            rows.append((f"└ {more} more", "", *blank))
    yield from ("", "  Lock waits", *columns(rows))
    if more := len(blockers[ROWS:]):
        yield f"  and {more} more that block others"


def _table(
    title: str, header: Sequence[str], rows: Sequence[Sequence[object]], width: int = 64
) -> Iterator[str]:
    if rows:
        yield from ("", f"  {title}", *columns([header, *rows[:ROWS]], width))
    if more := len(rows[ROWS:]):
        yield f"  and {more} more"


def _cells(session: Session) -> tuple[object, ...]:
    return session.pid, *_names(session), _state(session), _client(session), session.query


def _names(session: Session) -> list[str]:
    application = session.application if session.backend_type == CLIENT else f"({session.backend_type})"
    return [one_line(name, NAME_WIDTH) or "-" for name in (session.role, session.database, application)]


def _state(session: Session) -> str:
    return "waits for a standby" if session.wait_event == "SyncRep" else session.state


def _client(session: Session) -> str:
    origin = session.origin
    if origin.via in ("direct", "socket"):
        return origin.client or "local"
    return f"{origin.client} via {origin.via}".strip()


def _most_common(counts: Counter[str], most: int) -> str:
    named = ", ".join(f"{name} ({count})" for name, count in counts.most_common(most))
    return f"{named}, {len(counts) - most} more" if len(counts) > most else named or "-"


def _full(used: int, limit: int) -> str:
    return " (FULL)" if used >= limit else ""
