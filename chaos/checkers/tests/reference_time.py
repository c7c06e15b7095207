"""Slow, obvious reference checkers for time: which instance was primary when, and how long clients waited.

A term is the pair of epoch and PostgreSQL timeline. The epoch is a counter that the cluster raises for each new
primary. A primary is deposed once another one has replaced it.
"""

import math
from collections.abc import Sequence

from chaos.checkers.tests.reference import Events, in_time, present, rows, run_of, table
from kube_flask.chaos.events import Decision, FaultMark, Operation, Read, Sample, Status

Reign = tuple[tuple[int, int], str, float]


def samples(events: Events) -> list[Sample]:
    members = run_of(events).members
    found = in_time([e for e in events if isinstance(e, Sample) and e.member in members])
    return [s for s in found if isinstance(s, Sample)]


def term(events: Events, sample: Sample) -> tuple[int, int]:
    claims = [s for s in samples(events) if s.role == "primary"]

    def epoch(of: Sample) -> int | None:
        same = [s for s in claims if (s.member, s.timeline) == (of.member, of.timeline)]
        return next((s.epoch for s in (of, *same) if s.epoch is not None), None)

    if any(s.epoch is None and epoch(s) is None for s in claims):
        return (0, sample.timeline)
    return (epoch(sample) or 0, sample.timeline)


def primaries(events: Events, until: float) -> list[Reign]:
    found: list[Reign] = []
    claims = [s for s in samples(events) if s.role == "primary" and s.at <= until]
    for number, s in enumerate(claims):
        if all(term(events, earlier) < term(events, s) for earlier in claims[:number]):
            found.append((term(events, s), s.member, s.at))
    return found


def struck(events: Events, member: str, asked: float) -> float:
    """Return the time of the fault after which a deposed primary had to stop answering."""
    seen = primaries(events, asked)
    since, began = math.inf, -math.inf
    if any(who == member for _, who, _ in seen):
        began = max(at for _, who, at in seen if who == member)
        since = min((at for number, (_, _, at) in enumerate(seen) if is_last_of(seen[number:], member)))
    else:
        claims = [s for s in samples(events) if s.role == "primary" and s.member == member and s.at <= asked]
        first = {term(events, s): s.at for s in reversed(claims)}
        newest = max(first, key=lambda claimed: (first[claimed], claimed), default=(0, 0))
        began = first.get(newest, -math.inf)
        since = min(at for claimed, _, at in seen if claimed >= newest)
    injected = [e.at for e in events if isinstance(e, FaultMark) and e.action == "inject"]
    struck_at = [at for at in injected if began <= at <= since]
    marks = [e for e in events if isinstance(e, FaultMark) and e.action == "inject"]
    if not struck_at or {e.name for e in marks if e.at == max(struck_at)} == {"link-lossy"}:
        return since
    return max([*struck_at, *confirmed(events, member, since)])


def confirmed(events: Events, member: str, until: float) -> list[float]:
    """Return the send times of the writes that an instance acknowledged.

    With synchronous replication, each shows that the instance was still in contact with a standby after that time.
    """
    if not run_of(events).sync_standbys:
        return []
    acked = [e for e in events if isinstance(e, Operation) and e.outcome == "ok" and e.server == member]
    return [e.sent for e in acked if e.sent <= until and e.workload[-6:] != "@retry" and e.error == ""]


def is_last_of(seen: Sequence[Reign], member: str) -> bool:
    return all(other != member for _, other, _ in seen)


def deposed(events: Events) -> list[tuple[str, float]]:
    """Return every answer of a deposed primary, with the seconds since the fault."""
    wrong = []
    for s in samples(events):
        if s.role == "primary":
            newest, who, _ = primaries(events, s.at)[-1]
            if who != s.member and term(events, s) <= newest:
                wrong.append((s.member, awake(events, s.member, struck(events, s.member, s.at), s.at)))
    late = [a for a in events if isinstance(a, Operation | Read) and usurped(events, a)]
    return wrong + [
        (a.server, awake(events, a.server, struck(events, a.server, a.sent), a.completed)) for a in late
    ]


def awake(events: Events, member: str, begin: float, end: float) -> float:
    """Return the seconds of an interval in which an instance's node was not frozen."""
    own = {s.at for s in samples(events) if s.member == member and s.where == "node"}
    left = end - begin
    for slept in own:
        woke = min((at for at in own if at > slept), default=slept)
        frozen = any(mark.name == "node-paused" for mark in present(events, slept, woke))
        if frozen and woke - slept > 2.0:
            left -= max(0.0, min(woke, end) - max(slept, begin))
    return left


