"""Which changes on a real server make PgBouncer's server connections outdated, and when they are recycled."""

from contextlib import closing

import pytest

from ha.pgpool.catalog_digests import LOGIN_STATE, SCHEMA, LoginState
from ha.pgpool.recycling import DatabaseLock, is_due, is_unused
from ha.tests.local_postgres import local_postgres

SETUP = """
CREATE ROLE shop LOGIN; CREATE ROLE other; CREATE ROLE readers; GRANT readers TO other;
CREATE TABLE items (name varchar(50)); CREATE VIEW one AS SELECT 1 AS a; CREATE TYPE pair AS (a int);
CREATE TYPE mood AS ENUM ('good'); CREATE FUNCTION answer() RETURNS int RETURN 1
"""


@pytest.fixture(scope="module")
def cursor(new_database):
    with local_postgres(new_database) as postgres, closing(postgres.connect()) as session:
        session.cursor().execute(SETUP)
        yield session.cursor()


def around(cursor, query, change):
    """Return the query's row before and after the change, which is rolled back."""
    cursor.execute(query)
    before = cursor.fetchone()
    try:
        cursor.execute(f"BEGIN; {change}; {query}")
        return before, cursor.fetchone()
    finally:
        cursor.execute("ROLLBACK")


@pytest.mark.parametrize(
    ("change", "counts"),
    [
        ("ALTER TABLE items ADD price int", True),
        ("ALTER TABLE items ALTER name TYPE varchar(100)", True),
        ("ALTER TABLE items RENAME name TO title", True),
        ("ALTER TABLE items RENAME TO things", True),
        ("CREATE OR REPLACE VIEW one AS SELECT 1 AS a, 2 AS b", True),
        ("ALTER TYPE pair ADD ATTRIBUTE b int", True),
        ("DROP TYPE mood; CREATE TYPE mood AS ENUM ('good')", True),
        ("DROP FUNCTION answer; CREATE FUNCTION answer() RETURNS text RETURN 'a'", True),
        ("ALTER SCHEMA public RENAME TO old", True),
        ("INSERT INTO items VALUES ('a'); ANALYZE items; TRUNCATE items", False),
        ("CREATE TEMP TABLE mine (a text PRIMARY KEY)", False),
        ("CREATE INDEX ON items (name)", False),
    ],
)
def test_schema_changes(cursor, change, counts):
    before, after = around(cursor, SCHEMA, change)
    assert (before[0] != after[0]) == counts


@pytest.mark.parametrize(
    ("change", "counts"),
    [
        ("ALTER ROLE shop SET work_mem = '7MB'", True),
        ("ALTER ROLE shop IN DATABASE postgres SET work_mem = '7MB'", True),
        ("ALTER ROLE ALL SET work_mem = '7MB'", True),
        ("ALTER DATABASE postgres SET work_mem = '7MB'", True),
        ("REVOKE CONNECT ON DATABASE postgres FROM PUBLIC", True),
        ("REVOKE readers FROM other", True),
        ("DROP ROLE shop; CREATE ROLE shop LOGIN", True),
        ("ALTER ROLE shop NOLOGIN PASSWORD 'new'", False),
        ("ALTER ROLE other SET work_mem = '7MB'", False),
        ("ALTER DATABASE template1 SET work_mem = '7MB'", False),
    ],
)
def test_changes_of_a_login(cursor, change, counts):
    before, after = around(cursor, LOGIN_STATE, change)
    assert LoginState(*after).differs(LoginState(*before), "postgres", "shop") == counts


@pytest.mark.parametrize(("options", "counts"), [("", False), ("CONNECTION LIMIT 5", True)])
def test_a_new_role_counts_as_changed_only_without_the_defaults(cursor, options, counts):
    before, after = around(cursor, LOGIN_STATE, f"CREATE ROLE added LOGIN {options}")
    assert LoginState(*after).differs(LoginState(*before), "postgres", "added") == counts


@pytest.mark.parametrize(
    ("active", "waiting", "server_pid", "unused"),
    [
        pytest.param(0, 0, 8, True, id="the clients have left"),
        pytest.param(1, 0, 8, False, id="an idle or busy client"),
        pytest.param(0, 1, 8, False, id="a waiting client"),
        pytest.param(1, 0, 7, True, id="only the statement's own client"),
        pytest.param(2, 0, 7, False, id="its own client and another"),
    ],
)
def test_when_a_database_is_unused(active, waiting, server_pid, unused):
    pools = [
        {"database": "shop", "cl_active": active, "cl_waiting": waiting},
        {"database": "blog", "cl_active": 5, "cl_waiting": 0},
    ]
    servers = [{"database": "shop", "remote_pid": server_pid}, {"database": "blog", "remote_pid": 7}]
    assert is_unused(DatabaseLock("shop", 7, "3/14"), pools, servers) == unused


@pytest.mark.parametrize(
    ("changed", "suspected_s", "recycled_s", "has_clients", "due"),
    [
        (True, None, 3, True, True),
        (True, None, 1, True, False),
        (True, None, 1, False, True),
        (False, None, 99, False, False),
        (False, 1, 99, True, False),
        (False, 3, 99, True, True),
        (False, 0, 99, False, True),
        (False, 0, 1, False, False),
    ],
)
def test_when_a_database_is_recycled(changed, suspected_s, recycled_s, has_clients, due):
    assert (
        is_due(changed=changed, suspected_s=suspected_s, recycled_s=recycled_s, has_clients=has_clients)
        == due
    )
