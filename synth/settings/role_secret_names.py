"""Validate the Secrets that a role's `password_from` and `secret_name` name against those of kube-flask."""

from __future__ import annotations

from collections.abc import Mapping

from kube_flask.synth.settings.databases import Role
from kube_flask.synth.settings.value_types import require

__all__ = ["check_role_secret_names"]


def check_role_secret_names(roles: Mapping[str, Role], taken: Mapping[str, str]) -> None:
    """Raise SettingsError for a name in `taken`, which describes each Secret that has another purpose."""
    named: dict[str, str] = {}
    for name, role in roles.items():
        source, second = role.password_from.secret, role.secret_name
        for setting, secret in (("password_from.secret", source), ("secret_name", second)):
            why = f"is {secret}, which is {taken.get(secret)}; name another Secret"
            require(not secret or secret not in taken, f"roles.{name}.{setting}", why)
        if second:
            first = named.setdefault(second, name)
            why = (
                f"is {second}, like that of the role {first}; a Secret holds one role, so choose another name"
            )
            require(first == name, f"roles.{name}.secret_name", why)
