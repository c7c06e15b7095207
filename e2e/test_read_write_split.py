"""With application_name=read-write-split, pgpool sends reads to a standby and writes to the primary."""

import uuid
from collections.abc import Iterator
from contextlib import closing

import psycopg2
import pytest

from e2e.support.platform import log_in
from kube_flask.chaos.clients.ledger import LEDGER
from kube_flask.chaos.targets.kind import KindTarget

ON_STANDBY = "SELECT pg_is_in_recovery()"
INSERT = f"INSERT INTO {LEDGER} (value) VALUES (%s) RETURNING pg_is_in_recovery()"

pytestmark = pytest.mark.no_faults


@pytest.fixture(params=["read-write-split", "todo-ro"])
def split_session(target: KindTarget, request: pytest.FixtureRequest) -> Iterator[psycopg2.extensions.cursor]:
    """Yield an autocommit cursor, once for each application_name that turns read/write splitting on."""
    [pgpool] = target.access.clients.pgpool
    with closing(log_in(target, pgpool, request.param)) as connection, connection.cursor() as cursor:
        yield cursor


def on_standby(cursor: psycopg2.extensions.cursor, statement: str = ON_STANDBY) -> bool:
    cursor.execute(statement, (f"chaos-{uuid.uuid4().hex}-1",) if statement == INSERT else None)
    [(in_recovery,)] = cursor.fetchall()
    return bool(in_recovery)


def test_one_session_reads_from_a_standby_and_writes_to_the_primary(split_session) -> None:
    assert on_standby(split_session)
    assert not on_standby(split_session, INSERT)
    assert on_standby(split_session)


def test_a_transaction_reads_from_the_primary_after_its_first_write(split_session) -> None:
    split_session.execute("BEGIN")
    assert on_standby(split_session)
    assert not on_standby(split_session, INSERT)
    assert not on_standby(split_session)
    split_session.execute("COMMIT")
    assert on_standby(split_session)


def test_a_name_that_only_contains_read_write_split_stays_on_the_primary(target: KindTarget) -> None:
    [pgpool] = target.access.clients.pgpool
    with (
        closing(log_in(target, pgpool, "my-read-write-split-app")) as connection,
        connection.cursor() as cursor,
    ):
        assert not on_standby(cursor)
