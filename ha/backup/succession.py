"""Decide which lineage in a backup repository is an installation's current one, and which ones continue another.

A lineage is one continuous history of a cluster. Each backup names its installation and the lineages that its own
continues. That alone is not enough, because a rehearsed restore also continues a lineage while the original goes on.
So the time of each lineage's last archived WAL counts too. If a doubt remains, the operator must choose.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime

from ha.backup.catalog import Stanza
from ha.backup.identity.copy_or_replacement import Standing
from ha.backup.lineage import LINEAGE, began, newest
from ha.backup.recovery_target import shown
from ha.base.settings import Settings

__all__ = [
    "CURRENT",
    "NONE",
    "History",
    "NoCurrentLineage",
    "current",
    "installation_at",
    "installation_of",
    "left_behind",
    "newer_data_warning",
    "possibly_own",
]

CURRENT, NONE = "current", "none"
"""The values of the setting `restore.lineage` that ask for the current lineage, and for an empty cluster."""
OVERLAP_S = 300
"""How long after its successor began a lineage may still archive. An upgrade archives the old version's WAL last."""
OUTLIVED_S = 1800
"""A lineage has outlived another if it archived this much later. A running cluster archives every 10 minutes."""


class NoCurrentLineage(ValueError):
    """The repository does not show which lineage is the current one. The message lists the candidates."""


@dataclass(frozen=True)
class History:
    """A lineage's stanza, and the Unix time at which it last received WAL."""

    stanza: Stanza
    written: float

    @property
    def lineage(self) -> str:
        """The lineage's name."""
        return self.stanza.lineage

    @property
    def family(self) -> set[str]:
        """The lineage itself and those that it continues."""
        return {self.lineage, *self.stanza.continues}

    def is_related_to(self, other: History) -> bool:
        """Return whether one of the two lineages continues the other, or both continue a third."""
        return bool(self.family & other.family)

    def has_outlived(self, other: History) -> bool:
        """Return whether this lineage went on archiving long after the other had stopped."""
        return self.written > other.written + OUTLIVED_S

    def ended_before(self, other: History) -> bool:
        """Return whether this lineage stopped archiving when the other began, or earlier."""
        start = began(other.lineage)
        is_older = self.lineage < other.lineage
        return is_older and start is not None and self.written <= start.timestamp() + OVERLAP_S

    def __str__(self) -> str:
        stanza = self.stanza
        if stanza.why:
            return f"{self.lineage} (unreadable, perhaps encrypted with another passphrase)"
        facts = [
            *([f"of {stanza.installation}"] if stanza.installation else []),
            f"PostgreSQL {stanza.major}",
            f"written until {shown(datetime.fromtimestamp(self.written, UTC))}",
            *([] if stanza.backups else ["no complete backup"]),
        ]
        return f"{self.lineage} ({', '.join(facts)})"


def installation_of(settings: Settings) -> str:
    """Return the installation's namespace and StatefulSet, which are the same in a new Kubernetes cluster."""
    return installation_at(settings.members[0].host)


def installation_at(host: str) -> str:
    """Return the namespace and StatefulSet in an instance's host name."""
    pod, *domain = host.split(".")
    return "/".join([*domain[1:2], pod.rpartition("-")[0]])


def possibly_own(stanzas: Iterable[Stanza], installation: str) -> list[Stanza]:
    """Return the lineages that may have backups of this installation. Backups of older releases name none."""
    return [
        one
        for one in stanzas
        if LINEAGE.fullmatch(one.lineage)
        and (one.backups or one.why)
        and one.installation in ("", installation)
    ]


def _is_copy(history: History) -> bool:
    return history.stanza.owner is not None and history.stanza.owner.standing is Standing.COPY


def _replaces(new: History, old: History) -> bool:
    """Return whether an installation has gone on from `old` to `new`. That may be by a restore of their ancestor."""
    if _is_copy(new) and not _is_copy(old):
        return False
    is_same_installation = old.stanza.installation in ("", new.stanza.installation)
    return is_same_installation and new.is_related_to(old) and old.ended_before(new)


def _is_rival(other: History, own: History) -> bool:
    """Return whether the data that the operator wants may be in `other`, which does not name this installation."""
    if _is_copy(other):
        return False
    if other.stanza.installation:
        # The installation may have moved to another namespace, or `own` may be an outdated copy of `other`.
        return other.is_related_to(own) and other.has_outlived(own)
    # Backups of older releases name no installation, so only their times can rule them out.
    began_before_our_history = other.lineage < min(own.family)
    was_written_as_late_as_ours = other.written > own.written - OVERLAP_S
    return began_before_our_history or was_written_as_late_as_ours


def current(histories: Sequence[History], installation: str) -> str:
    """Return the installation's current lineage or, if it has none, the repository's only current one.

    Raises NoCurrentLineage.
    """
    usable = [one for one in histories if one.stanza.backups or one.stanza.why]
    last = [old for old in usable if not any(_replaces(new, old) for new in usable)]
    if own := [one for one in last if one.stanza.installation == installation]:
        last = [one for one in last if one in own or any(_is_rival(one, mine) for mine in own)]
    if not last:
        raise NoCurrentLineage("the backup repository has no backup; check backup.bucket and backup.path")
    if len(last) > 1 and all(one.stanza.why for one in last):
        raise NoCurrentLineage(
            f"the backups of {', '.join(one.lineage for one in last)} cannot be read, perhaps because they have "
            "another passphrase; put the one that they were written with into the backup Secret"
        )
    if len(last) > 1:
        raise NoCurrentLineage(
            f"several lineages could be the current one: {'; '.join(map(str, last))}. "
            "Name one, with `kube-flask restore --in-place --at latest --lineage` or with the setting restore.lineage"
        )
    return last[0].lineage


def _has_newer_data(other: History, chosen: History) -> bool:
    """Return whether `other` may have writes that a restore of `chosen` would lack."""
    if not other.stanza.installation:
        # Backups of older releases name no installation, so any lineage that began later may be the successor.
        return chosen.ended_before(other)
    is_same_installation = chosen.stanza.installation in ("", other.stanza.installation)
    is_successor = is_same_installation and chosen.ended_before(other)
    return is_successor or (other.is_related_to(chosen) and other.has_outlived(chosen))


def newer_data_warning(histories: Sequence[History], lineage: str) -> str | None:
    """Return a warning if a restore of this lineage would lack writes that another lineage has, or may have."""
    chosen = next((one for one in histories if one.lineage == lineage), None)
    newer = [one for one in histories if chosen and _has_newer_data(one, chosen)]
    if not newer:
        return None
    certainty = "is" if any(lineage in one.stanza.continues for one in newer) else "may be"
    return (
        f"WARNING: {chosen} {certainty} SUPERSEDED. A restore of it lacks everything that was written to "
        f"{'; '.join(map(str, newer))}"
    )


def left_behind(
    stanzas: Iterable[Stanza], installation: str, lineage: str, continues: Collection[str]
) -> list[str]:
    """Return the installation's lineages that a running cluster has skipped, by an empty start or an older restore."""
    after = newest(continues)
    return [one.lineage for one in possibly_own(stanzas, installation) if after < one.lineage < lineage]
