"""The settings of what Prometheus is told beside the agents' own metrics."""

from __future__ import annotations

from synth.checks import group

__all__ = ["Monitoring"]


@group
class Monitoring:
    """PostgreSQL's own figures."""
