"""A role that the settings do not name logs in through pgpool as it does to a server: there it gives its password."""

from collections.abc import Iterator
from contextlib import closing

import psycopg2
import pytest

from chaos.clients.postgres import Endpoint
from chaos.targets.kind import KindTarget
from e2e.support.kubectl import Kubectl
from e2e.support.platform import each_pgpool, log_in, primary, psql

ROLE = "walter o'brien"
PASSWORD = " :\\'\"%@/ż\t "
OTHER = "another one"
WHO = "SELECT current_user || pg_is_in_recovery()"
LOGINS = 10


@pytest.fixture
def walter(target: KindTarget, kubectl: Kubectl) -> Iterator[str]:
    """A role of a person, with nothing but the right to connect."""
    leader, name = primary(target).name, f'"{ROLE}"'
    quoted = PASSWORD.replace("'", "''")
    psql(
        kubectl,
        leader,
        f"CREATE ROLE {name} LOGIN PASSWORD '{quoted}'",
        f"GRANT CONNECT ON DATABASE todo TO {name}",
    )
    yield name
    psql(kubectl, leader, f"REVOKE CONNECT ON DATABASE todo FROM {name}", f"DROP ROLE {name}")


def who(target: KindTarget, pool: Endpoint, password: str, name: str = "psql", **more: str) -> object:
    """As whom and where this password lets one in. Raises psycopg2.OperationalError."""
    with (
        closing(log_in(target, pool, name, user=ROLE, password=password, **more)) as conn,
        conn.cursor() as cursor,
    ):
        cursor.execute(WHO)
        return cursor.fetchall()[0][0]


def test_it_gives_its_password_to_the_server(target: KindTarget, kubectl: Kubectl, walter: str) -> None:
    pools = each_pgpool(target)
    refused = f'password authentication failed for user "{ROLE}"'
    for pool in pools:
        # Nobody gets a session that another one has left.
        for _ in range(LOGINS):
            assert who(target, pool, PASSWORD) == f"{ROLE}false"
            with pytest.raises(psycopg2.OperationalError, match=refused):
                who(target, pool, OTHER)
        assert who(target, pool, PASSWORD, sslmode="require") == f"{ROLE}false"
        # Its statements are not spread: pgpool could not log in for it to a second server.
        assert who(target, pool, PASSWORD, "todo-ro") == f"{ROLE}false"
    psql(kubectl, primary(target).name, f"ALTER ROLE {walter} PASSWORD '{OTHER}'")
    for pool in pools:
        assert who(target, pool, OTHER) == f"{ROLE}false"
        with pytest.raises(psycopg2.OperationalError, match=refused):
            who(target, pool, PASSWORD)
