"""Cluster-wide settings, and roles restored from another server's dump, break neither the platform nor its clients.

The platform is the kube-flask installation under test. The agent is the kube-flask process that manages PostgreSQL in
each database pod.
"""

from __future__ import annotations

import time
from collections.abc import Iterator
from functools import partial

import psycopg2
import pytest

from e2e.support.kubectl import Kubectl, Refused
from e2e.support.platform import log_in, pgpool_endpoints, primary, psql, wait_healthy, wait_new_primary
from e2e.support.waiting import eventually
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.chaos.targets.kind import KindTarget

GLOBAL_SETTINGS = {
    "statement_timeout": "'5s'",
    "lock_timeout": "'100ms'",
    "transaction_timeout": "'6s'",
    "idle_session_timeout": "'2s'",
    "idle_in_transaction_session_timeout": "'1s'",
    "default_transaction_read_only": "on",
    "default_transaction_isolation": "serializable",
    "search_path": "public, nowhere",
    "datestyle": "'German'",
    "log_statement": "'all'",
}
"""Parameters to set with ALTER SYSTEM."""
DUMPED = (
    # What pg_dumpall prints for a server whose role names clash with the platform's.
    "ALTER ROLE monitor WITH NOSUPERUSER NOINHERIT NOLOGIN NOREPLICATION CONNECTION LIMIT 1 PASSWORD 'theirs'"
    " VALID UNTIL '2020-01-01'",
    "ALTER ROLE monitor SET search_path TO theirs",
    "ALTER ROLE repmgr WITH NOSUPERUSER NOLOGIN NOREPLICATION PASSWORD 'theirs'",
    "ALTER ROLE postgres WITH SUPERUSER NOLOGIN PASSWORD 'theirs'",
)
REVOCATIONS = (
    "REVOKE CONNECT ON DATABASE postgres FROM PUBLIC",
    "REVOKE CONNECT ON DATABASE repmgr FROM PUBLIC, monitor",
    "ALTER DATABASE repmgr CONNECTION LIMIT 0",
    "REVOKE pg_monitor FROM monitor",
)
CREATE_FAILING_TRIGGERS = (
    "CREATE FUNCTION public.nobody() RETURNS event_trigger LANGUAGE plpgsql AS $$BEGIN RAISE 'nobody'; END$$",
    "CREATE EVENT TRIGGER nobody_in ON login EXECUTE FUNCTION public.nobody()",
    "CREATE EVENT TRIGGER nothing_made ON ddl_command_start EXECUTE FUNCTION public.nobody()",
)
DROP_FAILING_TRIGGERS = (
    "DROP EVENT TRIGGER IF EXISTS nobody_in, nothing_made; DROP FUNCTION IF EXISTS public.nobody"
)
WATCHED_S = 20
"""Long enough for every timeout above to expire, and for pgpool's health checks to use up their retries."""

pytestmark = [pytest.mark.full, pytest.mark.settings]


@pytest.fixture
def primary_name(target: KindTarget, kubectl: Kubectl) -> Iterator[str]:
    """Yield the primary's name. Afterwards, reset the global settings on the instance that is primary by then."""
    yield primary(target).name
    run = partial(psql, kubectl, primary(target).name)
    for name in GLOBAL_SETTINGS:
        run("SET default_transaction_read_only = off", f"ALTER SYSTEM RESET {name}")
    run("SELECT pg_reload_conf()", "GRANT CONNECT ON DATABASE postgres, repmgr TO PUBLIC")
    wait_healthy(target)


def assert_undisturbed(target: KindTarget) -> None:
    """Assert that every pooler accepts new connections for WATCHED_S, and that the platform is healthy afterwards."""
    deadline = time.monotonic() + WATCHED_S
    while time.monotonic() < deadline:
        for pool in pgpool_endpoints(target):
            log_in(target, pool, "anybody").close()
        time.sleep(0.5)
    assert target.troubles() == []


def test_global_settings_do_not_affect_the_platforms_sessions(
    target: KindTarget, kubectl: Kubectl, primary_name: str
) -> None:
    psql(
        kubectl,
        primary_name,
        *(f"ALTER SYSTEM SET {each} = {to}" for each, to in GLOBAL_SETTINGS.items()),
        *REVOCATIONS,
    )
    psql(kubectl, primary_name, "SELECT pg_reload_conf()")
    assert_undisturbed(target)
    old = primary(target)
    target.fault("pod-lost", old.name).inject()
    wait_new_primary(target, old)
    wait_healthy(target)
    assert_undisturbed(target)


def test_restoring_roles_with_the_platforms_names_does_no_harm(
    target: KindTarget, kubectl: Kubectl, primary_name: str
) -> None:
    psql(kubectl, primary_name, *DUMPED)
    # The agent restores the platform's roles, so that new sessions can log in again.
    eventually(
        lambda: psql(kubectl, primary_name, "SELECT 1"),
        lambda output: output == ["1"],
        within=DEADLINES.command,
    )
    assert_undisturbed(target)
    old = primary(target)
    target.fault("pod-lost", old.name).inject()
    wait_new_primary(target, old)
    wait_healthy(target)


def test_a_failing_login_trigger_does_not_lock_out_the_platform(
    target: KindTarget, kubectl: Kubectl, primary_name: str
) -> None:
    psql(kubectl, primary_name, *CREATE_FAILING_TRIGGERS, database="repmgr")
    try:
        with pytest.raises(Refused, match="nobody"):
            psql(kubectl, primary_name, "SELECT 1", database="repmgr")
        assert_undisturbed(target)
    finally:
        login = ("--host=/run/postgresql", "--username=postgres", "--dbname=repmgr")
        aside = (
            "env",
            "PGOPTIONS=-c event_triggers=off",
            "psql",
            *login,
            f"--command={DROP_FAILING_TRIGGERS}",
        )
        kubectl("exec", primary(target).name, "--container=postgres", "--", *aside)


def test_clients_can_connect_without_the_postgres_database(
    target: KindTarget, kubectl: Kubectl, primary_name: str
) -> None:
    psql(kubectl, primary_name, "ALTER DATABASE postgres RENAME TO once_postgres", database="todo")
    try:
        deadline = time.monotonic() + WATCHED_S
        while time.monotonic() < deadline:
            for pool in pgpool_endpoints(target):
                log_in(target, pool, "anybody").close()
            time.sleep(0.5)
        with pytest.raises(psycopg2.OperationalError, match="does not exist"):
            log_in(target, pgpool_endpoints(target)[0], "anybody", dbname="postgres")
    finally:
        psql(kubectl, primary_name, "ALTER DATABASE once_postgres RENAME TO postgres", database="todo")
