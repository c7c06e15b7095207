"""The TLS settings."""

from __future__ import annotations

import re
from typing import Annotated, Literal

from synth.settings.value_types import IntRange, Text, group, name

__all__ = ["Tls"]

HOST = re.compile(r"(\*\.)?([a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?\.)*[a-z]([-a-z0-9]{0,61}[a-z0-9])?")
DAY_MIN = 24 * 60


@group
class Tls:
    """TLS between kube-flask's components, and for clients."""

    mode: Literal["disable", "prefer", "require"] = "prefer"
    """`prefer`: traffic between components is encrypted, and clients may choose.
    `require`: components also verify each other's certificate, and clients without TLS are rejected. `disable`: only
    clients that request TLS get it. A running cluster must pass through `prefer` on its way to or from `require`.
    """
    secret: Annotated[str, name("a Secret of type kubernetes.io/tls", optional=True)] = ""
    """Name of a Secret with your own certificate, or one from cert-manager.
    If empty, kube-flask issues and renews a certificate with its own CA.
    """
    names: tuple[Annotated[str, Text(HOST, "a host name in lower case")], ...] = ()
    """Extra host names for the certificate that kube-flask issues, such as that of a load balancer."""
    valid_min: Annotated[int, IntRange(10, 366 * DAY_MIN, "minutes")] = 90 * DAY_MIN
    """Validity of the certificate that kube-flask issues (default: 90 days). It is renewed after half of that time."""
    authority: Annotated[int, IntRange(1, 1_000_000)] = 1
    """Generation number of kube-flask's own CA. Increase it to rotate the CA."""
