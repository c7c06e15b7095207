"""Check that no superuser logs in through pgpool, in any kind of session, and that other roles notice nothing."""

from contextlib import closing
from pathlib import Path
from typing import Any

import psycopg2

from e2e.pgpool_sandbox.drains import refusal, run_checks, value
from e2e.pgpool_sandbox.outages import SPLIT
from e2e.pgpool_sandbox.servers import BACKEND_ROLE, POOLER_ROLE, READ_PORT, connect
from ha.pgpool.session_gate import SessionGate

AS_MONITOR = {"options": "-c role=monitor"}
WAYS: list[dict[str, Any]] = [
    {},
    AS_MONITOR,
    {"port": READ_PORT},
    {"application_name": SPLIT},
    {"application_name": SPLIT, **AS_MONITOR},
    {"replication": "database", **AS_MONITOR},
    {"replication": "true"},
]


def as_admin(folder: Path, statement: str) -> None:
    """Run a statement on the primary, and wait until the standby has replayed it."""
    primary, standby = (
        psycopg2.connect(host=str(folder / f"postgres-{number}.sockets"), dbname="postgres")
        for number in (0, 1)
    )
    with closing(primary), closing(standby):
        primary.autocommit = standby.autocommit = True
        value(primary, statement)
        written = value(primary, "SELECT pg_current_wal_lsn()")
        while not value(standby, f"SELECT pg_last_wal_replay_lsn() >= '{written}' FROM pg_sleep(0.01)"):
            pass


def check_a_role_is_refused_while_it_is_a_superuser(_: SessionGate, folder: Path) -> None:
    for role in (POOLER_ROLE, BACKEND_ROLE):
        as_admin(folder, f"GRANT monitor TO {role}; ALTER ROLE {role} REPLICATION SUPERUSER")
        for way in (*WAYS, {"replication": "true", **AS_MONITOR}):
            assert "no superuser can log in through a pooler" in refusal(user=role, **way), (role, way)
        as_admin(folder, f"ALTER ROLE {role} NOSUPERUSER")
        for way in WAYS:
            assert refusal(user=role, **way) == "", (role, way)


def check_a_session_keeps_the_role_of_its_login(_: SessionGate, __: Path) -> None:
    for name in ("relayed", SPLIT):
        with closing(connect(application_name=name, **AS_MONITOR)) as session:
            assert value(session, "SELECT current_user") == "monitor"


def check_the_platforms_superusers_cannot_try_a_password(_: SessionGate, __: Path) -> None:
    for role in ("postgres", "repmgr", "repmgr.twin"):
        assert "pgpool" in (error := refusal(user=role)), error
        assert "password" not in error, error


CHECKS = (
    check_a_role_is_refused_while_it_is_a_superuser,
    check_a_session_keeps_the_role_of_its_login,
    check_the_platforms_superusers_cannot_try_a_password,
)


if __name__ == "__main__":
    run_checks(CHECKS)
