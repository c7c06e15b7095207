"""The supported minor versions of Kubernetes 1."""

__all__ = ["NEWEST", "OLDEST"]

OLDEST, NEWEST = 33, 38
