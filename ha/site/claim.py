"""The claims in the backup repository. The newest one for a site's name says which installation is that site."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import NamedTuple

from ha.site.marker import SITE

__all__ = ["Claim", "newest_claim", "parse_claim"]

NAME = re.compile(rf"claim_(?P<site>{SITE.pattern})_(?P<generation>\d+)_(?P<term>\d+)_(?P<id>[0-9a-f]*)")


class Claim(NamedTuple):
    """One claim. Its fields are in the order in which the claims for one name compare.

    - id: the installation's. It is empty, and the generation 0, for an installation that was this site before releases
      wrote claims. Such a claim is only in that installation's records.
    - term: the first term that the installation may activate. An earlier one belongs to the name's former owner.
    """

    site: str
    generation: int = 0
    id: str = ""
    term: int = 0

    @property
    def name(self) -> str:
        """The claim's name in the repository. It is no marker's name, so agents that know no claims ignore it."""
        return f"claim_{self.site}_{self.generation:06d}_{self.term:06d}_{self.id}"


def parse_claim(name: str) -> Claim | None:
    """Return the claim of that name, or None if the name is not a claim's."""
    match = NAME.fullmatch(name)
    return Claim(match["site"], int(match["generation"]), match["id"], int(match["term"])) if match else None


def newest_claim(site: str, claims: Iterable[Claim | None]) -> Claim | None:
    """Return the claim that supersedes all others for this site's name, if there is any."""
    return max((claim for claim in claims if claim and claim.site == site), default=None)
