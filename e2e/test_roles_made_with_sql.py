"""A role created with SQL rather than the settings can log in through pgpool, and PostgreSQL checks its password."""

from collections.abc import Iterator
from contextlib import closing

import psycopg2
import pytest

from e2e.support.kubectl import Kubectl
from e2e.support.platform import log_in, pgpool_endpoints, primary, psql
from kube_flask.chaos.clients.postgres import Endpoint
from kube_flask.chaos.targets.kind import KindTarget

ROLE = "walter o'brien"
PASSWORD = " :\\'\"%@/ż\t "
OTHER = "another one"
WHO = "SELECT current_user || pg_is_in_recovery()"
LOGINS = 10


@pytest.fixture
def sql_role(target: KindTarget, kubectl: Kubectl) -> Iterator[str]:
    """Create a role with only the CONNECT privilege, and yield its quoted name."""
    primary_name, name = primary(target).name, f'"{ROLE}"'
    quoted = PASSWORD.replace("'", "''")
    psql(
        kubectl,
        primary_name,
        f"CREATE ROLE {name} LOGIN PASSWORD '{quoted}'",
        f"GRANT CONNECT ON DATABASE todo TO {name}",
    )
    yield name
    psql(kubectl, primary_name, f"REVOKE CONNECT ON DATABASE todo FROM {name}", f"DROP ROLE {name}")


def logged_in_as(
    target: KindTarget, pool: Endpoint, password: str, name: str = "psql", **more: str
) -> object:
    """Log in, and return current_user followed by pg_is_in_recovery(). Raises psycopg2.OperationalError."""
    with (
        closing(log_in(target, pool, name, user=ROLE, password=password, **more)) as conn,
        conn.cursor() as cursor,
    ):
        cursor.execute(WHO)
        return cursor.fetchall()[0][0]


def test_pgpool_passes_authentication_through_to_postgresql(
    target: KindTarget, kubectl: Kubectl, sql_role: str
) -> None:
    pools = pgpool_endpoints(target)
    refused = f'password authentication failed for user "{ROLE}"'
    for pool in pools:
        # Repeat, to show that a wrong password never gets a backend connection left by an earlier client.
        for _ in range(LOGINS):
            assert logged_in_as(target, pool, PASSWORD) == f"{ROLE}false"
            with pytest.raises(psycopg2.OperationalError, match=refused):
                logged_in_as(target, pool, OTHER)
        assert logged_in_as(target, pool, PASSWORD, sslmode="require") == f"{ROLE}false"
        # Reads are not load-balanced: without the password, pgpool cannot log in to a second instance.
        assert logged_in_as(target, pool, PASSWORD, "todo-ro") == f"{ROLE}false"
    psql(kubectl, primary(target).name, f"ALTER ROLE {sql_role} PASSWORD '{OTHER}'")
    for pool in pools:
        assert logged_in_as(target, pool, OTHER) == f"{ROLE}false"
        with pytest.raises(psycopg2.OperationalError, match=refused):
            logged_in_as(target, pool, PASSWORD)
