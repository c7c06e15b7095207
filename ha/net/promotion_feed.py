"""Notify the pooler agents at once when this instance has become primary, on links that are silent otherwise.

The other end is in identity.py. A notification only makes a pooler agent query the instances sooner, so a lost one
costs at most its poll interval.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from ha.net.link import Link

__all__ = ["PATH", "PromotionFeed"]

PATH = "/promotions"


class PromotionFeed:
    """The links on which other agents wait for this instance's promotion. Any thread may call its methods."""

    def __init__(self) -> None:
        self._links: list[Link] = []

    @contextmanager
    def subscribed(self, link: Link) -> Iterator[None]:
        """Send promotions on this link during the block."""
        self._links.append(link)
        try:
            yield
        finally:
            self._links.remove(link)

    def publish(self, epoch: int) -> None:
        """Report that this instance is the primary of that epoch. This does not wait for the network."""
        for link in tuple(self._links):
            link.send({"promoted": epoch})
