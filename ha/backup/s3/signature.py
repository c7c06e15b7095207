"""Check AWS Signature Version 4 as a server does: who sent a request, and that the request was not altered.

https://docs.aws.amazon.com/IAM/latest/UserGuide/reference_sigv-create-signed-request.html
"""

from __future__ import annotations

import hashlib
import hmac
import re
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import UTC, datetime

__all__ = ["Keys", "is_signed", "signature"]

ALGORITHM = "AWS4-HMAC-SHA256"
AUTHORIZATION = re.compile(
    rf"{ALGORITHM} Credential=([^/]+)/(\d{{8}}/[^/]+/s3/aws4_request), *"
    r"SignedHeaders=([^,]+), *Signature=([0-9a-f]{64})"
)
SKEW_S = 900
"""The allowed clock skew, which is also how long a captured request could be replayed."""


@dataclass(frozen=True)
class Keys:
    """The access key and its secret."""

    name: str
    secret: str


def is_signed(
    keys: Keys, method: str, target: str, headers: Mapping[str, str], now: datetime | None = None
) -> bool:
    """Return whether the request was signed with these keys within SKEW_S. Header names must be lower case."""
    match = AUTHORIZATION.fullmatch(headers.get("authorization", ""))
    if match is None or not hmac.compare_digest(match[1].encode(), keys.name.encode()):
        return False
    scope, signed, given = match[2], match[3].split(";"), match[4]
    if not {"host", "x-amz-date", "x-amz-content-sha256"} <= set(signed) <= headers.keys():
        return False
    try:
        at = datetime.strptime(headers["x-amz-date"], "%Y%m%dT%H%M%SZ").replace(tzinfo=UTC)
    except ValueError:
        return False
    if abs(((now or datetime.now(UTC)) - at).total_seconds()) > SKEW_S:
        return False
    return hmac.compare_digest(signature(keys, method, target, {n: headers[n] for n in signed}, scope), given)


def signature(keys: Keys, method: str, target: str, signed: Mapping[str, str], scope: str) -> str:
    """Return a request's signature. `target` is the path and query exactly as they are sent."""
    path, _, query = target.partition("?")
    parts = sorted(part if "=" in part else f"{part}=" for part in query.split("&") if part)
    names = sorted(signed)
    lines = [method, path, "&".join(parts), *(f"{name}:{' '.join(signed[name].split())}" for name in names)]
    request = "\n".join([*lines, "", ";".join(names), signed["x-amz-content-sha256"]])
    digest = hashlib.sha256(request.encode()).hexdigest()
    key = f"AWS4{keys.secret}".encode()
    for part in scope.split("/"):
        key = hmac.digest(key, part.encode(), "sha256")
    return hmac.new(
        key, "\n".join([ALGORITHM, signed["x-amz-date"], scope, digest]).encode(), "sha256"
    ).hexdigest()
