"""How fast a dead primary is noticed: three profiles, and the inequalities that a safe one keeps."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Annotated, ClassVar, Literal

from synth.settings.value_types import Flag, Whole, group, require

__all__ = ["BASELINE", "PROFILES", "Timing"]

STATUS_S = 1
"""wal_receiver_status_interval in every profile: how often a standby tells the primary that it is there."""
BASELINE = "bitnami"
PROFILES: dict[str, dict[str, int]] = {
    # What is not named here is equal in both, the defaults of Timing.
    "fast": {"reconnect_attempts": 2, "wal_sender_timeout_s": 2},
    "safe": {"reconnect_attempts": 3, "wal_sender_timeout_s": 3},
    # The chart 16.3.4 (connect to interval) and the images postgresql-repmgr 17 and pgpool 4.6 (monitor, connect). The
    # re-run and wal_sender_timeout they leave to repmgr and to PostgreSQL.
    BASELINE: {
        "monitor_interval_s": 2,
        "reconnect_attempts": 2,
        "reconnect_interval_s": 3,
        "connect_timeout_s": 5,
        "election_rerun_s": 15,
        "wal_sender_timeout_s": 60,
        "pgpool_connect_timeout_ms": 10_000,
    },
}
"""What a timing profile sets. `bitnami` is what others are compared with, and nothing to run."""


@group
class Timing:
    """How fast repmgr, PostgreSQL and pgpool notice a dead server. `timing: fast` chooses a whole profile.

    The agents notice most failures before them, with times of their own.
    """

    SHORTHAND: ClassVar[tuple[str, ...]] = ("profile",)
    profile: Literal["fast", "safe", "bitnami"] = "safe"
    """On an overloaded machine `fast` fails over for nothing. `bitnami` has the old chart's timings, to be measured."""
    allow_unsafe: Flag = False
    """Whether timings may be taken that are only to be measured; `--allow-unsafe-timing` sets it."""
    monitor_interval_s: Annotated[int, Whole(1, 60, "seconds")] = 1
    """How often repmgrd checks its upstream. Less than 5 counts as 5, unless `primary_visibility_consensus` is on."""
    reconnect_attempts: Annotated[int, Whole(1, 60)] = PROFILES["safe"]["reconnect_attempts"]
    """Unanswered calls after which repmgrd takes a primary for dead; one more forgives a longer pause."""
    reconnect_interval_s: Annotated[int, Whole(1, 60, "seconds")] = 1
    """Between these calls."""
    connect_timeout_s: Annotated[int, Whole(1, 60, "seconds")] = 1
    """How long a call to a silent server lasts."""
    election_rerun_s: Annotated[int, Whole(1, 60, "seconds")] = 3
    """Until repmgrd holds an election again that nobody has won."""
    primary_visibility_consensus: Flag = False
    """repmgr's own second opinion: a standby that saw the primary lately cancels an election. Our vote asks again."""
    wal_sender_timeout_s: Annotated[int, Whole(1, 120, "seconds")] = PROFILES["safe"]["wal_sender_timeout_s"]
    """After so much silence a standby disconnects from its primary, and a primary from a standby that is down."""
    child_nodes_disconnect_s: Annotated[int, Whole(1, 60, "seconds")] = 2
    """No effect any more: a primary that nobody hears stops by its agent's own times."""
    pgpool_connect_timeout_ms: Annotated[int, Whole(100, 60_000, "milliseconds")] = 1000
    """How long pgpool tries to connect to a silent server."""
    health_check_period_s: Annotated[int, Whole(1, 60, "seconds")] = 1
    """No effect any more: pgpool's health check is off. Agents of older releases still read it and the next three."""
    health_check_timeout_s: Annotated[int, Whole(1, 60, "seconds")] = 2
    """No effect any more."""
    health_check_max_retries: Annotated[int, Whole(0, 60)] = 2
    """No effect any more."""
    health_check_retry_delay_s: Annotated[int, Whole(1, 60, "seconds")] = 1
    """No effect any more."""

    @property
    def earliest_promotion_s(self) -> int:
        """Least seconds from a cut to a promotion by repmgrd on its other side: C + A*C + (A-1)*I + C."""
        connect, attempts = self.connect_timeout_s, self.reconnect_attempts
        return connect + attempts * connect + self.patience_s + connect

    @property
    def patience_s(self) -> int:
        """Seconds that repmgr gives a primary which refuses to come back: (A-1)*I."""
        return (self.reconnect_attempts - 1) * self.reconnect_interval_s

    @property
    def gap_bound_s(self) -> int:
        """Longest write gap of a cut-off primary, in seconds.

        The monitor's turn, detection, 1 s of polling, 2 s to the first confirmation.
        """
        return self.monitor_interval_s + self.earliest_promotion_s + 1 + 2

    @property
    def unsafe(self) -> bool:
        """Whether these timings may only be measured, never released."""
        return self.profile == BASELINE or not all(holds for holds, _, _ in self._inequalities())

    def __post_init__(self) -> None:
        if self.allow_unsafe:
            return
        require(
            self.profile != BASELINE,
            "profile",
            f"is {BASELINE}, the old chart's timings, which are slow: choose fast or safe, or add "
            "--allow-unsafe-timing to measure a baseline",
        )
        for holds, setting, why in self._inequalities():
            require(holds, setting, why)

    def _inequalities(self) -> Iterator[tuple[bool, str, str]]:
        """What a safe timing keeps: whether it holds, the setting to blame, and the sentence that says so."""
        yield (
            self.wal_sender_timeout_s >= 2 * STATUS_S,
            "wal_sender_timeout_s",
            f"is {self.wal_sender_timeout_s}, and a standby reports every {STATUS_S} s: one late report would "
            f"drop it; choose {2 * STATUS_S} or more",
        )
        # Whoever saw the primary less than two monitor intervals ago cancels the election, for ever.
        yield (
            not self.primary_visibility_consensus or self.patience_s >= 2 * self.monitor_interval_s,
            "primary_visibility_consensus",
            f"lets one standby cancel every election: (reconnect_attempts - 1) * reconnect_interval_s is "
            f"{self.patience_s} s and must be at least 2 * monitor_interval_s, {2 * self.monitor_interval_s} s; "
            "raise reconnect_attempts or set it to false",
        )
