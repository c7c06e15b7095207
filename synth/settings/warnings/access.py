"""Warnings about roles that get more or less access than their settings suggest."""

from __future__ import annotations

import difflib
from collections.abc import Iterator

from synth.settings import Settings
from synth.settings.databases import Login, granted_roles

__all__ = ["access_notes"]


def access_notes(settings: Settings) -> Iterator[str]:
    """Yield one line for each warning."""
    for login in settings.logins:
        role = login.role
        has_purpose = role.member_of or role.replication or not login.names_no_database
        if not has_purpose and (role.namespaces or len(settings.databases) > 1):
            yield _without_privileges(settings, login)
        yield from _wider_memberships(settings, login)


def _without_privileges(settings: Settings, login: Login) -> str:
    name, owners = login.name, {one: database.owner or one for one, database in settings.databases.items()}
    if name in owners:
        hint = f" (the owner of the database {name} is {owners[name]})"
    else:
        close = difflib.get_close_matches(name, set(owners.values()), n=1, cutoff=0.75)
        hint = f" (did you mean {close[0]}?)" if close else ""
    return (
        f"roles.{name} is a role without privileges that may connect to every database{hint}; "
        "give it `access` or `databases`, or `none` as its access to a database"
    )


def _wider_memberships(settings: Settings, login: Login) -> Iterator[str]:
    """Warn of a reader that can write through a role that it is a member of."""
    read = [database for database, level in login.role.access.items() if level == "read"]
    for group in sorted(granted_roles(login.name, settings.roles)) if read else ():
        access = settings.roles[group].access if group in settings.roles else {}
        for database in read:
            if group == "pg_write_all_data" or access.get(database) == "write":
                yield f"roles.{login.name}.access.{database} is read, but {login.name} can write as a member of {group}"
                break
