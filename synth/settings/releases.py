"""Patterns for the label `app.kubernetes.io/version`, in Python and in CEL. Releases up to 0.8.4 have no such label."""

__all__ = ["UP_TO_0_15", "UP_TO_0_16"]

UP_TO_0_15 = "^(0[.]([0-9]|1[0-5])[.].*)?$"
"""The releases beside whose pods those of this release cannot run."""
UP_TO_0_16 = "^(0[.]([0-9]|1[0-6])[.].*)?$"
"""The releases that may replace them in a rolling upgrade."""
