"""All time limits of the chaos and e2e suites.

The first group are timeouts: how long the suite waits before it gives up. The second group are downtime limits, which
experiment files refer to by name in `bounds`. Every single run must meet its limits on any machine. The stricter
targets for the median and p95 of many runs are in the experiment files.

To heal a fault is to undo it. A recorder is a script that samples an instance, and tries to write to it, from inside
its container.
"""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True)
class Deadlines:
    """Limits in seconds. Each is far above the measured time, so that a slow machine does not fail a test."""

    api_call: float = 60
    """One kubectl or docker command."""
    service: float = 30
    """Until a new NodePort forwards to its pods."""
    healthy: float = 240
    """Until all instances are on one timeline, all poolers agree and all pods are Ready. Allows for a re-clone."""
    first_writes: float = 20
    """Until a writer on a healthy cluster has had one second's worth of writes acknowledged."""
    served: float = 120
    """Until every workload succeeds, at the start and after the last heal. Standbys may need longer: see `healthy`."""
    drained: float = 120
    """For `kubectl drain`, including the grace period of the node's pods."""
    aimed: float = 20
    """Until some instance has the role that a fault is aimed at, such as `primary` during another fault's failover."""
    recording: float = 10
    """Until a recorder takes its first sample on a node that is about to be partitioned or frozen."""
    read_back: float = 60
    """Until the stored rows can be read from every instance, once all are healthy."""
    command: float = 120
    """For a user's shell command that injects or heals a fault."""

    spared: float = 5
    """Downtime from a fault that affects neither the primary nor its quorum. The target is 2 s (p95)."""
    promoted: float = 30
    """Downtime from a fault that causes a failover. The target for a lost pod is 6 s (p95)."""
    cut_off: float = 60
    """Downtime when the primary's node drops packets instead of refusing connections. The target is 13 s (p95)."""
    fenced: float = 5
    """How long a replaced primary may still answer after a network partition, until it has fenced itself."""
    restarted: float = 30
    """Downtime of a single server that is restarted on the same data."""


DEADLINES = Deadlines()
