"""Compare the stored rows with the clients' results: no write is lost, duplicated or invented, and no read is stale."""

from __future__ import annotations

from collections import Counter
from itertools import pairwise

from kube_flask.chaos.checkers.history_index import HistoryIndex, values_by_kind
from kube_flask.chaos.checkers.verdict import Finding, finding
from kube_flask.chaos.events import Operation, Read


def lost(history: HistoryIndex) -> list[Finding]:
    """Find writes that are missing on any instance although they, or a retry, were reported as stored."""
    missing = _missing(history, history.acknowledged)

    def describe(op: Operation) -> str:
        who = f" by {op.server}" if op.server else ""
        where = ", ".join(missing[op.value])
        return f"{op.value} ({op.workload}, acknowledged at {history.clock(op.completed)}{who}) is not on {where}"

    first_ones = sorted((history.by_value[value] for value in missing), key=lambda op: op.completed)
    return finding("lost", "acknowledged writes are gone", first_ones, describe)


def shown_then_lost(history: HistoryIndex) -> list[Finding]:
    """Find rows that a client has read and that are later missing on any instance."""
    shown = values_by_kind(read for read in history.reads if read.outcome == "ok" and read.found)
    missing = _missing(history, shown)
    return finding(
        "shown-then-lost",
        "clients were shown rows that are gone",
        sorted(missing),
        lambda value: f"{value} was shown and is not on {', '.join(missing[value])}",
    )


def unexpected(history: HistoryIndex) -> list[Finding]:
    """Find rows that exist although no client wrote them, or their write definitely failed."""
    possible = values_by_kind(op for op in history.operations if op.outcome != "fail")
    found = {
        (value, of, member)
        for (member, of), rows in history.rows.items()
        for value in rows.values - possible.get(of, set())
    }

    def describe(row: tuple[str, str, str]) -> str:
        value, of, member = row
        op = history.by_value.get(value)
        why = f"{op.workload} got {op.outcome} {op.error}" if op else "no client wrote it"
        return f"{value} is in {of} on {member}, but {why.strip()}"

    return finding("unexpected", "rows exist whose write failed or never happened", sorted(found), describe)


def duplicated(history: HistoryIndex) -> list[Finding]:
    """Find values that an instance has more than once."""
    found = {(value, member) for (member, _), rows in history.rows.items() for value in rows.repeated}
    return finding("duplicated", "rows exist more than once", sorted(found), " on ".join)


def _missing(history: HistoryIndex, wanted: dict[str, set[str]]) -> dict[str, list[str]]:
    """Map each wanted value that is missing somewhere to the instances that lack it."""
    missing: dict[str, list[str]] = {}
    for of, values in wanted.items():
        for member, rows in history.holding(of).items():
            for value in values - rows.values:
                missing.setdefault(value, []).append(member)
    return missing


def fresh_reads(history: HistoryIndex) -> list[Read]:
    """Return the successful reads for which read-your-writes and monotonic reads are guaranteed."""
    return [read for read in history.reads if read.fresh and read.session and read.outcome == "ok"]


def stale_read(history: HistoryIndex) -> list[Finding]:
    """Find reads that missed a write which had already been acknowledged to the same session."""
    violations = []
    for read in fresh_reads(history):
        op = history.by_value.get(read.value)
        if read.found or op is None or op.outcome != "ok" or op.session != read.session:
            continue
        if op.completed <= read.sent:
            violations.append(
                f"{read.value}: written by session {read.session} at {history.clock(op.completed)}, "
                f"not shown to it at {history.clock(read.sent)}"
            )
    return finding("stale-read", "sessions did not see their own writes", violations)


def non_monotonic_read(history: HistoryIndex) -> list[Finding]:
    """Find reads that missed a value which the same session had already read."""
    gone = [read for read in fresh_reads(history) if not read.found]
    wanted = {(read.session, read.value) for read in gone}
    shown: dict[tuple[str, str], float] = {}
    for read in history.reads:
        key = (read.session, read.value)
        if read.outcome == "ok" and read.found and key in wanted:
            shown[key] = min(read.completed, shown.get(key, read.completed))
    violations = []
    for read in gone:
        before = shown.get((read.session, read.value))
        if before is not None and before <= read.sent:
            violations.append(
                f"{read.value}: shown to session {read.session} at {history.clock(before)}, "
                f"no more at {history.clock(read.sent)}"
            )
    return finding("non-monotonic-read", "sessions saw a row and later did not", violations)


def convergence(history: HistoryIndex) -> list[Finding]:
    """Find values on which the instances disagree, including how often each value occurs."""
    held = {of: history.holding(of) for _, of in history.rows}
    found: set[tuple[str, str]] = set()
    for of, members in held.items():
        for one, other in pairwise(members.values()):
            uneven = Counter(one.repeated).items() ^ Counter(other.repeated).items()
            found |= {(of, value) for value in one.values ^ other.values | {value for value, _ in uneven}}

    def describe(row: tuple[str, str]) -> str:
        of, value = row
        having = [member for member, rows in held[of].items() if value in rows.values]
        lacking = [member for member in held[of] if member not in having]
        how = (
            f"on {', '.join(having)}, not on {', '.join(lacking)}" if lacking else "not equally often on all"
        )
        return f"{value} ({of}) is {how}"

    return finding("convergence", "the instances do not have the same rows", sorted(found), describe)
