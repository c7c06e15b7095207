"""Wrappers for the IntOrString and Quantity types of cdk8s."""

from __future__ import annotations

from cdk8s_plus_33 import k8s

__all__ = ["int_or_string", "named_port", "quantity"]


def int_or_string(value: int) -> k8s.IntOrString:
    """Wrap an integer for a field that also accepts a name or a percentage."""
    return k8s.IntOrString.from_number(value)


def quantity(text: str) -> k8s.Quantity:
    """Wrap a string such as 512Mi as a Kubernetes quantity."""
    return k8s.Quantity.from_string(text)


def named_port(port: str) -> k8s.IntOrString:
    """Refer to a container port by its name."""
    return k8s.IntOrString.from_string(port)
