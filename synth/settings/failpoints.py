"""Failpoints: test-only settings that each disable one safety mechanism or inject a delay."""

from __future__ import annotations

from dataclasses import fields
from typing import Annotated

from kube_flask.synth.settings.value_types import Flag, IntRange, group, require

__all__ = ["Failpoints"]


@group
class Failpoints:
    """Safety mechanisms disabled on purpose, to check that the tests notice. Never use them with real data."""

    allowed: Flag = False
    """Whether failpoints are accepted at all. `--allow-failpoints` sets it."""
    gate_open: Flag = False
    """Every promotion is allowed, regardless of the election."""
    promise_volatile: Flag = False
    """An instance forgets its promised vote when its agent restarts."""
    lock_off: Flag = False
    """An instance's election decisions are not serialized by a lock."""
    lineage_off: Flag = False
    """Elections compare WAL positions only, ignoring which primary wrote the WAL."""
    fence_off: Flag = False
    """An isolated primary is not fenced and keeps running."""
    detection_off: Flag = False
    """Only repmgrd starts an election when the primary fails."""
    sync_off: Flag = False
    """A commit is acknowledged before any standby has it."""
    module_off: Flag = False
    """PostgreSQL runs without the library kube_flask, so a cancel ends a commit's wait for the standbys."""
    sync_of_three: Flag = False
    """One standby's acknowledgement is enough even with five voting instances."""
    newcomers_confirm: Flag = False
    """Acknowledgements from non-voting instances count."""
    hold_before_promote: Annotated[int, IntRange(0, 15, "seconds")] = 0
    """Delay between winning an election and the promotion."""
    hold_before_follow: Annotated[int, IntRange(0, 15, "seconds")] = 0
    """Delay between deciding to follow a primary and persisting that decision."""
    hold_in_upgrade: Annotated[int, IntRange(0, 15, "seconds")] = 0
    """Delay at each step of a major upgrade."""
    hold_in_site_switch: Annotated[int, IntRange(0, 15, "seconds")] = 0
    """Delay after each step of a switch between sites."""
    long_branch: Flag = False
    """A primary without acknowledging standbys writes two more WAL segments."""
    archive_gate_open: Flag = False
    """WAL is archived before any standby has acknowledged it."""
    archive_refill_off: Flag = False
    """A new primary does not archive the WAL that the former primary left unarchived."""
    archive_slot_off: Flag = False
    """No replication slot retains unarchived WAL."""
    archive_holds_stop: Flag = False
    """A primary's shutdown waits for WAL archiving."""
    hold_off: Flag = False
    """A switchover does not pause PgBouncer first."""
    hold_once: Flag = False
    """A switchover pauses PgBouncer only once, and transactions that are still open are aborted."""
    removal_off: Flag = False
    """An unreachable pod stays in its Services until Kubernetes notices."""
    status_blind: Flag = False
    """`ha status` ignores whether clients can log in and commit."""
    move_slow_steps: Annotated[int, IntRange(0, 3, "seconds")] = 0
    """Delay after each step of a move."""
    pooled_logins_go_on: Flag = False
    """PgBouncer keeps opening server connections until it is paused."""
    pooled_loss_unheld: Flag = False
    """PgBouncer does not hold transactions after the primary fails."""
    pooled_cut_off_off: Flag = False
    """PgBouncer clients that wait for a former primary are not disconnected."""
    pooled_mark_off: Flag = False
    """Session state set by one PgBouncer client leaks to the next."""
    superusers_admitted: Flag = False
    """pgpool admits superusers, as PostgreSQL's regression tests need."""
    reconciler_off: Flag = False
    """The pooler's agent observes the instances but takes no action."""
    reconciler_late: Annotated[int, IntRange(0, 60, "seconds")] = 0
    """Delay before the pooler's agent acts."""

    @property
    def active(self) -> dict[str, bool | int]:
        """The enabled failpoints and their values, by the names that the agents use."""
        values = {f.name: getattr(self, f.name) for f in fields(self) if f.name != "allowed"}
        return {point.replace("_", "-"): value for point, value in values.items() if value}

    def __post_init__(self) -> None:
        for point in self.active:
            require(
                self.allowed,
                point.replace("-", "_"),
                "disables a safety mechanism; remove it, or add --allow-failpoints for a disposable test cluster",
            )
