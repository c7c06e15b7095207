"""With the agents' connection string, libpq logs in only to a verified server that asks for SCRAM."""

from dataclasses import replace

import psycopg2
import pytest

from ha.postgres.conninfo import conninfo
from ha.tests.certificates import ANOTHER, OURS, turn_on_tls
from ha.tests.local_postgres import await_row, local_postgres

pytestmark = pytest.mark.full


def test_the_password_goes_only_to_a_verified_server_and_only_by_scram(settings, new_database):
    def log_in(host="localhost", ca=OURS):
        (settings.run / "ca.crt").write_text(ca.certificate_pem)
        dsn = conninfo(replace(settings, port=server.port), settings.self_member, host=host)
        psycopg2.connect(
            dsn, hostaddr="127.0.0.1", dbname="postgres", password="a", connect_timeout=30
        ).close()

    def ask_for(method):
        [(loaded,)] = server.query("SELECT pg_conf_load_time()::text")
        (server.folder / "data/pg_hba.conf").write_text(f"local all all trust\nhost all all all {method}\n")
        server.query("SELECT pg_reload_conf()")
        await_row(server, f"SELECT WHERE pg_conf_load_time() > '{loaded}'")

    with local_postgres(new_database) as server:
        server.query("CREATE ROLE repmgr LOGIN PASSWORD 'a'")
        ask_for("scram-sha-256")
        with pytest.raises(psycopg2.OperationalError, match="does not support SSL"):
            log_in()
        turn_on_tls(server)
        log_in()
        with pytest.raises(psycopg2.OperationalError, match="certificate verify failed"):
            log_in(ca=ANOTHER)
        with pytest.raises(psycopg2.OperationalError, match="does not match host name"):
            log_in(host="another")
        for method in ("password", "trust"):
            ask_for(method)
            with pytest.raises(psycopg2.OperationalError, match='requirement "scram-sha-256" failed'):
                log_in()
