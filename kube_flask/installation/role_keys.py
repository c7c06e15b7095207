"""Read the key templates of the roles' Secrets from the agents' ConfigMap."""

from collections.abc import Mapping
from typing import Any

__all__ = ["roles_with_all_keys"]


def roles_with_all_keys(declared: Mapping[str, Any]) -> dict[str, Any]:
    """Return the roles of databases.json, each with the templates of all its Secret's keys.

    A role's entry has only its user and database. The keys get the host that every certificate has.
    """
    secrets = declared.get("role_secrets", {})
    shared = secrets.get("keys", {})

    def completed(role: Mapping[str, Any]) -> Mapping[str, Any]:
        if not (shared and (own := role.get("keys"))):
            return role
        keys = {
            key: text.replace(shared["host"], secrets["fallback_host"] or shared["host"])
            .replace("{user}", own["user"])
            .replace("{dbname}", own["dbname"])
            for key, text in shared.items()
        }
        repeated = {key: keys[other] for key, other in role.get("secret_keys", {}).items()}
        return {**role, "keys": keys | repeated}

    return {name: completed(role) for name, role in declared.get("roles", {}).items()}
