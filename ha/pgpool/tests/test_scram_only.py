"""A real pgpool gives a password only to a server that asks for SCRAM, and uses no server that skips it."""

import itertools
from contextlib import closing

import psycopg2
import pytest

from ha.pgpool.tests import test_budget_with_pgbouncer as budgets
from ha.pgpool.tests.local_pgpool import HERE, local_pgpool
from ha.tests.local_postgres import rows
from ha.tests.waiting import until

pytestmark, server, pooler = budgets.pytestmark, budgets.server, budgets.pooler
NUMBERS = itertools.count()


@pytest.mark.parametrize("method", ["scram-sha-256", "password", "md5", "trust"])
@pytest.mark.parametrize("session", ["relayed", "read-write-split", "forwarded"])
def test_only_scram_is_accepted(server, pooler, method, session):
    role, hba = f"asked{next(NUMBERS)}", server.folder / "data/pg_hba.conf"
    encryption = "md5" if method == "md5" else "scram-sha-256"
    server.query(f"SET password_encryption = '{encryption}'; CREATE ROLE {role} LOGIN PASSWORD 'secret'")
    hba.write_text(f"host all {role} all {method}\n{hba.read_text()}")
    before = server.query("SELECT pg_conf_load_time()")
    server.query("SELECT pg_reload_conf()")
    until(lambda: server.query("SELECT pg_conf_load_time()") != before)
    server.log_in(role, "secret", "postgres").close()

    known = {} if session == "forwarded" else {role: "secret"}
    with local_pgpool(pooler._settings, pooler._run, server.port, known) as (port, _):
        login = {"host": HERE, "port": port, "user": role, "password": "secret", "dbname": "postgres"}
        login |= {"application_name": session, "channel_binding": "disable"}
        if method == "scram-sha-256":
            with closing(psycopg2.connect(**login)) as client:
                assert rows(client, "SELECT 1") == [(1,)]
        else:
            with pytest.raises(psycopg2.OperationalError, match="does not authenticate with SCRAM"):
                psycopg2.connect(**login)
