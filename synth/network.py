"""The settings of the network policies."""

from __future__ import annotations

from synth.checks import group

__all__ = ["Network"]


@group
class Network:
    """Who may reach the platform's pods."""
