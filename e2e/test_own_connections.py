"""The platform verifies its own connections, and keeps superusers away from the network and the poolers."""

from collections.abc import Iterator

import psycopg2
import pytest

from e2e.support.kubectl import Kubectl
from e2e.support.platform import log_in, pgbouncer_endpoints, pgpool_endpoints, primary, psql
from e2e.support.waiting import eventually
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.chaos.targets.kind import KindTarget

pytestmark = [pytest.mark.full, pytest.mark.security]

LOGIN = {"user": "rising", "password": "its own", "dbname": "postgres", "sslmode": "require"}
VERIFIED = {"sslmode=verify-full", "require_auth=scram-sha-256"}


@pytest.fixture
def rising(target: KindTarget, kubectl: Kubectl) -> Iterator[None]:
    psql(kubectl, primary(target).name, "CREATE ROLE rising LOGIN PASSWORD 'its own'")
    yield
    psql(kubectl, primary(target).name, "DROP ROLE rising")


def test_the_instances_verify_each_other_and_the_poolers_keep_secrets_in_memory(
    target: KindTarget, kubectl: Kubectl
) -> None:
    name = primary(target).name
    for standby in set(target.facts().members) - {name}:
        assert set(psql(kubectl, standby, "SHOW primary_conninfo")) >= VERIFIED
    registered = psql(kubectl, name, "SELECT conninfo FROM repmgr.nodes", database="repmgr")
    assert {registered.count(one) for one in VERIFIED} == {len(target.facts().members)}
    for pod in pgbouncer_endpoints(target):
        kind = kubectl("exec", pod, "--container=pgpool", "--", "stat", "-f", "--format=%T", "/run/pgpool")
        assert kind.strip() == "tmpfs"


@pytest.mark.usefixtures("rising")
def test_no_superuser_logs_in_through_a_pooler_and_postgres_nowhere(
    target: KindTarget, kubectl: Kubectl
) -> None:
    name, passwords = primary(target).name, kubectl.secret("kube-flask")
    direct = target.access.clients.of(name)
    poolers = [*pgpool_endpoints(target), *pgbouncer_endpoints(target).values()]

    def admitted(**changed: str) -> list[bool]:
        found = []
        for endpoint in (direct, *poolers):
            try:
                log_in(target, endpoint, "checks", **LOGIN | changed).close()
                found.append(True)
            except psycopg2.OperationalError:
                found.append(False)
        return found

    only_direct = [True, *[False] * len(poolers)]
    assert all(admitted())
    psql(kubectl, name, "ALTER ROLE rising SUPERUSER")
    assert admitted() == only_direct
    assert admitted(options="-c role=monitor") == only_direct
    psql(kubectl, name, "ALTER ROLE rising NOSUPERUSER")
    eventually(admitted, all, within=DEADLINES.service)
    assert admitted(user="repmgr", password=passwords["repmgr-password"]) == only_direct
    assert not any(admitted(user="repmgr", password=passwords["repmgr-password"], sslmode="disable"))
    assert not any(admitted(user="postgres", password=passwords["postgres-password"]))
