"""Decide from the sites' states whether a switch or takeover may begin, and say what a takeover would lose."""

from cluster.sites.site import State

__all__ = ["describe", "loss", "problems_of", "why_not_switch", "why_not_take_over"]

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
    problems = [*state.problems, *state.warnings]
    if state.has_backup and state.writes != state.lineage:
        problems.append(
            f"it writes the lineage {state.writes}, but the standby site follows {state.lineage or 'none'}"
        )
    return problems


def loss(standby: State, active: State | None) -> str:
    """Return what a takeover would lose. The standby's state must include the archive's."""
    if not standby.last_commit:
        return f"an unknown amount: {standby.archive_error or 'there is no backup yet'}"
    lost = f"what was committed after {standby.last_commit}"
    if active is None or not active.primary:
        return lost
    if active.writes not in ("", standby.lineage):
        why = "is not the one that it follows" if active.has_backup else "has no complete backup yet"
        return f"{lost}, because the lineage {active.writes} {why}"
    return f"{lost}, which is {max(active.lsn - standby.archived_lsn, 0) / MB:.1f} MB of WAL"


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
    if not state.last_commit:
        return f"the archive cannot be read: {state.archive_error or 'there is no backup yet'}"
    # The active site would retire at once, and this one could not begin.
    if down := [problem for problem in state.problems if " is unreachable" in problem]:
        return f"a takeover needs all voting instances: {'; '.join(down)}"
    return None
