"""Decide which claim and which marker an instance adds to the backup repository without an operator's order."""

from __future__ import annotations

from ha.backup.identity.copy_or_replacement import Installation
from ha.site.claim import Claim
from ha.site.marker import Kind, Marker
from ha.site.record import Role, SiteRecord
from ha.site.repository import Listing

__all__ = ["next_entry"]


def next_entry(
    record: SiteRecord, stored: Listing, installation: Installation, restorable: str
) -> Claim | Marker | None:
    """Return what to write next. restorable: this primary's lineage if it has a complete backup, or else ""."""
    if installation.is_inert or record.role is Role.NEW:
        return None
    if not installation.is_moved and (claim := _claim(record, stored, installation)):
        return claim
    if not record.is_owner:
        return None
    if (
        record.is_named
        and record.marker
        and record.marker.kind is Kind.TAKEOVER
        and not stored.has(record.marker)
    ):
        return record.marker
    marker = Marker(record.term, Kind.ACTIVE, restorable, record.site)
    return marker if record.is_active and restorable and marker not in stored.markers else None


def _claim(record: SiteRecord, stored: Listing, installation: Installation) -> Claim | None:
    claim = record.claim
    if claim and record.is_owner:
        own = claim if claim.id else record.next_claim()
        return None if own in stored.claims else own
    # If there is a marker but no claim, the name may belong to an installation of a release that writes no claims.
    is_first = claim is None and record.marker is None and record.is_active
    has_held = any((one.site, one.id) == (record.site, installation.id) for one in stored.claims)
    if not (is_first or (installation.may_replace and not has_held)):
        return None
    # The name's former owner may have activated the present term, so a standby must not activate it again.
    return record.next_claim(record.marker.term + 1 if record.marker and record.role is Role.STANDBY else 0)
