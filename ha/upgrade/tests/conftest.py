from contextlib import closing

import pytest

from ha.tests.local_postgres import local_postgres


class Queries:
    """The part of the agent's Server that the checks use, on a local PostgreSQL."""

    def __init__(self, postgres):
        self.postgres = postgres

    def query(self, sql, values=(), dbname="postgres"):
        return self.run(f"SET search_path = pg_catalog, pg_temp; {sql}", dbname, values)

    def run(self, sql, dbname="postgres", values=None):
        with closing(self.postgres.connect(dbname)) as session, session.cursor() as cursor:
            cursor.execute(sql, values)
            return cursor.fetchall() if cursor.description else []


@pytest.fixture(scope="module")
def server(new_database):
    with local_postgres(new_database) as postgres:
        yield Queries(postgres)
