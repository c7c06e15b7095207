"""Run the images' PgBouncer, with the agent's configuration, in front of a server with the module."""

import ctypes
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, replace

import psycopg2
import psycopg2._psycopg
import pytest

from ha.pgpool.tests.test_budget_with_pgbouncer import Pooler, keep, pooler_for
from ha.tests.local_postgres import Postgres, rows
from ha.tests.waiting import until

COMMAND_OK, FATAL_ERROR, PIPELINE_SYNC = 1, 7, 10
SCHEMA = """
CREATE TABLE orders (n serial);
CREATE SCHEMA acme CREATE VIEW who AS SELECT 'acme'::text;
CREATE SCHEMA "Acme" CREATE VIEW who AS SELECT 'Acme'::text;
CREATE SCHEMA "ACME" CREATE VIEW who AS SELECT 'ACME'::text;
CREATE VIEW public.who AS SELECT 'public'::text;
"""


@dataclass
class Ports:
    """Opens sessions of the role `shop`, which are closed at the end of the test."""

    server: Postgres
    pooler: Pooler
    opened: ExitStack

    def pooled(self, database="shop", **options):
        return self.opened.enter_context(closing(self.pooler.log_in("shop", database, **options)))

    def direct(self, **options):
        login = {"host": "127.0.0.1", "port": self.server.port, "user": "shop", "password": "secret"}
        session = psycopg2.connect(**login, **options)
        session.autocommit = True
        return self.opened.enter_context(closing(session))

    def replace_connections(self):
        """Give every client a new server connection, as a switchover does."""
        self.pooler.execute("RECONNECT shop")

    def move_to(self, server):
        """Send PgBouncer to another primary."""
        self.pooler._settings = replace(self.pooler._settings, port=server.port)
        self.pooler._write("127.0.0.1", [])
        self.pooler.execute("RELOAD")

    def await_idle(self):
        """Wait for the end of a reset, so that the next client gets the same server connection."""
        until(lambda: not any(pool["sv_tested"] for pool in self.pooler.execute("SHOW POOLS")))


def create_shop(server):
    """Create the roles and databases."""
    server.query("CREATE ROLE monitor LOGIN PASSWORD 'secret'; CREATE ROLE report")
    server.query("CREATE ROLE shop LOGIN REPLICATION PASSWORD 'secret' IN ROLE report")
    server.query("CREATE DATABASE repmgr")
    server.query("CREATE DATABASE shop OWNER shop")
    server.query(f"CREATE EXTENSION dblink; SET ROLE shop; {SCHEMA}", "shop")
    with closing(server.connect("repmgr")) as home:
        rows(home, "CREATE SCHEMA kube_flask")
        keep(home)


@contextmanager
def ports_of(server, **changed):
    with (
        pytest.MonkeyPatch.context() as patch,
        pooler_for(server, patch, **changed) as pooler,
        ExitStack() as opened,
    ):
        yield Ports(server, pooler, opened)


def value(session, query):
    return rows(session, query)[0][0]


def libpq(session, function, *arguments):
    """Call a function of psycopg2's libpq, for the extended protocol. Return the first value, or raise the error."""
    library = ctypes.CDLL(psycopg2._psycopg.__file__)
    call = getattr(library, function)
    call.restype = ctypes.c_void_p
    library.PQresultErrorMessage.restype = library.PQgetvalue.restype = ctypes.c_char_p
    result = ctypes.c_void_p(call(ctypes.c_void_p(session.pgconn_ptr), *arguments))
    try:
        if error := library.PQresultErrorMessage(result):
            raise psycopg2.Error(error.decode())
        return library.PQgetvalue(result, 0, 0).decode() if library.PQntuples(result) else None
    finally:
        library.PQclear(result)


def parse(session, name, statement):
    libpq(session, "PQprepare", name.encode(), statement.encode(), 0, None)


def execute(session, name, *values):
    array = (ctypes.c_char_p * len(values))(*(one.encode() for one in values))
    return libpq(session, "PQexecPrepared", name.encode(), len(values), array, None, None, 0)


def statuses_of(session, query):
    """Return the status of each result of a query. psycopg2 itself reads only the last."""
    library, connection = ctypes.CDLL(psycopg2._psycopg.__file__), ctypes.c_void_p(session.pgconn_ptr)
    library.PQgetResult.restype = ctypes.c_void_p
    library.PQsendQuery(connection, query.encode())
    results = iter(lambda: library.PQgetResult(connection), None)
    return [library.PQresultStatus(ctypes.c_void_p(one)) for one in results]


def pipeline(session, *statements):
    """Send the statements with one Sync after the last, and wait for it."""
    library, connection = ctypes.CDLL(psycopg2._psycopg.__file__), ctypes.c_void_p(session.pgconn_ptr)
    library.PQgetResult.restype = ctypes.c_void_p
    library.PQenterPipelineMode(connection)
    for statement in statements:
        library.PQsendQueryParams(connection, statement.encode(), 0, None, None, None, None, 0)
    library.PQpipelineSync(connection)
    statuses = []
    while PIPELINE_SYNC not in statuses:
        if result := library.PQgetResult(connection):
            statuses.append(library.PQresultStatus(ctypes.c_void_p(result)))
    assert statuses == [COMMAND_OK] * len(statements) + [PIPELINE_SYNC]
