"""The source's probes keep passing after the switch, while the application's password lets nobody write there."""

from contextlib import closing
from dataclasses import replace

import psycopg2
import pytest

from ha.move import stand_in
from ha.move.scope import MoveError
from ha.move.tests.servers import ADMIN_PASSWORD, PASSWORDS, refusal, server, until
from ha.move.tests.test_move_with_servers import LEDGER, LEFTOVERS, Killed, at_step, ids
from ha.tests.local_postgres import rows

pytestmark = pytest.mark.full

OPEN_TO_ALL = """
CREATE FUNCTION add() RETURNS void SECURITY DEFINER LANGUAGE sql AS 'INSERT INTO public.ledger DEFAULT VALUES';
GRANT INSERT (id) ON ledger TO PUBLIC; GRANT CREATE ON SCHEMA public TO PUBLIC;
REVOKE CONNECT ON DATABASE shop FROM PUBLIC; GRANT CONNECT ON DATABASE shop TO report;
GRANT CREATE ON DATABASE shop TO PUBLIC
"""
WRITES = (
    "INSERT INTO public.ledger (id) VALUES (7)",
    "SELECT public.add()",
    "CREATE TABLE public.more ()",
    "CREATE SCHEMA more",
    "SELECT lo_from_bytea(0, 'a')",
)


@pytest.fixture
def probed(move):
    move.source.sql(LEDGER)
    move.config["probe_role"] = "shop"
    return move


def write(side, statement):
    """Return the error of a write by a client that overrides the read-only default."""
    with closing(side.log_in()) as session:
        return refusal(lambda: rows(session, f"BEGIN READ WRITE; {statement}; ROLLBACK"))


def is_only_probed(side):
    return side.is_open and "permission denied" in write(side, WRITES[0])


@pytest.mark.parametrize("encryption", ["md5", "scram-sha-256"])
def test_the_stand_in_can_log_in_but_not_write_until_the_source_is_reopened(probed, encryption):
    source = probed.source
    source.sql(f"SET password_encryption = '{encryption}'; ALTER ROLE shop PASSWORD '{PASSWORDS['shop']}'")
    source.sql(f"SET ROLE shop; {OPEN_TO_ALL}")
    role = "SELECT oid, rolpassword FROM pg_authid WHERE rolname = 'shop'"
    before = source.sql(role)
    probed.until_ready()
    assert probed.switch()["equal"]
    with closing(source.log_in()) as probe:
        assert rows(probe, "SELECT 1") == [(1,)]
    assert all("permission denied" in write(source, statement) for statement in WRITES)
    assert refusal(lambda: source.log_in("report"))
    assert (probed.tick()["blockers"], probed.mover.outcome()) == ([], {"switched": True})

    with closing(source.log_in()):
        probed.mover.command("reopen")
        probed.run_until(lambda status: status["finished"])
    assert [write(source, statement) for statement in WRITES] == [""] * len(WRITES)
    with closing(source.log_in("report")) as session:
        rows(session, "SELECT add()")
    assert (source.sql(role), source.sql(LEFTOVERS)) == (before, [])
    assert before[0][1] not in source.log


def test_the_probes_pass_while_the_final_comparison_runs(probed, monkeypatch):
    probed.until_ready()
    with closing(probed.target.connect()) as gate:
        at_step(probed, monkeypatch, "target opened", lambda: rows(gate, "BEGIN; LOCK ledger"))
        probed.mover.command("switch")
        assert probed.tick()["step"] == "comparing the rows as of the switch"
        assert is_only_probed(probed.source)
    assert probed.run_until(lambda status: status["finished"])["equal"]


def test_a_switch_that_is_undone_leaves_the_role_as_it_was(probed, monkeypatch):
    def fail():
        raise OSError("planned")

    probed.until_ready()
    at_step(probed, monkeypatch, "sequences copied", fail)
    with pytest.raises(MoveError, match="the source accepts writes"):
        probed.mover.command("switch")
    assert (write(probed.source, WRITES[0]), probed.tick()["restarted_because"]) == ("", "")


@pytest.mark.parametrize("step", ["source closed", "target opened", "privileges transferred"])
def test_the_next_primarys_first_step_lets_the_probes_in(probed, monkeypatch, step):
    def die(*_):
        raise Killed

    probed.until_ready()
    with monkeypatch.context() as patch:
        at_step(probed, patch, step, die)
        patch.setattr(stand_in, "_run_keeping_password", die)
        with pytest.raises(Killed):
            probed.switch()
    assert not probed.source.is_open
    probed.epoch += 1
    assert probed.tick()["blockers"] == []
    if step == "source closed":
        assert (write(probed.source, WRITES[0]), probed.target.is_open) == ("", False)
    else:
        assert (is_only_probed(probed.source), probed.target.is_open) == (True, True)


def test_a_standby_that_missed_the_switch_gets_the_stand_in_when_it_becomes_the_source(probed):
    probed.until_ready()
    with server("SOURCE", standby_of=probed.source) as standby:
        standby.sql("SELECT pg_promote()")
        probed.switch()
        probed.config["port"] = standby.port
        assert probed.tick()["blockers"] == []
        assert is_only_probed(standby)


