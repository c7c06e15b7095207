"""Decide who an installation is: the original of its data, a replacement of that original, or a copy beside it.

Names cannot tell, because a restore or a volume snapshot copies them along with the data. So each installation has an
ID that is bound to its place in a Kubernetes cluster. Data that turns up in another place gets another ID.

A source's silence in the backup repository shows nothing: the repository may be a clone too, or out of its reach.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Mapping
from dataclasses import asdict, dataclass, replace
from enum import StrEnum
from typing import Any, NamedTuple

__all__ = [
    "Installation",
    "Place",
    "Standing",
    "after_restore",
    "agreed",
    "at_start",
    "while_moved",
]

CLOCKS_S = 60
"""How far the repository's clock may be ahead of the nodes' clocks."""


class Standing(StrEnum):
    """How an installation relates to the one from which its data comes."""

    ORIGINAL = "original"
    REPLACEMENT = "replacement"
    COPY = "copy"
    UNDECIDED = "undecided"
    """A copy or a replacement. It is treated as a copy until the setting `restore.purpose` decides."""
    MOVED = "moved"
    """The volumes have their old name in another Kubernetes cluster: it was rebuilt, or they are clones.

    Data without an identity counts too. It runs no jobs and claims no site until `restore.purpose` decides.
    Unlike a copy, it retires when it is deposed.
    """


class Place(NamedTuple):
    """Where an installation runs. All but `name` are empty if they are unknown.

    name: its namespace and StatefulSet. account: a hash of its ServiceAccount's random UID, which a reinstall changes.
    cluster: a hash of the Kubernetes cluster's CA, which a rotation changes. control_plane: a hash of a UID that the
    API server has generated, which tells clusters with the same CA apart.
    """

    name: str
    account: str = ""
    cluster: str = ""
    control_plane: str = ""

    @property
    def is_known(self) -> bool:
        """Whether anything identifies the Kubernetes cluster."""
        return bool(self.account or self.cluster)

    def is_same(self, here: Place) -> bool:
        """Return whether this recorded place certainly is `here`, where two installations cannot run at once.

        For a record without a control plane, the CA alone names the cluster.
        """
        has_account = bool(self.account) and self.account == here.account
        has_ca = bool(self.cluster) and self.cluster == here.cluster
        is_in_cluster = has_ca and self.control_plane in ("", here.control_plane)
        return self.name == here.name and (has_account or is_in_cluster)


@dataclass(frozen=True)
class Installation:
    """An installation's identity. Each instance stores it on its volume, and reports it to its peers.

    since: the Unix time at which the ID was made. revision: 0 for the guess of an instance without data, and raised by
    each later decision. source: the name of the installation from which the data comes, for messages.
    """

    id: str = ""
    place: Place = Place("")  # noqa: RUF009  A tuple is immutable.
    standing: Standing = Standing.ORIGINAL
    since: int = 0
    revision: int = 0
    source: str = ""

    @property
    def is_inert(self) -> bool:
        """Whether the installation must leave alone all that its source uses: sites, Secrets and other servers."""
        return self.standing in (Standing.COPY, Standing.UNDECIDED)

    @property
    def may_replace(self) -> bool:
        """Whether the installation has succeeded another one, and may take over that one's site name."""
        return self.standing is Standing.REPLACEMENT

    @property
    def is_moved(self) -> bool:
        """Whether it is still unknown if the installation from which the volumes come goes on running."""
        return self.standing is Standing.MOVED

    def to_json(self) -> dict[str, Any]:
        """Return the identity as JSON."""
        return asdict(self) | {"place": self.place._asdict()}

    @classmethod
    def from_json(cls, raw: Mapping[str, Any]) -> Installation:
        """Parse an identity, and ignore unknown keys. Raises KeyError, TypeError and ValueError."""
        place = Place(**{name: raw["place"][name] for name in Place._fields if name in raw["place"]})
        return cls(raw["id"], place, Standing(raw["standing"]), raw["since"], raw["revision"], raw["source"])

    def _decided(self, standing: Standing, source: str = "") -> Installation:
        return replace(self, standing=standing, revision=self.revision + 1, source=source or self.source)


