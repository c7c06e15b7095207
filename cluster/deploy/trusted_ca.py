"""Refuses a `tls.secret` whose `ca.crt` would keep every new pod from starting with `tls.mode: require`.

It compares only names. The pods check the signatures, for which Python's `ssl` needs the private key.
"""

import base64
import re
from collections.abc import Iterator, Mapping

from cluster.operations.diagnosis import Problem

__all__ = ["KEYS", "problem"]

KEYS = "ca.crt", "tls.crt"
BLOCK = re.compile(r"-----BEGIN (?:TRUSTED )?CERTIFICATE-----(.*?)-----END", re.DOTALL)
VERSION, CONSTRUCTED, LONG_FORM = 0xA0, 0x20, 0x80
Name = tuple[bytes, ...]


def problem(secret: str, public: Mapping[str, str]) -> Problem | None:
    """Return what is wrong with the Secret's `KEYS`. `public` is empty if they were not read."""
    if not public:
        return None
    trusted, chain = (list(_certificates(public[key])) for key in KEYS)
    if not trusted or not chain:
        key = "tls.crt" if trusted else "ca.crt"
        what = f"tls.mode is require, but the Secret {secret} has no certificate in the key {key}"
        return Problem(what, "put it there, or set tls.mode to prefer")
    if {issuer for issuer, _ in chain} & {subject for _, subject in trusted}:
        return None
    what = f"no CA in ca.crt of the Secret {secret} has issued tls.crt, so no pod would start with tls.mode: require"
    return Problem(what, "put the issuing CA into ca.crt, or append the intermediate CAs to tls.crt")


def _certificates(pem: str) -> Iterator[tuple[Name, Name]]:
    """Yield the issuer and the subject of each readable certificate (RFC 5280, section 4.1)."""
    for text in BLOCK.findall(pem):
        try:
            (_, certificate), *_ = _elements(base64.b64decode(text))
            (_, signed), *_ = _elements(certificate)
            _, _, issuer, _, subject, *_ = (value for tag, value in _elements(signed) if tag != VERSION)
            yield _name(issuer), _name(subject)
        except ValueError:
            continue


def _name(der: bytes) -> Name:
    """Return a name's attributes. Like OpenSSL, ignore their string types, case and repeated spaces."""
    return tuple(
        part
        for tag, value in _elements(der)
        for part in (_name(value) if tag & CONSTRUCTED else value.lower().split())
    )


def _elements(der: bytes) -> Iterator[tuple[int, bytes]]:
    """Yield the tag and the content of each DER element. Raises ValueError."""
    while der:
        tag, size = der[:2]
        start = 2
        if size > LONG_FORM:
            start += size - LONG_FORM
            size = int.from_bytes(der[2:start])
        yield tag, der[start : start + size]
        der = der[start + size :]