def test_one_grant_opens_the_source_without_the_mover(probed):
    probed.until_ready()
    probed.switch()
    by_hand = f"GRANT {stand_in.original_name('shop')} TO shop; ALTER DATABASE shop RESET ALL"
    probed.source.sql(f"{by_hand}; ALTER ROLE report LOGIN", "postgres")
    with closing(probed.source.log_in("report")) as session:
        assert rows(session, "SELECT has_schema_privilege('public', 'USAGE')") == [(True,)]
    with closing(probed.source.log_in()) as session:
        rows(session, "INSERT INTO ledger DEFAULT VALUES; CREATE TABLE later AS SELECT 1")
    assert "BOTH sides" in probed.tick()["blockers"][0]
    with pytest.raises(MoveError, match="may have newer writes"):
        probed.mover.command("reopen")
    probed.mover.command("reopen", copies=False)
    probed.run_until(lambda status: status["finished"])
    with closing(probed.source.log_in()) as session:
        assert rows(session, "SELECT count(*) FROM ledger, later") == [(2,)]
    assert not probed.target.is_open


def test_only_the_probes_role_may_bypass_the_pooler_pods(probed, monkeypatch):
    monkeypatch.setattr(probed.poolers, "addresses", lambda: ["192.0.2.1"])
    with closing(probed.source.log_in()) as exporter:
        with closing(probed.source.log_in("report")):
            assert probed.until_ready()["direct_clients"] == ["report from 127.0.0.1"]
        probed.run_until(lambda status: not status["direct_clients"])
        assert probed.switch()["equal"]
        assert refusal(lambda: rows(exporter, WRITES[0]))


def test_probes_that_log_in_as_the_administrator_do_not_block_the_switch(probed):
    def log_in():
        login = {"user": "postgres", "password": ADMIN_PASSWORD, "dbname": "shop"}
        return closing(psycopg2.connect(host="127.0.0.1", port=probed.source.port, **login))

    probed.until_ready()
    with log_in() as exporter:
        with pytest.raises(MoveError, match=r"postgres from 127\.0\.0\.1"):
            probed.mover.command("switch")
        probed.config["probe_role"] = "postgres"
        with closing(probed.source.connect()), pytest.raises(MoveError, match="first: postgres from a local"):
            probed.mover.command("switch")
        until(lambda: len(probed.source.sql("SELECT pid FROM pg_stat_activity WHERE client_port = -1")) == 1)
        assert probed.switch()["equal"]
        assert "connection" in refusal(lambda: rows(exporter, WRITES[0]))
    with log_in() as probe:
        assert "read-only" in refusal(lambda: rows(probe, WRITES[0]))
    assert (ids(probed.source), probed.source.is_open) == ({1}, False)


@pytest.mark.parametrize("later", ["", "report"])
def test_the_stand_in_is_remembered_when_the_setting_changes(probed, later):
    probed.until_ready()
    probed.switch()
    probed.config["probe_role"] = later
    probed.epoch += 1
    assert (probed.tick()["blockers"], probed.mover.outcome()) == ([], {"switched": True})
    probed.mover.command("reopen")
    probed.run_until(lambda status: status["finished"])
    assert (write(probed.source, WRITES[0]), probed.source.sql(LEFTOVERS)) == ("", [])


def test_stop_removes_the_stand_in_of_a_switch_that_a_restored_state_lacks(probed):
    probed.until_ready()
    probed.switch()
    probed.context.save(replace(probed.context.state, phase="switching", probe_role=""))
    probed.lineage = "restored"
    probed.mover.command("stop")
    probed.run_until(lambda status: status["finished"])
    assert (write(probed.source, WRITES[0]), probed.source.sql(LEFTOVERS)) == ("", [])


def test_a_grant_that_would_keep_the_stand_in_out_is_an_obstacle(probed):
    probed.source.sql(
        "CREATE SCHEMA other AUTHORIZATION shop; GRANT USAGE ON SCHEMA other TO report WITH GRANT OPTION;"
        " SET ROLE report; GRANT USAGE ON SCHEMA other TO PUBLIC"
    )
    assert "SET ROLE report; REVOKE USAGE ON SCHEMA other FROM PUBLIC" in probed.blockers()
    probed.source.sql("SET ROLE report; REVOKE USAGE ON SCHEMA other FROM PUBLIC")
    probed.until_ready()


def test_what_the_stand_in_owns_in_another_database_does_not_keep_the_source_closed(probed):
    probed.source.sql("GRANT CREATE ON SCHEMA public TO PUBLIC", "postgres")
    probed.until_ready()
    probed.switch()
    with closing(probed.source.log_in(database="postgres")) as session:
        rows(session, "CREATE TABLE kept ()")
    probed.mover.command("reopen")
    assert probed.run_until(lambda status: status["finished"] or status["blockers"])["blockers"] == []
    assert probed.source.sql("SELECT tableowner FROM pg_tables WHERE tablename = 'kept'", "postgres") == [
        ("shop",)
    ]
