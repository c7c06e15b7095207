"""The settings of TLS."""

from __future__ import annotations

import re
from typing import Annotated, Literal

from synth.settings.value_types import Text, Whole, group, name

__all__ = ["Tls"]

HOST = re.compile(r"(\*\.)?([a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?\.)*[a-z]([-a-z0-9]{0,61}[a-z0-9])?")
DAY_MIN = 24 * 60


@group
class Tls:
    """Encryption between the platform's parts, and for clients."""

    mode: Literal["disable", "prefer", "require"] = "prefer"
    """prefer: the parts encrypt what they tell each other, and clients choose. require: the parts also check each
    other's certificate, and no client is let in without TLS; a running platform gets there, and back, through prefer.
    disable: only clients that ask for it get TLS."""
    secret: Annotated[str, name("a Secret of type kubernetes.io/tls", optional=True)] = ""
    """A Secret of type kubernetes.io/tls with your certificate, or cert-manager's; empty = the platform makes and
    renews its own."""
    names: tuple[Annotated[str, Text(HOST, "a host name in lower case")], ...] = ()
    """More host names for the platform's own certificate, such as that of a load balancer."""
    valid_min: Annotated[int, Whole(10, 366 * DAY_MIN, "minutes")] = 90 * DAY_MIN
    """The life of the platform's own certificate, 90 days; it is renewed after half of it."""
    authority: Annotated[int, Whole(1, 1_000_000)] = 1
    """Raise it to have the platform's own authority replaced."""