def usurped(events: Events, a: Operation | Read) -> bool:
    seen = primaries(events, a.sent)
    if a.outcome != "ok" or a.server not in run_of(events).members:
        return False
    if not seen or seen[-1][1] == a.server:
        return False
    after = [s for s in samples(events) if s.member == a.server and s.at >= a.completed]
    before = [s for s in samples(events) if s.member == a.server and s.at <= a.sent]
    for s in after:
        if s.role == "primary" and term(events, s) > seen[-1][0]:
            return False
        if s.role != "silent":
            break
    if isinstance(a, Operation):
        return True
    if after and after[0].role == "standby":
        return False
    answered = [s.role for s in before if s.role != "silent"]
    return answered[-1:] == ["primary"]


def deposed_answer(events: Events) -> tuple[list[tuple[str, float]], dict[str, float]]:
    found = deposed(events)
    bound = run_of(events).bounds.get("deposed", math.inf)
    figure = max([took for _, took in found], default=0.0)
    known = len(primaries(events, math.inf)) > 1 or figure
    return [each for each in found if each[1] > bound], {"deposed_s": figure} if known else {}


def failover(events: Events) -> list[object]:
    allowed = run_of(events).bounds.get("failovers", math.inf)
    samples = sorted((e for e in events if isinstance(e, Sample) and e.role == "primary"), key=lambda s: s.at)
    epochs = [(s.at, s.epoch) for s in samples if s.epoch is not None]
    new = [at for n, (at, epoch) in enumerate(epochs) if n and all(epoch > e for _, e in epochs[:n])]
    stands = [e.at for e in events if isinstance(e, Decision) and "decision stand" in e.text]
    return [
        *(at for n, at in enumerate(new) if n >= allowed),
        *(at for at in stands if sum(done < at for done in new) >= allowed),
    ]


def _removals(events: Events) -> list[Decision]:
    return [e for e in events if isinstance(e, Decision) and "decision remove" in e.text]


def removal(events: Events) -> list[Decision]:
    removed = _removals(events)
    return removed if len(removed) > run_of(events).bounds.get("removals", math.inf) else []


def recovery(events: Events) -> tuple[list[str], dict[str, float]]:
    faults = [e.at for e in events if isinstance(e, FaultMark) and e.action == "inject"]
    figures = {}
    for name, workloads in (
        ("recovery.connections", ("application", "application-read")),
        ("recovery.sessions", ("application-session",)),
        ("recovery.http", ("todos-application",)),
    ):
        attempts = [e for e in events if isinstance(e, Operation | Read) and e.workload in workloads]
        if faults and attempts:
            bad = [e for e in attempts if e.outcome != "ok" or e.completed - e.intended > 2]
            end = max(faults + [e.completed if "sessions" in name else e.sent for e in bad])
            works = any(e.sent > end for e in attempts if e not in bad)
            figures[name] = end - max(faults) if works else math.inf
    late = [name for name, took in figures.items() if took > run_of(events).bounds.get(name, math.inf)]
    if faults and (last := max([e.at for e in _removals(events)], default=-1) - max(faults)) > 0:
        figures["until.removed"] = last
    return late, figures


def ended_session(events: Events) -> list[Operation]:
    ended = [e for e in events if isinstance(e, Operation) and "session ended" in e.error]
    return ended if len(ended) > run_of(events).bounds.get("ended_sessions", math.inf) else []


def bulk_load(events: Events) -> list[Operation]:
    return [e for e in events if isinstance(e, Operation) and "bulk@" in e.workload and e.outcome != "ok"]


def promotion(events: Events) -> list[object]:
    said = [e for e in events if isinstance(e, Decision)]
    ended = [e for e in said if "decision step down" in e.text or "decision end primary" in e.text]
    changed = [*primaries(events, math.inf)[1:], *ended]
    return changed if len(changed) > run_of(events).bounds.get("promotions", math.inf) else []


