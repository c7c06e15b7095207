"""Cancels a statement at its timeout, as JDBC's setQueryTimeout, pgx's contexts and asyncpg's command_timeout do.

The request uses libpq's non-blocking functions, so that a server that is cut off does not delay the other clients.
"""

from __future__ import annotations

from contextlib import suppress

import psycopg2
from psycopg2.extensions import connection, cursor

from kube_flask.chaos.clients.generator import wait_for_fd
from kube_flask.chaos.clients.postgres import execute, wait_for_result
from kube_flask.chaos.observers.recorder import CANCEL_S, LIBPQ, new_cancel_request

POLLING_READING, POLLING_WRITING = 1, 2
"""The values of libpq's PostgresPollingStatusType with which a request is still in progress."""


async def request_cancel(conn: connection, deadline: float) -> None:
    """Send a cancel request for a connection's statement. Like a driver, give up silently if that fails."""
    request = new_cancel_request(conn)
    try:
        state = POLLING_WRITING if LIBPQ.PQcancelStart(request) else None
        with suppress(TimeoutError):
            while state in (POLLING_READING, POLLING_WRITING):
                socket = LIBPQ.PQcancelSocket(request)
                await wait_for_fd(socket, "read" if state == POLLING_READING else "write", deadline)
                state = LIBPQ.PQcancelPoll(request)
    finally:
        LIBPQ.PQcancelFinish(request)


async def execute_or_cancel(cur: cursor, deadline: float, statement: str, *values: object) -> None:
    """Run one statement, cancel it at the deadline, and then wait up to CANCEL_S for its result.

    Close the connection if the deadline has passed, because the request may still hit a later statement.
    Raises TimeoutError if the statement was cancelled or got no response, and psycopg2.Error.
    """
    try:
        await execute(cur, deadline, statement, *values)
    except TimeoutError:
        await request_cancel(cur.connection, deadline + CANCEL_S)
        try:
            await wait_for_result(cur.connection, deadline + CANCEL_S)
        except psycopg2.Error as error:
            raise TimeoutError("cancelled") from error
