"""Failure detection timeouts: three profiles, and the constraints that safe timeouts must satisfy."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Annotated, ClassVar, Literal

from kube_flask.synth.settings.value_types import Flag, IntRange, group, require

__all__ = ["BASELINE", "MIN_MONITOR_INTERVAL_S", "PROFILES", "Timing"]

STATUS_S = 1
"""wal_receiver_status_interval in every profile: how often a standby reports to the primary."""
BASELINE = "bitnami"
PROFILES: dict[str, dict[str, int]] = {
    # Settings that are not listed have the defaults of Timing in both profiles.
    "fast": {"reconnect_attempts": 2, "wal_sender_timeout_s": 2},
    "safe": {"reconnect_attempts": 3, "wal_sender_timeout_s": 3},
    # The defaults of Bitnami's chart 16.3.4 (connect_timeout_s, reconnect_*) and of its images postgresql-repmgr 17 and
    # pgpool 4.6 (monitor interval, pgpool's connect timeout). Bitnami leaves election_rerun_s and wal_sender_timeout_s
    # at the defaults of repmgr and PostgreSQL.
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
"""The values of each profile. `bitnami` is a baseline for measurements and not for production."""
GAP_BOUND_S = {"fast": 9, "safe": 11, BASELINE: 28}
"""The write downtime that the poolers bridge, by profile. A change alters max_connections, and restarts all pods."""
MIN_MONITOR_INTERVAL_S = 5
"""ha/templates/repmgr.conf.j2 raises monitor_interval_s to this unless primary_visibility_consensus is on."""


@group
class Timing:
    """How fast repmgr, PostgreSQL and pgpool detect a failed instance. `timing: fast` selects a profile.

    The agents detect most failures earlier.
    """

    SHORTHAND: ClassVar[tuple[str, ...]] = ("profile",)
    profile: Literal["fast", "safe", "bitnami"] = "safe"
    """The timing profile. It also sizes the poolers. On an overloaded machine, `fast` causes unnecessary failovers."""
    allow_unsafe: Flag = False
    """For tests only: accept unsafe timeouts and the profile `bitnami`. `--allow-unsafe-timing` sets it."""
    monitor_interval_s: Annotated[int, IntRange(1, 60, "seconds")] = 1
    """repmgrd checks its upstream instance at this interval, but at most every 5 s without
    `primary_visibility_consensus`.
    """
    reconnect_attempts: Annotated[int, IntRange(1, 60)] = PROFILES["safe"]["reconnect_attempts"]
    """Failed connection attempts after which repmgrd considers the primary down. More tolerate a longer stall."""
    reconnect_interval_s: Annotated[int, IntRange(1, 60, "seconds")] = 1
    """Delay between repmgrd's connection attempts."""
    connect_timeout_s: Annotated[int, IntRange(1, 60, "seconds")] = 1
    """Timeout of one connection attempt to an unresponsive instance."""
    election_rerun_s: Annotated[int, IntRange(1, 60, "seconds")] = 3
    """Delay before repmgrd repeats an election that had no winner."""
    primary_visibility_consensus: Flag = False
    """repmgr's option of this name: a standby that saw the primary recently cancels the election."""
    wal_sender_timeout_s: Annotated[int, IntRange(1, 120, "seconds")] = PROFILES["safe"][
        "wal_sender_timeout_s"
    ]
    """PostgreSQL's `wal_sender_timeout` and `wal_receiver_timeout`: after this much silence, the primary or the
    standby closes the replication connection.
    """
    pgpool_connect_timeout_ms: Annotated[int, IntRange(100, 60_000, "milliseconds")] = 1000
    """Timeout of pgpool's connection attempts to an unresponsive instance."""

    @property
    def patience_s(self) -> int:
        """The seconds that repmgr waits for a primary that refuses connections: (attempts - 1) * interval."""
        return (self.reconnect_attempts - 1) * self.reconnect_interval_s

    @property
    def gap_bound_s(self) -> int:
        """The write downtime of a failover for which the pooler pods are sized, in seconds."""
        return GAP_BOUND_S[self.profile]

    @property
    def unsafe(self) -> bool:
        """Whether these timeouts are fit only for measurements and must not be written to dist/."""
        return self.profile == BASELINE or not all(holds for holds, _, _ in self._constraints())

    def __post_init__(self) -> None:
        if self.allow_unsafe:
            return
        require(
            self.profile != BASELINE,
            "profile",
            f"is {BASELINE}, the slow timeouts of Bitnami's chart; choose fast or safe, or add "
            "--allow-unsafe-timing to measure a baseline",
        )
        for holds, setting, why in self._constraints():
            require(holds, setting, why)

    def _constraints(self) -> Iterator[tuple[bool, str, str]]:
        """Yield each safety constraint as (whether it holds, the setting to report, the error message)."""
        yield (
            self.wal_sender_timeout_s >= 2 * STATUS_S,
            "wal_sender_timeout_s",
            f"is {self.wal_sender_timeout_s}, but a standby reports every {STATUS_S} s, so one late report would "
            f"disconnect it; choose {2 * STATUS_S} or more",
        )
        # repmgrd cancels an election if a standby saw the primary less than two monitor intervals ago. Failure
        # detection must take longer than that, or every election would be cancelled.
        yield (
            not self.primary_visibility_consensus or self.patience_s >= 2 * self.monitor_interval_s,
            "primary_visibility_consensus",
            f"lets one standby cancel every election: (reconnect_attempts - 1) * reconnect_interval_s is "
            f"{self.patience_s} s and must be at least 2 * monitor_interval_s, {2 * self.monitor_interval_s} s; "
            "raise reconnect_attempts or set it to false",
        )
