"""The administrator's password goes only to a verified source, and only by SCRAM, unless the settings allow more."""

import shutil

import psycopg2
import pytest

from ha.module.tests.servers import _installed
from ha.move import context
from ha.move.tests.servers import ADMIN_PASSWORD, USER, until
from ha.move.tests.test_relayed_sessions import offer_tls
from kube_flask.synth.settings.move import Move

pytestmark = pytest.mark.full


@pytest.fixture(autouse=True)
def _current_programs(monkeypatch):
    """Run PostgreSQL 17, because the installed programs may not know `require_auth`."""
    for side in ("SOURCE", "TARGET"):
        monkeypatch.setenv(f"MOVE_{side}_BIN", str(_installed(17) / "bin"))
    put = context.put

    def put_for_server(file, text):
        put(file, text)
        if USER:
            shutil.chown(file, USER)

    monkeypatch.setattr(context, "put", put_for_server)


def configure(move, keywords="", ca=None, host="127.0.0.1"):
    given = {"from": f"host={host} port={move.source.port} user=postgres {keywords}", "secret": "old"}
    move.config.update(Move(**given, ca=ca.read_text() if ca else "").ha_json(["shop"])["move"])


def use_scram(move):
    verifier = psycopg2.extensions.encrypt_password(
        ADMIN_PASSWORD, "postgres", move.source.connect(), "scram-sha-256"
    )
    move.source.sql(f"ALTER ROLE postgres PASSWORD '{verifier}'")


def test_a_move_to_a_verified_source_replicates_and_switches(move):
    use_scram(move)
    move.source.sql(
        "CREATE TABLE t (id int PRIMARY KEY); ALTER TABLE t OWNER TO shop; INSERT INTO t VALUES (1)"
    )
    configure(move, ca=offer_tls(move.source))
    move.until_ready()
    move.source.sql("INSERT INTO t VALUES (2)")
    [(subscription,)] = move.target.sql("SELECT subconninfo FROM pg_subscription")
    assert {"sslmode=verify-full", "require_auth=scram-sha-256"} <= set(subscription.split())
    assert move.switch()["equal"]
    assert move.target.sql("SELECT count(*) FROM t") == [(2,)]


def test_no_other_source_gets_the_password(move):
    def refusal():
        return " ".join(move.run_until(lambda status: status["blockers"] or status["source"])["blockers"])

    other = offer_tls(move.target)
    configure(move, ca=other)
    assert "server does not support SSL" in refusal()
    own = offer_tls(move.source)
    assert "certificate verify failed" in refusal()
    configure(move, ca=own, host="localhost")
    assert "does not match host name" in refusal()
    configure(move, ca=own)
    assert "server requested a hashed password" in refusal()
    rules = move.source.folder / "data/pg_hba.conf"
    rules.write_text(rules.read_text().replace(" md5", " password"))
    move.source.sql("SELECT pg_reload_conf()")
    until(lambda: "server requested a cleartext password" in refusal())
    configure(move, "sslmode=prefer require_auth=scram-sha-256,password")
    move.until_ready()
