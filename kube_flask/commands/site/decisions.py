"""Decide from the sites' states whether a switch or takeover may begin, and say what a takeover would lose."""

import re

from kube_flask.commands.site.site import State

__all__ = [
    "consequences",
    "describe",
    "loss",
    "problems_of",
    "recovery",
    "why_not_switch",
    "why_not_take_over",
    "why_unrelated",
]

CURRENT_S = 8.0
"""A standby must have had all archived WAL this recently, because clients would wait while it catches up."""
MB = 1 << 20


def describe(state: State) -> str:
    """Return a site's state in one line."""
    if state.phase == "active":
        return f"active, primary {state.primary or 'none'}"
    if state.phase == "standby" and state.copies not in ([], [""]):
        behind = f"{state.behind} WAL segments to replay" if state.behind else "has replayed the archive"
        return f"standby, {behind} as of {state.lag_s:.0f} s ago"
    return state.phase or "starting"


def problems_of(state: State) -> list[str]:
    """Return what is wrong with one site."""
    problems = list(
        dict.fromkeys(filter(None, [*state.problems, *state.unfit, *state.warnings, state.archive_error]))
    )
    if state.has_backup and state.writes != state.lineage:
        problems.append(
            f"it writes the lineage {state.writes}, but the standby site follows {state.lineage or 'none'}"
        )
    return problems


def loss(standby: State, active: State | None) -> str:
    """Return what a takeover would lose. The standby's state must include the archive's."""
    if not standby.last_commit:
        return f"an unknown amount: {standby.archive_error or 'there is no copy yet'}"
    lost = f"what was committed after {standby.last_commit}"
    if active is None or not active.primary:
        return lost
    if active.writes not in ("", standby.lineage):
        why = "is not the one that it follows" if active.has_backup else "has no complete backup yet"
        return f"{lost}, because the lineage {active.writes} {why}"
    return f"{lost}, which is {max(active.lsn - standby.archived_lsn, 0) / MB:.1f} MB of WAL"


def why_unrelated(one: State, other: State, *, is_same_server: bool) -> str | None:
    """Return why two sites may not share a repository, or None. Equal settings can mean different servers."""
    if one.lineage and other.lineage:
        is_same = one.lineage == other.lineage
        return (
            None
            if is_same
            else f"their repositories name different lineages, {one.lineage} and {other.lineage}"
        )
    return None if is_same_server else "they do not both report a lineage, so their repositories may differ"


def why_not_switch(source: State, target: State) -> str | None:
    """Return why a switch from `source` to `target` must not begin, or None."""
    for which, state, phase in (("active", source, "active"), ("standby", target, "standby")):
        if state.phase != phase or state.problems:
            return f"the {which} site is not healthy: {'; '.join(state.problems) or state.phase}"
    if source.warnings:
        return source.warnings[0]
    if source.kind != "active" or source.writes != source.lineage:
        return "the active site has not begun to archive, or its first backup is not complete"
    if list(target.copies) != [source.lineage]:
        return f"the standby site has no copy of {source.lineage} yet"
    if target.lag_s > CURRENT_S:
        return f"the standby site is {target.lag_s:.0f} s behind the archive"
    return None


def why_not_take_over(state: State) -> str | None:
    """Return why a takeover at this site must not begin, or None. The state must include the archive's."""
    if state.phase not in ("standby", "activating"):
        return f"the site is {state.phase or 'starting'}: {'; '.join(state.problems)}".removesuffix(": ")
    # The active site would retire at once, and this one could not begin.
    down = [problem for problem in state.problems if re.match(r"instance \S+ is unreachable", problem)]
    if down or state.unfit:
        return f"a takeover needs all voting instances, each with a copy: {'; '.join([*down, *state.unfit])}"
    if not state.last_commit:
        return f"it does not say what its copies have: {state.archive_error or 'there is no backup yet'}"
    return None


def consequences(name: str, state: State) -> list[str]:
    """Return what an operator must know before a takeover at this site. The state must include the archive's."""
    lines = [f"problem: {problem}" for problem in problems_of(state)]
    lines.append(
        f"{name} has replayed every commit up to {state.last_commit}. It adds what it can still read from the "
        "archive. Later writes may be lost."
    )
    if state.kind == "takeover" and state.marked != name:
        lines.append(
            f"It has nothing that {state.marked} has written since its takeover, for lack of a backup."
        )
    elif list(state.copies) != [state.lineage]:
        lines.append(
            f"Unless it can restore {state.lineage}, it continues an earlier lineage, without those writes."
        )
    if state.archive_error and state.ahead:
        lines.append(
            f"The copy of {', '.join(state.ahead)} has more, but only the first instance's is promoted. What that "
            "lacks is set aside, and needs space beside a new clone."
        )
    if state.archive_error:
        lines.append(
            f"Until the backup repository works again, {name} makes no backups, and the other site cannot learn of "
            "the takeover. Keep that site's clients cut off until `kube-flask site status` shows it as the standby."
        )
    lines.append(
        "Cut the other site's clients off first: it accepts writes until it reads the backup repository."
    )
    return lines


def recovery(standby: State, former: State | None) -> str:
    """Return how to recover the former site's last rows, given both states from before the takeover."""
    aside = "its instances keep their data in pgdata.before"
    if former and former.writes and not former.has_backup:
        # A primary that has just started has not read its stanza yet.
        return (
            f"once the other site is back, see if `kube-flask backups` has a backup of {former.writes}; if not, "
            f"{aside}"
        )
    lineage = former.writes if former and former.writes else standby.lineage
    if standby.kind == "takeover" and lineage == standby.lineage:
        return (
            "the other site's lineage is unknown: once it is back, see `kube-flask backups`; without a backup, "
            f"{aside}"
        )
    restore = f"kube-flask restore --lineage {lineage} --at latest --table ..."
    return f"once the other site is back, `{restore}` recovers its last rows; if the repository lacks any, {aside}"