def _new(here: Place, now: float) -> Installation:
    """Return a new identity. All instances in one place derive the same ID, so they need not agree on one."""
    seed = f"{here.name} {here.account or here.cluster}"
    return Installation(hashlib.sha256(seed.encode()).hexdigest()[:16], here, since=int(now))


def at_start(
    stored: Installation | None, here: Place, now: float, *, has_data: bool, names_lineage: bool, purpose: str
) -> Installation:
    """Return an instance's identity when its agent starts.

    stored: the one on its volume. names_lineage: `restore.lineage` is a lineage's ID. purpose: `restore.purpose`.

    | the volume has | ID | standing, unless `purpose` sets it |
    |---|---|---|
    | no identity, and data | new | moved |
    | no identity and no data | new | undecided if `names_lineage`, else original |
    | the identity of another namespace or StatefulSet | new | undecided; a copy stays one |
    | the identity of this name in another Kubernetes cluster | new | moved; a copy or an undecided one stays that |
    | the identity of this place, or either place is unknown | kept | kept |
    """
    if stored and stored.is_inert and not (has_data or stored.revision):
        # That was a guess from settings that may have changed since.
        stored = None
    if stored is None:
        found = _new(here, now)
        if has_data:
            # This may be a snapshot from a release without identities. It is only a guess, so that the peers' identity
            # wins if the file was merely damaged.
            found = replace(found, standing=Standing.MOVED)
        elif names_lineage:
            found = replace(found, standing=Standing.UNDECIDED)
    elif stored.place.name != here.name:
        standing = stored.standing if stored.is_inert else Standing.UNDECIDED
        found = replace(_new(here, now), revision=stored.revision)._decided(standing, stored.place.name)
    elif stored.place.is_known and here.is_known and not stored.place.is_same(here):
        standing = stored.standing if stored.is_inert else Standing.MOVED
        found = replace(_new(here, now), revision=stored.revision)._decided(standing, stored.place.name)
    else:
        here = here._replace(control_plane=here.control_plane or stored.place.control_plane)
        found = replace(stored, place=here if here.is_known else stored.place)
    if not purpose or found.standing == purpose:
        return found
    if stored is None and not has_data:
        return replace(found, standing=Standing(purpose))
    return found._decided(Standing(purpose))


def after_restore(me: Installation, source: Installation, *, is_own: bool) -> Installation:
    """Return the identity of an installation that has restored `source`'s backup without `restore.purpose`.

    is_own: the data has been this installation's before.

    | the first case that applies | standing |
    |---|---|
    | it is a copy, or an earlier decision left it undecided | kept |
    | the data is its own, and it has decided before | kept |
    | the data is its own | that of the backup if the IDs are equal, else original |
    | the source was in another place, and so may still run | undecided |
    | the source was a copy or undecided | that of the source |
    | otherwise | replacement |
    """
    has_decided = me.revision > 0
    if me.standing is Standing.COPY or (has_decided and (is_own or me.is_inert)):
        return me
    if is_own:
        # The identity may have been lost with the volumes.
        return me._decided(source.standing if source.id == me.id else Standing.ORIGINAL)
    if not source.place.is_same(me.place):
        return me._decided(Standing.UNDECIDED, source.place.name)
    # A copy that restores its own backups remains a copy.
    return me._decided(source.standing if source.is_inert else Standing.REPLACEMENT, source.place.name)


def while_moved(me: Installation, written: float) -> Installation:
    """Return the identity of a moved installation. written: the Unix time of the last WAL of its former lineage."""
    return me._decided(Standing.COPY) if me.is_moved and written > me.since + CLOCKS_S else me


def agreed(me: Installation, peers: Iterable[Installation]) -> Installation:
    """Return the identity on which the instances converge: the latest decision, and of equal ones the oldest ID."""
    known = [me, *peers]
    # An instance that has missed both a reinstall and a rotation of the CA must not move its peers, who were here.
    stayed = {one.id for one in known if not one.is_moved}
    known = [one for one in known if not (one.is_moved and stayed - {one.id})]
    best = max(known, key=lambda one: (one.revision, -one.since, one.id, one.standing))
    return replace(best, place=me.place)
