"""Safeties that can be switched off, and what keeps that out of every release."""

from __future__ import annotations

from dataclasses import fields
from typing import Annotated

from synth.settings.value_types import Flag, Whole, group, require

__all__ = ["Failpoints"]


@group
class Failpoints:
    """Safeties switched off on purpose, to see that the test suite notices. Never for a cluster with data."""

    allowed: Flag = False
    """Whether any of them may be given; `--allow-failpoints` sets it."""
    gate_open: Flag = False
    """Every promotion is allowed."""
    promise_volatile: Flag = False
    """What an instance promised in a vote is gone when its agent starts again."""
    lock_off: Flag = False
    """Two decisions of an instance do not wait for each other."""
    lineage_off: Flag = False
    """A vote compares positions in the WAL, whoever wrote what is before them."""
    fence_off: Flag = False
    """A primary that nobody hears goes on."""
    sync_off: Flag = False
    """A write is acknowledged before any standby has it."""
    sync_of_three: Flag = False
    """One standby's confirmation is enough among five members, too."""
    newcomers_confirm: Flag = False
    """The confirmation of an instance without a vote counts."""
    hold_before_promote: Annotated[int, Whole(0, 15, "seconds")] = 0
    """Between the vote and the promotion."""
    hold_before_follow: Annotated[int, Whole(0, 15, "seconds")] = 0
    """Between the decision to follow and its record."""
    long_branch: Flag = False
    """A primary to which nobody confirms runs two WAL segments ahead."""
    archive_gate_open: Flag = False
    """WAL is archived before any standby has confirmed it."""
    archive_refill_off: Flag = False
    """A new primary archives nothing that the last one left."""
    archive_holds_stop: Flag = False
    """A primary that stops waits for what it archives."""
    hold_off: Flag = False
    """A primary hands over without asking the pools to hold their transactions."""
    hold_once: Flag = False
    """The pools hold once, and what is still open then is cut off."""
    pooled_logins_go_on: Flag = False
    """PgBouncer begins server logins until it is paused."""
    pooled_loss_unheld: Flag = False
    """Pooled transactions do not wait after a lost primary."""
    pooled_cut_off_off: Flag = False
    """Who waits for a former primary at the pooled port goes on waiting."""
    pooled_reset_off: Flag = False
    """What one client of the pooled port has set holds for the next."""
    reconciler_off: Flag = False
    """The pool agent looks and decides nothing."""
    reconciler_late: Annotated[int, Whole(0, 60, "seconds")] = 0
    """The pool agent acts so much later."""

    @property
    def active(self) -> dict[str, bool | int]:
        """Those that are given, by the name that the agents know."""
        values = {f.name: getattr(self, f.name) for f in fields(self) if f.name != "allowed"}
        return {point.replace("_", "-"): value for point, value in values.items() if value}

    def __post_init__(self) -> None:
        for point in self.active:
            require(
                self.allowed,
                point.replace("-", "_"),
                "takes a safety away; leave it out, or add --allow-failpoints for a cluster that may lose its data",
            )
