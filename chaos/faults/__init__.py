"""Faults that can be injected into a cluster, and the code that heals them."""
