"""Decide which primary gets the clients of a pooler pod, or that they wait for the next one."""

from __future__ import annotations

from dataclasses import dataclass

from ha.pgpool.status import PoolFacts

__all__ = ["LEASE_S", "Upstream", "next_upstream"]

LEASE_S = 10.0
"""A requested hold expires after this time if the primary has not changed."""


@dataclass(frozen=True)
class Upstream:
    """A primary in one epoch. An instance that is elected again counts as new, because its old sessions are gone."""

    name: str
    address: str
    epoch: int


def next_upstream(facts: PoolFacts, now: Upstream | None, *, held: bool, doubted: bool) -> Upstream | None:
    """Return the primary to which transactions should go, or None if they should wait.

    now: the primary that was used last.
    held: transactions are on hold at present.
    doubted: that primary has requested a hold, or has closed a session since `facts` were collected.
    """
    if (truth := facts.truth) is not None:
        found = Upstream(truth.name, truth.address, truth.epoch)
        # Wait until the primary accepts clients. PgBouncer remembers a refused server login, and then rejects the next
        # clients too.
        return found if truth.is_open and not (doubted and found == now) else None
    if now is None or doubted or any(node.epoch > now.epoch for node in facts.nodes):
        return None
    node = facts.node(now.name)
    if node.refuses or node.full:
        return now
    # Do not pause only because the primary answers late: PAUSE would close server sessions that still work.
    has_failed = not node.error or node.gone or facts.is_lost_by_standbys(now.name)
    return None if has_failed or held else now
