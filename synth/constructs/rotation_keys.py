"""The keys that the platform's Secret has while `kube-flask rotate` runs, and which of them a pod mounts."""

from __future__ import annotations

from collections.abc import Iterable

__all__ = ["STAGE", "TOKENS", "TWINNED", "keys", "other", "twin", "twin_password"]

STAGE = "rotation"
"""How far it is. While its value begins with `twins`, pods log in as the twins (ha/base/twin_logins.py,
app/login.py)."""
TWINNED = ("repmgr", "monitor", "todo", "exporter")
TOKENS = ("read-token", "peer-token")


def twin(role: str) -> str:
    """Return the name of a role's twin."""
    return f"{role}.twin"


def twin_password(role: str) -> str:
    """Return the key with the password of a role's twin."""
    return f"{role}-twin-password"


def other(token: str) -> str:
    """Return the key with a token's next value, and then its former one."""
    return f"other-{token}"


def keys(roles: Iterable[str] = TWINNED, tokens: Iterable[str] = TOKENS) -> tuple[str, ...]:
    """Return the keys for who needs the twins of these roles, and takes these tokens."""
    return STAGE, *map(twin_password, roles), *map(other, tokens)
