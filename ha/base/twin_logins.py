"""As whom the platform logs in: its own roles, or their twins while `kube-flask rotate` changes their passwords.

PostgreSQL keeps one password for a role, and pods learn of a new one at different times. So a password changes while
nobody uses it. The Secret says how far that is (cluster/operations/rotate_platform_passwords.py); a pod needs no
memory to do its part.
"""

from __future__ import annotations

from ha.base.credentials import Secrets

__all__ = ["TWINNED", "are_used", "login", "password", "stage", "twin", "user"]

TWINNED = ("repmgr", "monitor", "todo", "exporter")


def twin(role: str) -> str:
    """Return the name of a role's twin. No role of the settings can have it."""
    return f"{role}.twin"


def stage(secrets: Secrets) -> str:
    """Return how far a rotation is; nothing without one."""
    return secrets.in_rotation("rotation")


def are_used(secrets: Secrets) -> bool:
    """Return whether the platform's programs are to log in as the twins."""
    return stage(secrets).startswith("twins")


def password(secrets: Secrets, role: str) -> str:
    """Return the password of a role's twin; nothing while there is to be none."""
    return secrets.in_rotation(f"{role}_twin_password")


def login(secrets: Secrets, role: str) -> dict[str, str]:
    """Return libpq's `user` and `password` for the programs of this role."""
    if are_used(secrets) and (secret := password(secrets, role)):
        return {"user": twin(role), "password": secret}
    return {"user": role, "password": getattr(secrets, f"{role}_password")}


def user(secrets: Secrets, role: str) -> str:
    """Return the name of that login."""
    return login(secrets, role)["user"]
