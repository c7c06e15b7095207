"""Runs the statements that prepare a measurement."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import closing
from typing import Any

import psycopg2

from kube_flask.chaos.clients.ledger import CONNECT_S, one_line_error
from kube_flask.chaos.clients.postgres import Endpoint, Login, open_connection
from kube_flask.chaos.target import TargetError

TIMEOUT = "-c statement_timeout=10min"


def run_alone(endpoints: Sequence[Endpoint], login: Login, statement: str) -> list[tuple[Any, ...]]:
    """Run a statement outside a transaction block, on the primary among the endpoints. Raises TargetError."""
    try:
        with closing(open_connection(endpoints, login, connect_timeout=CONNECT_S, options=TIMEOUT)) as conn:
            conn.autocommit = True
            cursor = conn.cursor()
            cursor.execute(statement)
            return cursor.fetchall() if cursor.description else []
    except psycopg2.Error as error:
        raise TargetError(f"`{statement[:40]}` failed: {one_line_error(error)}.") from error
