"""Refuses a `tls.secret` whose `ca.crt` or host names would keep every new pod from starting.

It compares only names. The pods check the signatures, for which Python's `ssl` needs the private key.
"""

import base64
import re
from collections.abc import Iterator, Mapping, Sequence

from kube_flask.installation.diagnosis import Problem
from kube_flask.synth.settings import Settings

__all__ = ["KEYS", "internal_names", "problem"]

KEYS = "ca.crt", "tls.crt"
BLOCK = re.compile(r"-----BEGIN (?:TRUSTED )?CERTIFICATE-----(.*?)-----END", re.DOTALL)
VERSION, CONSTRUCTED, LONG_FORM = 0xA0, 0x20, 0x80
ALTERNATIVE_NAMES, DNS_NAME = bytes.fromhex("551d11"), 0x82
Name = tuple[bytes, ...]


def internal_names(settings: Settings) -> list[str]:
    """Return the host names that the pods verify (ha/net/certificate_reload.py)."""
    readers = (
        f"postgres-reader-{number}.postgres-reader" for number in range(settings.postgres.readers or 0)
    )
    backup = ["backup"] if settings.backup.kind == "volume" else []
    return [*settings.members, *map(settings.host, ("pgpool", *readers, *backup))]


def problem(secret: str, public: Mapping[str, str], names: Sequence[str] = ()) -> Problem | None:
    """Return what is wrong with the Secret's `KEYS`. `public` is empty if they were not read."""
    if not public:
        return None
    trusted, chain = (list(_certificates(public[key])) for key in KEYS)
    if not trusted or not chain:
        key = "tls.crt" if trusted else "ca.crt"
        what = f"the Secret {secret} has no certificate in the key {key}"
        return Problem(what, "put it there, because the pods verify each other with it")
    if {issuer for issuer, _, _ in chain} & {subject for _, subject, _ in trusted}:
        hosts = chain[0][2]
        missing = [one for one in names if not hosts & {one, f"*.{one.partition('.')[2]}"}]
        what = f"tls.crt of the Secret {secret} lacks {', '.join(missing)}, so no pod would start"
        return Problem(what, "issue it with the names in docs/how-to/tls.md") if missing else None
    what = f"no CA in ca.crt of the Secret {secret} has issued tls.crt, so no pod would start"
    return Problem(what, "put the issuing CA into ca.crt, or append the intermediate CAs to tls.crt")


def _certificates(pem: str) -> Iterator[tuple[Name, Name, set[str]]]:
    """Yield the issuer, subject and host names of each readable certificate (RFC 5280, section 4.1)."""
    for text in BLOCK.findall(pem):
        try:
            (_, certificate), *_ = _elements(base64.b64decode(text))
            (_, signed), *_ = _elements(certificate)
            _, _, issuer, _, subject, _, *more = (value for tag, value in _elements(signed) if tag != VERSION)
            yield _name(issuer), _name(subject), set(_hosts(more[-1])) if more else set()
        except ValueError:
            continue


def _hosts(extensions: bytes) -> Iterator[str]:
    """Yield the DNS names in the extension subjectAltName."""
    (_, listed), *_ = _elements(extensions)
    for _, extension in _elements(listed):
        identifier, *_, content = (value for _, value in _elements(extension))
        if identifier == ALTERNATIVE_NAMES:
            (_, names), *_ = _elements(content)
            yield from (value.decode().lower() for tag, value in _elements(names) if tag == DNS_NAME)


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
