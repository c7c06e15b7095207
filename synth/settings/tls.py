"""The TLS settings."""

from __future__ import annotations

import ipaddress
import re
from contextlib import suppress
from typing import Annotated, Literal

from pydantic import AfterValidator, Strict

from kube_flask.synth.settings.value_types import IntRange, group, name

__all__ = ["Tls"]

HOST = re.compile(r"(\*\.)?([a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?\.)*[a-z]([-a-z0-9]{0,61}[a-z0-9])?")
HOST_MAX = 253
DAY_MIN = 24 * 60


def _host_or_address(value: str) -> str:
    """Accept a host name, or the IP address of one host."""
    if HOST.fullmatch(value) and len(value) <= HOST_MAX:
        return value
    # A certificate cannot hold an IPv6 zone such as %eth0.
    with suppress(ValueError):
        if "%" not in value and not ipaddress.ip_address(value).is_unspecified:
            return value
    raise ValueError(f"is {value!r}; write a host name in lower case or one IP address, without a port")


@group
class Tls:
    """TLS between kube-flask's components, and for clients."""

    mode: Literal["prefer", "require"] = "require"
    """`require` rejects clients without TLS. `prefer` admits them, for applications that cannot use it.
    Read docs/how-to/tls.md before you change it."""
    secret: Annotated[str, name("a Secret of type kubernetes.io/tls", optional=True)] = ""
    """Name of a Secret with your own certificate, or one from cert-manager.
    If empty, kube-flask issues and renews a certificate with its own CA.
    """
    names: tuple[Annotated[str, Strict(), AfterValidator(_host_or_address)], ...] = ()
    """Extra host names and IP addresses for the certificate that kube-flask issues, such as a load balancer's."""
    valid_min: Annotated[int, IntRange(10, 366 * DAY_MIN, "minutes")] = 90 * DAY_MIN
    """Validity of the certificate that kube-flask issues (default: 90 days). It is renewed after half of that time."""
    authority: Annotated[int, IntRange(1, 1_000_000)] = 1
    """Generation number of kube-flask's own CA. Increase it to rotate the CA."""