def newest(events: Events) -> str | None:
    """Return the instance that acknowledged last in the highest term with any acknowledgement."""
    claims = [s for s in samples(events) if s.role == "primary"]
    for wanted in sorted({term(events, s) for s in claims}, reverse=True):
        last: tuple[float, str] | None = None
        for member in run_of(events).members:
            of_it = [s for s in claims if s.member == member and term(events, s) == wanted]
            if not of_it:
                continue
            unseen = max(
                [s.at for s in samples(events) if s.member == member and s.at < of_it[0].at],
                default=-math.inf,
            )
            for e in events:
                if not isinstance(e, Operation) or e.outcome != "ok" or e.server != member:
                    continue
                if e.completed > unseen and (last is None or e.completed > last[0]):
                    last = (e.completed, member)
        if last:
            return last[1]
    return primaries(events, math.inf)[-1][1] if claims else None


def outside_newest_history(events: Events) -> list[str]:
    wrong = []
    for e in events:
        if isinstance(e, Operation) and e.outcome == "ok":
            held = rows(events, newest(events) or "nobody", table(e.workload))
            if held is not None and e.value not in held:
                wrong.append(e.value)
    return wrong


def gaps(
    events: Events, kind: type[Operation] | type[Read], gap: str
) -> tuple[list[object], dict[str, float]]:
    wrong: list[object] = []
    figures = {}
    run = run_of(events)
    for name in {e.workload for e in events if isinstance(e, kind) and "@" not in e.workload}:
        attempts = [e for e in events if isinstance(e, kind) and e.workload == name]
        found = silences(events, attempts)
        if not found:
            continue
        longest = max(end - begin for begin, end in found)
        begin, end = next((b, e) for b, e in found if e - b == longest)
        figures[f"{gap}.{name}"] = longest
        injects = [e.at for e in events if isinstance(e, FaultMark) and e.action == "inject"]
        if any(isinstance(e, FaultMark) for e in events):
            within = [at for at in injects if begin <= at < end]
            figures[f"rto.{name}"] = end - min(within, default=begin)
        bound = run.bounds.get(f"{gap}.{name}", run.bounds.get(gap, math.inf))
        for begin, end in found:
            if end == math.inf or (end - begin > bound and len(present(events, begin, end)) <= 1):
                wrong.append((name, begin, end))
    return wrong, figures


def silences(events: Events, attempts: Sequence[Operation | Read]) -> list[tuple[float, float]]:
    acks = sorted(a.completed for a in attempts if a.outcome == "ok")
    marks = [e for e in events if isinstance(e, FaultMark)]
    injects = [e.at for e in marks if e.action == "inject"]
    begin = min(injects, default=-math.inf)
    if not acks:
        return []
    found = [(acks[n - 1], acks[n]) for n in range(1, len(acks)) if acks[n] > begin]
    over = max([mark.at for mark in marks], default=math.inf)
    tried_after = [a for a in attempts if a.sent > over]
    served_after = any(a.outcome == "ok" for a in tried_after)
    dead = bool(injects) and all(ack <= max(injects) for ack in acks)
    end = max(a.completed for a in attempts)
    _, answered, outcome = max((a.sent, a.completed, a.outcome) for a in attempts)
    if outcome == "ok":
        found, end = [one for one in found if one[1] <= answered], answered
    if dead or (tried_after and not served_after):
        found.append((acks[-1], math.inf))
    elif end > acks[-1] and end > begin:
        found.append((acks[-1], end))
    return found


def false_healthy(events: Events) -> list[Status]:
    sql = [
        e
        for e in events
        if isinstance(e, Operation | Read) and "@" not in e.workload and table(e.workload) == "ledger"
    ]
    logins = {e.workload for e in sql if e.workload.split("-")[-1] not in ("session", "patient")}
    groups = [[e for e in sql if e.workload == name] for name in logins] or [sql]

    def fails_throughout(group: Sequence[Operation | Read], since: float, until: float) -> bool:
        successes = [e.completed for e in group if e.outcome == "ok"]
        before = max((at for at in successes if at <= since), default=-math.inf)
        after = min((at for at in successes if at > since), default=math.inf)
        starts, evidence = [], []
        for e in group:
            hung = e.completed - e.sent > 5
            if before <= e.sent < after and (hung or e.outcome != "ok"):
                starts.append(e.sent)
                evidence.append(min(e.completed, after) if hung else e.sent)
        if not starts or min(starts) > since or max(evidence) < until:
            return False
        return not any("control-plane" in mark.on for mark in present(events, min(starts), max(evidence)))

    return [
        e
        for e in events
        if isinstance(e, Status)
        and e.healthy
        and any(fails_throughout(group, e.at - 15, e.at + e.took + 3) for group in groups)
    ]
