import pytest


class Queries:
    """The part of the agent's Server that the checks use, on a local PostgreSQL."""

    def __init__(self, postgres):
        self.postgres = postgres

    def query(self, sql, values=(), dbname="postgres"):
        return self.run(f"SET search_path = pg_catalog, pg_temp; {sql}", dbname, values)

    def run(self, sql, dbname="postgres", values=None):
        return self.postgres.query(sql, dbname, values)


@pytest.fixture(scope="module")
def server(postgres):
    return Queries(postgres)
