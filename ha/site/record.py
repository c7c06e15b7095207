"""What an instance must remember about the sites across crashes. It is stored in `site.json`, and sent to its peers."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass, fields
from enum import StrEnum
from pathlib import Path
from typing import Any, NamedTuple

from ha.site.claim import Claim, parse_claim
from ha.site.marker import Kind, Marker, parse

__all__ = ["FILE", "Retirement", "Role", "SiteRecord", "load", "why_setting_is_needed"]

FILE = "site.json"


class Role(StrEnum):
    """What an instance's volume is for."""

    NEW = "new"
    """The agent has not yet learned which site is active."""
    ACTIVE = "active"
    """PGDATA and the vote record belong to the active site of the record's term."""
    STANDBY = "standby"
    """There is neither PGDATA nor a vote record. A voting instance keeps a copy beside them."""


class Retirement(NamedTuple):
    """The end of a site's term: the primary of `epoch` has shut down, and its WAL ends at the LSN `end`.

    members: the number of voting instances. archived: the segment up to which the archive of `lineage` was complete, or
    "" if the repository lacks WAL or a backup. to: the site that takes over, or "" if one has done so already.
    """

    term: int
    epoch: int
    members: int
    lineage: str
    archived: str
    timeline: int
    end: int
    to: str = ""


@dataclass(frozen=True)
class SiteRecord:
    """One instance's state.

    - site: the name of its site.
    - marker: the newest one that it has heard of. stored: the newest one that the repository is known to have.
    - retirement: it has promised neither to start PostgreSQL nor to vote, so that this retirement can become final.
    - is_archived: the retirement is final, and the repository has its last WAL and its marker.
    - copy: the lineage that its copy replays, or "" if it has no usable copy.
    - seal: a random name, with the term as prefix, that its copy got when it stopped replaying for an activation.
    - seal_branch, seal_end: the lineage and timeline of the sealed copy's last WAL, and the LSN at which that ends.
    - seals, lineage: the copies that the site's first primary of this term descends from, and that primary's lineage.
    - claim: the newest one for its site's name that it has heard of. installation: the ID of its own installation.
    """

    site: str = ""
    role: Role = Role.NEW
    term: int = 0
    marker: Marker | None = None
    retirement: Retirement | None = None
    is_archived: bool = False
    copy: str = ""
    seal: str = ""
    seals: tuple[str, ...] = ()
    lineage: str = ""
    claim: Claim | None = None
    installation: str = ""
    stored: Marker | None = None
    seal_branch: str = ""
    seal_end: int = 0

    def begin(self, site: str, role: Role, term: int = 0) -> SiteRecord:
        """Return the record for a new role. It keeps only what the instance has heard of markers and claims."""
        return SiteRecord(
            site,
            role,
            term,
            self.marker,
            claim=self.claim,
            installation=self.installation,
            stored=self.stored,
        )

    @property
    def is_owner(self) -> bool:
        """Whether the site's name belongs to this installation."""
        return self.claim is not None and self.claim.id in ("", self.installation)

    def next_claim(self, term: int = 0) -> Claim:
        """Return the claim that gives this installation the site's name, for activations from `term` on."""
        return Claim(self.site, self.claim.generation + 1 if self.claim else 1, self.installation, term)

    @property
    def is_named(self) -> bool:
        """Whether the newest marker means this installation, and not another one with the same site name."""
        marker, claim = self.marker, self.claim
        if marker is None or claim is None:
            return False
        return self.is_owner and marker.site == claim.site and marker.term >= claim.term

    @property
    def is_unwritten(self) -> bool:
        """Whether this site has taken over without the repository, which does not have the marker yet."""
        marker = self.marker
        return self.is_named and marker is not None and marker.kind is Kind.TAKEOVER and marker != self.stored

    @property
    def is_deposed(self) -> bool:
        """Whether the data is from a term that a marker has ended."""
        marker = self.marker
        return (
            self.role is Role.ACTIVE
            and marker is not None
            and (marker.term, marker.site) != (self.term, self.site)
        )

    @property
    def is_active(self) -> bool:
        """Whether this instance belongs to the active site, as far as it knows."""
        return self.role is Role.ACTIVE and not self.is_deposed and self.retirement is None

    @property
    def is_activating(self) -> bool:
        """Whether a switch or a takeover waits for this standby site."""
        marker = self.marker
        return self.role is Role.STANDBY and self.is_named and bool(marker and marker.kind is not Kind.ACTIVE)

    def is_sealed_for(self, marker: Marker | None) -> bool:
        """Return whether the copy has stopped replaying for the activation that this marker asks for."""
        return marker is not None and self.seal.startswith(f"{marker.term}-")

    def to_json(self) -> dict[str, Any]:
        """Return the record as JSON."""
        retirement = self.retirement._asdict() if self.retirement else None
        names = {
            key: one.name if (one := getattr(self, key)) else "" for key in ("marker", "stored", "claim")
        }
        return vars(self) | names | {"retirement": retirement}

    @classmethod
    def from_json(cls, raw: Mapping[str, Any]) -> SiteRecord:
        """Parse a record, and ignore unknown keys. Raises KeyError, TypeError and ValueError."""
        retirement = raw["retirement"] and Retirement(
            *(raw["retirement"][name] for name in Retirement._fields)
        )
        parsed: dict[str, Any] = {
            "role": Role(raw["role"]),
            "marker": parse(raw["marker"]),
            "seals": tuple(raw["seals"]),
            "retirement": retirement,
            # In a release without claims, an installation was a site by its settings alone.
            "claim": parse_claim(raw.get("claim", Claim(raw["site"]).name)),
            "stored": parse(raw.get("stored", raw["marker"])),
        }
        plain: dict[str, Any] = {each.name: raw[each.name] for each in fields(cls) if each.name in raw}
        return cls(**plain | parsed)


def load(volume: Path) -> SiteRecord | None:
    """Return the record on this volume, if it has one."""
    try:
        return SiteRecord.from_json(json.loads((volume / FILE).read_text()))
    except FileNotFoundError:
        return None


def why_setting_is_needed(volume: Path) -> str | None:
    """Return why an agent without the setting `site` must not use this volume: it would make a second active site."""
    record = load(volume)
    if record is None or record.role is Role.NEW or record.is_active:
        return None
    return f"this volume belongs to the standby site {record.site}: restore the setting `site`, or delete the volumes"
