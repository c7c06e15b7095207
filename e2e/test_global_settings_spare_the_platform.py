"""What people set for everybody, and what a dump of another server brings, stops neither platform nor clients."""

from __future__ import annotations

import time
from collections.abc import Iterator
from functools import partial

import psycopg2
import pytest

from chaos.deadlines import DEADLINES
from chaos.targets.kind import KindTarget
from e2e.support.kubectl import Kubectl, Refused
from e2e.support.platform import each_pgpool, log_in, primary, psql, successor, wait_healthy
from e2e.support.waiting import eventually

FOR_ALL = {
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
"""By ALTER SYSTEM."""
DUMPED = (
    # As pg_dumpall prints the roles of a server that had some of the same names.
    "ALTER ROLE monitor WITH NOSUPERUSER NOINHERIT NOLOGIN NOREPLICATION CONNECTION LIMIT 1 PASSWORD 'theirs'"
    " VALID UNTIL '2020-01-01'",
    "ALTER ROLE monitor SET search_path TO theirs",
    "ALTER ROLE repmgr WITH NOSUPERUSER NOLOGIN NOREPLICATION PASSWORD 'theirs'",
    "ALTER ROLE postgres WITH SUPERUSER NOLOGIN PASSWORD 'theirs'",
)
CLOSED = (
    "REVOKE CONNECT ON DATABASE postgres FROM PUBLIC",
    "REVOKE CONNECT ON DATABASE repmgr FROM PUBLIC, monitor",
    "ALTER DATABASE repmgr CONNECTION LIMIT 0",
    "REVOKE pg_monitor FROM monitor",
)
NOBODY = (
    "CREATE FUNCTION public.nobody() RETURNS event_trigger LANGUAGE plpgsql AS $$BEGIN RAISE 'nobody'; END$$",
    "CREATE EVENT TRIGGER nobody_in ON login EXECUTE FUNCTION public.nobody()",
    "CREATE EVENT TRIGGER nothing_made ON ddl_command_start EXECUTE FUNCTION public.nobody()",
)
SOMEBODY = "DROP EVENT TRIGGER IF EXISTS nobody_in, nothing_made; DROP FUNCTION IF EXISTS public.nobody"
WATCHED_S = 20
"""Long enough for each time-out, and for pgpool's checks to fail as often as they may."""


@pytest.fixture
def leader(target: KindTarget, kubectl: Kubectl) -> Iterator[str]:
    """The primary; at the end nothing is set for all any more, whoever leads."""
    yield primary(target).name
    run = partial(psql, kubectl, primary(target).name)
    for name in FOR_ALL:
        run("SET default_transaction_read_only = off", f"ALTER SYSTEM RESET {name}")
    run("SELECT pg_reload_conf()", "GRANT CONNECT ON DATABASE postgres, repmgr TO PUBLIC")
    wait_healthy(target)


def undisturbed(target: KindTarget) -> None:
    """New clients are let in all the while, by each pool, and nothing is wrong at the end."""
    deadline = time.monotonic() + WATCHED_S
    while time.monotonic() < deadline:
        for pool in each_pgpool(target):
            log_in(target, pool, "anybody").close()
        time.sleep(0.5)
    assert target.troubles() == []


def test_what_is_set_for_all_is_not_for_the_platform(
    target: KindTarget, kubectl: Kubectl, leader: str
) -> None:
    psql(kubectl, leader, *(f"ALTER SYSTEM SET {each} = {to}" for each, to in FOR_ALL.items()), *CLOSED)
    psql(kubectl, leader, "SELECT pg_reload_conf()")
    undisturbed(target)
    old = primary(target)
    target.fault("pod-lost", old.name).inject()
    successor(target, old)
    wait_healthy(target)
    undisturbed(target)


def test_the_roles_of_another_server_are_loaded(target: KindTarget, kubectl: Kubectl, leader: str) -> None:
    psql(kubectl, leader, *DUMPED)
    # They come back, also to whoever is not logged in yet.
    eventually(
        lambda: psql(kubectl, leader, "SELECT 1"), lambda said: said == ["1"], within=DEADLINES.command
    )
    undisturbed(target)
    old = primary(target)
    target.fault("pod-lost", old.name).inject()
    successor(target, old)
    wait_healthy(target)


def test_a_trigger_at_login_keeps_out_nobody_who_looks_after_it(
    target: KindTarget, kubectl: Kubectl, leader: str
) -> None:
    psql(kubectl, leader, *NOBODY, database="repmgr")
    try:
        with pytest.raises(Refused, match="nobody"):
            psql(kubectl, leader, "SELECT 1", database="repmgr")
        undisturbed(target)
    finally:
        login = ("--host=/run/postgresql", "--username=postgres", "--dbname=repmgr")
        aside = ("env", "PGOPTIONS=-c event_triggers=off", "psql", *login, f"--command={SOMEBODY}")
        kubectl("exec", primary(target).name, "--container=postgres", "--", *aside)


def test_the_database_postgres_may_go(target: KindTarget, kubectl: Kubectl, leader: str) -> None:
    psql(kubectl, leader, "ALTER DATABASE postgres RENAME TO once_postgres", database="todo")
    try:
        deadline = time.monotonic() + WATCHED_S
        while time.monotonic() < deadline:
            for pool in each_pgpool(target):
                log_in(target, pool, "anybody").close()
            time.sleep(0.5)
        with pytest.raises(psycopg2.OperationalError, match="does not exist"):
            log_in(target, each_pgpool(target)[0], "anybody", dbname="postgres")
    finally:
        psql(kubectl, leader, "ALTER DATABASE once_postgres RENAME TO postgres", database="todo")
