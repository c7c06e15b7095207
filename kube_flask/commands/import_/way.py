"""Recommend one of the two ways to copy the data: during a pause, or online with logical replication."""

from __future__ import annotations

from kube_flask.commands.import_.draft import Draft
from kube_flask.commands.import_.parameters import parameters_of
from kube_flask.commands.import_.release import Release
from kube_flask.synth.settings.quantity import QUANTITY, memory_mb

__all__ = ["OLDEST_ONLINE", "ONLINE", "PAUSE", "explanation", "recommended"]

PAUSE, ONLINE = "pause", "online"
OLDEST_ONLINE = 13
"""The oldest major version of PostgreSQL that the online way copies."""
SMALL_GI = 20
"""A volume up to this size usually holds a few gigabytes of data, which are copied in a few minutes at most."""
COSTS = {
    PAUSE: "The application waits while the data is copied, and the old instances never restart. A trial copy in "
    "step 1 says how long the pause will be.",
    ONLINE: "The application keeps writing during the copy. Every table needs a primary key or REPLICA IDENTITY FULL, "
    "and step 2 restarts PostgreSQL once on the old primary.",
}
REPLACE_STAR = (
    "Before the online way, replace * on each old instance with the instances' names: ALTER SYSTEM SET "
    "synchronous_standby_names, then SELECT pg_reload_conf(). That restarts nothing."
)


def recommended(release: Release) -> tuple[str, str]:
    """Return the way that suits the release, with the reason."""
    if (release.major or OLDEST_ONLINE) < OLDEST_ONLINE:
        return PAUSE, f"PostgreSQL {release.major} is too old for the online way"
    if _accepts_any_standby(release):
        return PAUSE, "the online way refuses a source with * in synchronous_standby_names"
    size = release.text("persistence.size")
    if release.text("persistence.existingClaim") or not QUANTITY.fullmatch(size):
        return PAUSE, "it is the safer way, and the values do not give the size of the data"
    if memory_mb(size) <= SMALL_GI * 1024:
        return PAUSE, f"it is the safer way, and the volumes have only {size}"
    return ONLINE, f"volumes of {size} can hold more than a pause of a few minutes copies"


def _accepts_any_standby(release: Release) -> bool:
    _, names = parameters_of(Draft(release)).get("synchronous_standby_names", ("", ""))
    return "*" in names


def explanation(release: Release, way: str) -> list[str]:
    """Return what the report says about the chosen way."""
    best, why = recommended(release)
    other = ONLINE if way == PAUSE else PAUSE
    first = [REPLACE_STAR] if _accepts_any_standby(release) else []
    if way != best:
        chosen = f"You chose --way {way}. {COSTS[way]}"
        return [chosen, f"import recommends --way {best}, because {why}.", *first]
    lines = [f"import recommends --way {way}, because {why}. {COSTS[way]}"]
    if (release.major or OLDEST_ONLINE) >= OLDEST_ONLINE:
        lines.append(
            f"For the other way, import again with --way {other} --force, which replaces the settings. {COSTS[other]}"
        )
        lines += first
    return lines
