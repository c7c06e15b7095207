"""Choose the role with which the platform logs in: its usual one, or a temporary twin during `kube-flask rotate`.

A twin is a second login role that acts as the usual role, and has a password of its own.

PostgreSQL stores one password per role, and pods see a changed Secret at different times. So the rotation moves all
logins to twin roles, changes the usual roles' passwords while those are unused, and moves the logins back. The Secret
records the current stage, so a pod needs no state of its own.
"""

from __future__ import annotations

from ha.base.credentials import Secrets

__all__ = ["TWINNED", "are_used", "login", "password", "stage", "twin", "user"]

TWINNED = ("repmgr", "monitor", "todo", "exporter")


def twin(role: str) -> str:
    """Return the name of a role's twin. Roles in the settings cannot have such a name."""
    return f"{role}.twin"


def stage(secrets: Secrets) -> str:
    """Return the stage of the running rotation, or "" if there is none."""
    return secrets.in_rotation("rotation")


def are_used(secrets: Secrets) -> bool:
    """Return whether the platform's programs are to log in as the twins."""
    return stage(secrets).startswith("twins")


def password(secrets: Secrets, role: str) -> str:
    """Return the password of a role's twin, or "" if the twin should not exist."""
    return secrets.in_rotation(f"{role}_twin_password")


def login(secrets: Secrets, role: str) -> dict[str, str]:
    """Return libpq's `user` and `password` for the programs of this role."""
    if are_used(secrets) and (secret := password(secrets, role)):
        return {"user": twin(role), "password": secret}
    return {"user": role, "password": getattr(secrets, f"{role}_password")}


def user(secrets: Secrets, role: str) -> str:
    """Return the user name with which the programs of this role log in at present."""
    return login(secrets, role)["user"]
