"""Declared databases and roles are created by an apply and isolated from each other. Passwords follow the Secrets.

A declared database or role is one that is listed in the settings. The agent is the kube-flask process that manages
PostgreSQL in each database pod. A pooler is a pod that runs pgpool and PgBouncer.
"""

from __future__ import annotations

import json
import uuid
from collections.abc import Iterator
from contextlib import closing
from dataclasses import dataclass, replace
from urllib.parse import quote

import psycopg2
import pytest

from e2e.clients.declared import DECLARED, applied
from e2e.conftest import Measured
from e2e.support.kubectl import Kubectl
from e2e.support.platform import pgpool_endpoints, pod_uids, primary, wait_new_primary
from e2e.support.waiting import eventually
from kube_flask.base.settings import Settings
from kube_flask.chaos.clients.postgres import Endpoint, Login, parameters
from kube_flask.chaos.targets.kind import KindTarget

APPLICATIONS = "shop", "blog"
CREATED_S = 60
"""Timeout for a new database: a Job creates the Secrets, which agents and poolers poll every 5 s."""
CHANGED_S = 30
"""Timeout for a password change. No session is open, so the one-minute grace period for clients does not apply."""
SPECIAL_CHARACTERS = " :\\'\"%@/ż"
CONNECT_S = 5

pytestmark = [pytest.mark.full, pytest.mark.databases, pytest.mark.only_on("kind")]


@dataclass(frozen=True)
class Applications:
    """Connects as the declared roles, with the credentials from their Secrets."""

    target: KindTarget
    kubectl: Kubectl

    def login(self, role: str, database: str = "") -> Login:
        password = self.kubectl.secret(f"db-{role}")["password"]
        return replace(
            self.target.access.clients.login(), user=role, password=password, database=database or role
        )

    def query(self, routes: list[Endpoint], login: Login, *statements: str) -> object:
        """Run the statements and return the first row of the last one. Raises psycopg2.Error."""
        with closing(psycopg2.connect(**parameters(routes, login), connect_timeout=CONNECT_S)) as session:
            session.autocommit = True
            with session.cursor() as cursor:
                for statement in statements:
                    cursor.execute(statement)
                return cursor.fetchone()

    @property
    def routes(self) -> tuple[list[Endpoint], list[Endpoint]]:
        """The pgpool endpoints and the direct endpoints."""
        clients = self.target.access.clients
        return clients.pgpool, clients.direct

    def all_log_in(self) -> bool:
        """Return whether each application can log in through every pooler and directly. Raises psycopg2.Error.

        Every pooler is checked, because each one reloads passwords independently.
        """
        who = "SELECT current_user || ' ' || current_database()"
        _, direct = self.routes
        pools = [[pool] for pool in pgpool_endpoints(self.target)]
        return bool(pools) and all(
            self.query(route, self.login(name), who) == (f"{name} {name}",)
            for name in APPLICATIONS
            for route in (*pools, direct)
        )


@pytest.fixture
def applications(target: KindTarget, kubectl: Kubectl, settings: Settings) -> Iterator[Applications]:
    """Add the databases and roles to the running platform, and remove them afterwards."""
    pods = pod_uids(target, "postgres")
    with applied(target, kubectl, settings, DECLARED):
        found = Applications(target, kubectl)
        eventually(found.all_log_in, bool, within=CREATED_S)
        assert pod_uids(target, "postgres") == pods, "an instance restarted"
        yield found


def test_declared_databases_are_isolated_and_survive_a_failover(
    applications: Applications, target: KindTarget, kubectl: Kubectl, measured: Measured
) -> None:
    pool, direct = applications.routes
    for route in (pool, direct):
        for name, other in (APPLICATIONS, APPLICATIONS[::-1]):
            with pytest.raises(psycopg2.OperationalError, match="permission denied for database"):
                applications.query(route, applications.login(name, other), "SELECT 1")
    make = "CREATE TABLE items AS SELECT 'a lamp' AS name", "SELECT similarity(name, 'lamp') > 0.5 FROM items"
    assert applications.query(pool, applications.login("shop"), *make) == (True,)
    assert applications.query(pool, applications.login("report", "shop"), "SELECT name FROM items") == (
        "a lamp",
    )

    password = f"{uuid.uuid4()}{SPECIAL_CHARACTERS}"
    kubectl("patch", "secret", "db-shop", "--patch", json.dumps({"stringData": {"password": password}}))
    eventually(applications.all_log_in, bool, within=CHANGED_S)
    uri = f"postgresql://shop:{quote(password, safe='')}@"
    eventually(lambda: kubectl.secret("db-shop")["uri"], lambda seen: seen.startswith(uri), within=CHANGED_S)

    old = primary(target)
    target.fault("pod-lost", old.name).inject()
    wait_new_primary(target, old)
    eventually(applications.all_log_in, bool, within=CHANGED_S)
    assert applications.query(pool, applications.login("report", "shop"), "SELECT name FROM items") == (
        "a lamp",
    )

    # After ALTER ROLE, each pgpool has a stale password until a client logs in with the new one.
    by_hand = replace(applications.login("shop"), password="by hand")
    applications.query(
        pool, applications.login("shop"), f"ALTER ROLE shop PASSWORD '{by_hand.password}'", "SELECT 1"
    )
    eventually(
        lambda: applications.query(pool, by_hand, "SELECT 1"), lambda output: output == (1,), within=CHANGED_S
    )
