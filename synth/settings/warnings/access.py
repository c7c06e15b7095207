"""Warnings about roles that get more access than their settings suggest."""

from __future__ import annotations

from collections.abc import Iterator

from kube_flask.synth.settings import Settings
from kube_flask.synth.settings.databases import Login, granted_roles

__all__ = ["access_notes"]


def access_notes(settings: Settings) -> Iterator[str]:
    """Yield one line for each warning."""
    for login in settings.logins:
        yield from _wider_memberships(settings, login)


def _wider_memberships(settings: Settings, login: Login) -> Iterator[str]:
    """Warn of a reader that can write through a role that it is a member of."""
    read = [database for database, level in login.role.access.items() if level == "read"]
    for group in sorted(granted_roles(login.name, settings.roles)) if read else ():
        access = settings.roles[group].access if group in settings.roles else {}
        for database in read:
            if group == "pg_write_all_data" or access.get(database) == "write":
                yield f"roles.{login.name}.access.{database} is read, but {login.name} can write as a member of {group}"
                break
