"""Run statements with quoted names in an open session."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

import psycopg2.extensions
from psycopg2.sql import SQL, Identifier

from ha.postgres.sessions.quoting import quoted

__all__ = ["Session", "quoted"]


@dataclass(frozen=True)
class Session:
    """An open session in autocommit mode. Its methods raise psycopg2.Error."""

    connection: psycopg2.extensions.connection

    def rows(self, statement: str, values: Any = None) -> list[Any]:
        """Run a statement with psycopg2's placeholders, and return its rows."""
        with self.connection.cursor() as cursor:
            cursor.execute(statement, values)
            return [] if cursor.description is None else cursor.fetchall()

    def column(self, statement: str, values: Any = None) -> list[Any]:
        """Run a query, and return its first column."""
        return [row[0] for row in self.rows(statement, values)]

    def run(self, statement: str, *names: str) -> None:
        """Run a statement in which each pair of braces stands for a name, which is quoted."""
        self.rows(SQL(statement).format(*map(Identifier, names)).as_string(self.connection))

    def run_generated(self, query: str, values: Any = None) -> None:
        """Run the statements that a query returns."""
        for statement in self.column(query, values):
            self.rows(statement)
