"""On a real PostgreSQL: twin roles (temporary logins for a password rotation) exist while the Secret has their keys."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import closing
from pathlib import Path

import psycopg2
import pytest

from ha.base.tests.test_credentials import mounted
from ha.databases.tests.test_platform_passwords import PLAIN
from ha.databases.twin_roles import due, keep_twins
from ha.tests.local_postgres import local_postgres


@pytest.mark.parametrize(
    ("verifiers", "password", "expected"),
    [
        ({"todo": PLAIN}, "", []),
        ({"todo": PLAIN}, "plain", [("todo", "plain")]),
        ({"todo": PLAIN, "todo.twin": PLAIN}, "plain", []),
        ({"todo": PLAIN, "todo.twin": PLAIN}, "other", [("todo", "other")]),
        ({"todo": PLAIN, "todo.twin": None}, "plain", [("todo", "plain")]),
        # A restore to a point in time during a rotation leaves this state.
        ({"todo": PLAIN, "todo.twin": PLAIN}, "", [("todo", "")]),
        ({}, "plain", []),
    ],
)
def test_which_twins_must_change(
    verifiers: dict[str, str | None], password: str, expected: list[tuple[str, str]]
) -> None:
    assert list(due(verifiers, {"todo": password})) == expected


def test_a_twin_acts_as_its_role_and_is_dropped_afterwards(
    tmp_path: Path, new_database: Callable[[Path], None]
) -> None:
    secrets = mounted(tmp_path, todo_twin_password="100% new", repmgr_twin_password="other")
    with local_postgres(new_database) as server, closing(server.connect()) as session:
        cursor = session.cursor()

        def keep() -> list[str]:
            cursor.execute("SELECT rolname, rolpassword FROM pg_authid WHERE rolcanlogin")
            keep_twins(session, secrets, dict(cursor.fetchall()), lambda *_: iter(()))
            cursor.execute("SELECT rolname FROM pg_roles WHERE rolname LIKE '%.twin' ORDER BY 1")
            return [name for (name,) in cursor.fetchall()]

        cursor.execute("CREATE ROLE todo LOGIN; CREATE ROLE repmgr LOGIN SUPERUSER")
        cursor.execute('CREATE ROLE "repmgr.twin" ROLE todo')
        assert keep() == keep() == ["repmgr.twin", "todo.twin"]
        with closing(server.log_in("todo.twin", "100% new", "postgres")) as twin, twin.cursor() as its:
            its.execute("SELECT current_user, pg_has_role('repmgr.twin', 'MEMBER')")
            assert its.fetchall() == [("todo", False)], (
                "who had a role of that name before has no part in the twin"
            )
        for file in tmp_path.iterdir():
            file.unlink()
        assert keep() == []
        with pytest.raises(psycopg2.OperationalError, match="authentication failed"):
            server.log_in("todo.twin", "100% new", "postgres")
