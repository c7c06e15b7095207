"""The extra keys in kube-flask's Secret while `kube-flask rotate` runs.

A role's twin is a second login that pods use while the role's own password is being changed.
"""

from __future__ import annotations

from collections.abc import Iterable

__all__ = ["STAGE", "TOKENS", "TWINNED", "keys", "other", "twin", "twin_password"]

STAGE = "rotation"
"""The key with the rotation's current stage. While its value starts with `twins`, pods log in as the twin roles
(ha/base/twin_logins.py, app/login.py).
"""
TWINNED = ("repmgr", "monitor", "todo", "exporter")
TOKENS = ("read-token", "peer-token")


def twin(role: str) -> str:
    """Return the name of a role's twin."""
    return f"{role}.twin"


def twin_password(role: str) -> str:
    """Return the key with the password of a role's twin."""
    return f"{role}-twin-password"


def other(token: str) -> str:
    """Return the key with an API token's second valid value: the new one before the switch, the old one after it."""
    return f"other-{token}"


def keys(roles: Iterable[str] = TWINNED, tokens: Iterable[str] = TOKENS) -> tuple[str, ...]:
    """Return the keys to mount in a pod that logs in as these roles and accepts these tokens."""
    return STAGE, *map(twin_password, roles), *map(other, tokens)
