"""The superuser of loads and faults.

`postgres` cannot log in over the network. `repmgr` can, but the agents spare its sessions, which would change a result.
"""

from __future__ import annotations

import secrets
from collections.abc import Sequence
from contextlib import suppress

import psycopg2

from kube_flask.chaos.clients.ledger import run_statement
from kube_flask.chaos.clients.postgres import Endpoint, Login
from kube_flask.chaos.target import TargetError

__all__ = ["NAME", "admit", "lock_out"]

NAME, PASSWORD = "chaos_superuser", secrets.token_hex(24)
ADMIT = f"""
DO $$ BEGIN CREATE ROLE {NAME}; EXCEPTION WHEN duplicate_object THEN END $$;
ALTER ROLE {NAME} SUPERUSER LOGIN PASSWORD %s
"""
LOCK_OUT = f"ALTER ROLE {NAME} NOSUPERUSER NOLOGIN PASSWORD NULL"
"""The role stays, because it may own the tables of an interrupted load."""


def admit(instances: Sequence[Endpoint], admin: Login) -> str:
    """Create or open the role, and return its password. Raises TargetError."""
    try:
        run_statement(instances, admin, ADMIT, PASSWORD)
    except psycopg2.Error as error:
        raise TargetError(f"The role {NAME} cannot be created: {' '.join(str(error).split())}.") from error
    return PASSWORD


def lock_out(instances: Sequence[Endpoint], admin: Login) -> None:
    """Take the role's rights away. If no primary answers, its password is still lost with this process."""
    with suppress(psycopg2.Error):
        run_statement(instances, admin, LOCK_OUT)
