"""Whole moves between two real servers: what arrives, what is refused, and what each safeguard prevents."""

import logging
import os
import signal
import threading
from contextlib import closing, contextmanager
from dataclasses import replace

import psycopg2
import pytest

from ha.databases.declared import Database
from ha.move import source_fence
from ha.move.scope import MoveError
from ha.move.switch import Switch
from ha.move.tests.servers import ADMIN_PASSWORD, refusal, server, until
from ha.tests.local_postgres import rows

pytestmark = pytest.mark.full

LEDGER = "SET ROLE shop; CREATE TABLE ledger (id serial PRIMARY KEY, note text); INSERT INTO ledger (note) VALUES ('a')"
ODD = '"a ""b""; DROP TABLE ledger; -- %s {0}\n\\q ż"'
APPLICATION = f"""
CREATE SCHEMA extensions; CREATE EXTENSION pg_trgm SCHEMA extensions; GRANT USAGE ON SCHEMA extensions TO PUBLIC;
ALTER DATABASE shop SET search_path = "$user", public, extensions; ALTER ROLE report SET statement_timeout = '7s';
CREATE SCHEMA report AUTHORIZATION report;
CREATE TABLE report.own (id int PRIMARY KEY); ALTER TABLE report.own OWNER TO report;
GRANT SELECT ON report.own TO shop;
{LEDGER};
CREATE TYPE mood AS ENUM ('ok', 'sad');
CREATE FUNCTION format(text, name, name) RETURNS text RETURN 'not the built-in function';
CREATE TABLE kinds (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, entry int REFERENCES ledger, how mood, r float8,
    twice int GENERATED ALWAYS AS (id * 2) STORED, at timestamptz, price money, doc json, name text);
INSERT INTO kinds (entry, how, r, at, price, doc, name)
    SELECT 1, 'ok', random(), now(), 1.5, '{{"a":  1}}', E'\\\\.\\n' || n FROM generate_series(1, 500) n;
CREATE INDEX ON kinds USING gin (name extensions.gin_trgm_ops);
CREATE TABLE links (relation regclass PRIMARY KEY); INSERT INTO links VALUES ('kinds');
CREATE TABLE plain (id uuid PRIMARY KEY, a bool, b int2, c int8, d float4, e float8, f numeric, g varchar(9), h char(3),
    i bytea, j json, k jsonb, l date, m time, n timestamp, o timestamptz, p interval, q inet, r text);
INSERT INTO plain VALUES (gen_random_uuid(), true, -1, 1e18, 'NaN', 0.1, 1.500, 'ż', 'a', E'\\n\\\\\\\\.\\n',
    '[ 1]', '[ 1]', 'infinity', '24:00', now(), now(), '1 month -1 s', '::1/64', E'\\n\\\\.\\n');
CREATE TABLE parts (id int, day date, PRIMARY KEY (id, day)) PARTITION BY RANGE (day);
CREATE TABLE part (day date NOT NULL, id int NOT NULL);
ALTER TABLE parts ATTACH PARTITION part DEFAULT; INSERT INTO parts VALUES (1, '2020-01-01');
CREATE TABLE keyless (a int); ALTER TABLE keyless REPLICA IDENTITY FULL; INSERT INTO keyless VALUES (1), (1);
CREATE TABLE tenants (id int PRIMARY KEY); INSERT INTO tenants VALUES (1), (2);
CREATE POLICY first ON tenants USING (id <> 2); ALTER TABLE tenants ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE SCHEMA {ODD}; CREATE TABLE {ODD}.{ODD} ({ODD} serial PRIMARY KEY); INSERT INTO {ODD}.{ODD} DEFAULT VALUES;
CREATE MATERIALIZED VIEW total AS SELECT count(*) FROM kinds; CREATE STATISTICS pairs ON entry, r FROM kinds;
CREATE SEQUENCE invoice; ALTER SEQUENCE invoice RESTART 1000;
GRANT SELECT ON ledger TO report; ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO report
"""
LEFTOVERS = """
SELECT slot_name::text FROM pg_replication_slots UNION ALL SELECT pubname FROM pg_publication
UNION ALL SELECT subname FROM pg_subscription UNION ALL SELECT rolname FROM pg_roles WHERE rolname ~ 'kube_flask'
UNION ALL SELECT nspname FROM pg_namespace WHERE nspname ~ 'kube_flask'
"""
STEPS = ("clients held", "source closed", "sessions terminated", "changes arrived", "sequences copied")


class Killed(BaseException):
    """Ends the mover's step as the death of its process would, without any cleanup."""


@pytest.fixture
def ready(move):
    move.source.sql(LEDGER)
    move.until_ready()
    return move


@contextmanager
def writer(side):
    """Insert rows until the session fails or the block ends. Yield the acknowledged ids."""
    acknowledged, stop = [], threading.Event()

    def write(session):
        while not stop.is_set():
            acknowledged.append(rows(session, "INSERT INTO ledger (note) VALUES ('w') RETURNING id")[0][0])
            rows(session, "UPDATE ledger SET note = random() WHERE id = 1; SELECT pg_sleep(0.002)")

    with closing(side.log_in()) as session:
        thread = threading.Thread(target=refusal, args=(lambda: write(session),))
        thread.start()
        try:
            yield acknowledged
        finally:
            stop.set()
            thread.join()


def at_step(move, monkeypatch, step, action):
    def announce(now):
        if now == step:
            action()

    monkeypatch.setattr(move.context, "announce", announce)


def ids(side):
    return {one for (one,) in side.sql("SELECT id FROM ledger")}


def test_an_application_arrives_complete_under_a_writer(move, caplog):
    caplog.set_level(logging.DEBUG)
    move.source.sql(APPLICATION)
    with writer(move.source) as acknowledged:
        before = move.until_ready()
        assert (move.source.is_open, move.target.is_open) == (True, False)
        move.source.sql(f"UPDATE tenants SET id = 3 WHERE id = 1; DELETE FROM keyless; TRUNCATE {ODD}.{ODD}")
        catalog = str(
            move.target.sql("SELECT * FROM pg_subscription")
            + move.target.sql("TABLE kube_flask.move", "repmgr")
        )
        status = move.switch()
    assert status["equal"], status
    assert (move.source.is_open, move.target.is_open) == (False, True)
    assert acknowledged
    assert set(acknowledged) <= ids(move.target) == ids(move.source)
    with closing(move.target.log_in()) as shop, closing(move.target.log_in("report")) as report:
        assert rows(shop, "INSERT INTO ledger DEFAULT VALUES RETURNING id")[0][0] > max(acknowledged)
        assert rows(shop, "SELECT nextval('invoice'), similarity('a', 'a'), * FROM total, tenants") == [
            (1000, 1, 500, 3)
        ]
        rows(shop, "CREATE TABLE later (); DROP STATISTICS pairs")
        assert rows(report, "SELECT current_setting('statement_timeout'), count(*) FROM later, own") == [
            ("7s", 0)
        ]
        assert "permission denied" in refusal(lambda: rows(report, "SELECT FROM kinds"))
    assert move.source.sql(LEFTOVERS) == move.target.sql(LEFTOVERS) == []
    assert "read-only" in refusal(lambda: move.source.sql("DELETE FROM keyless"))
    assert any("enum" in note for note in before["notes"])
    for text in (caplog.text, str(before), str(status), catalog, move.source.log, move.target.log):
        assert ADMIN_PASSWORD[-6:] not in text
    assert not (move.target.folder / "move.pgpass").exists()


def test_two_databases_move_without_a_superuser(move):
    verifier = psycopg2.extensions.encrypt_password(ADMIN_PASSWORD, "master", None, "md5")
    move.source.sql(f"CREATE ROLE master LOGIN CREATEROLE PASSWORD '{verifier}'; {LEDGER}")
    move.source.sql("CREATE DATABASE old OWNER shop")
    move.source.sql(LEDGER, "old")
    move.config.update(user="master", databases={"shop": "shop", "blog": "old"})
    move.declared = replace(move.declared, databases={**move.declared.databases, "blog": Database("shop")})
    blockers = "\n".join(move.run_until(lambda status: status["source"] and status["blockers"])["blockers"])
    for advice in ("Give it REPLICATION", "pg_signal_backend", "GRANT shop TO master"):
        assert advice in blockers
    move.source.sql("ALTER ROLE master REPLICATION; GRANT pg_read_all_stats, pg_signal_backend TO master")
    move.source.sql("GRANT shop, report TO master WITH ADMIN OPTION")
    move.until_ready()
    move.source.sql("INSERT INTO ledger (note) VALUES ('b')", "old")
    assert move.switch()["equal"]
    assert move.target.sql("SELECT count(*) FROM ledger", "blog") == [(2,)]
    assert move.source.sql(LEFTOVERS) == move.source.sql(LEFTOVERS, "old") == []


def test_traps_are_reported_before_the_source_is_changed(move):
    move.source.sql("ALTER SYSTEM SET max_slot_wal_keep_size = -1")
    move.source.sql(f"""
        SELECT pg_reload_conf(), lo_create(0); CREATE EXTENSION hstore;
        CREATE ROLE stranger LOGIN IN ROLE shop; CREATE ROLE readers; {LEDGER}; GRANT SELECT ON ledger TO readers;
        CREATE TABLE keyless (a int); CREATE TABLE deferred (a int PRIMARY KEY DEFERRABLE);
        CREATE TABLE documents (a json); ALTER TABLE documents REPLICA IDENTITY FULL;
        CREATE UNLOGGED TABLE cache (a int PRIMARY KEY);
        CREATE TRIGGER same BEFORE UPDATE ON ledger FOR EACH ROW EXECUTE FUNCTION suppress_redundant_updates_trigger();
        ALTER TABLE ledger ENABLE ALWAYS TRIGGER same;
        RESET ROLE; CREATE FUNCTION native(int) RETURNS int LANGUAGE internal AS 'int4abs'""")
    move.passwords["report"] = "new"
    blockers = "\n".join(move.run_until(lambda status: status["source"] and status["blockers"])["blockers"])
    for advice in (
        "SET max_slot_wal_keep_size",
        "1 large objects",
        "extension hstore is missing",
        "role stranger could still write",
        "role readers owns objects or has privileges",
        "ALTER TABLE public.keyless REPLICA IDENTITY FULL",
        "ALTER TABLE public.deferred REPLICA IDENTITY FULL",
        "public.documents has REPLICA IDENTITY FULL and",
        "ALTER TABLE public.cache SET LOGGED",
        "ALTER TABLE public.ledger ENABLE TRIGGER same",
        "function public.native(integer)",
        "role report cannot log in to the source",
    ):
        assert advice in blockers
    assert move.source.sql(LEFTOVERS) == []
    move.source.sql("UPDATE keyless SET a = 1")


def test_a_source_that_takes_any_standby_as_synchronous_is_refused(move):
    move.source.sql("ALTER SYSTEM SET synchronous_standby_names = '*'")
    move.source.sql("SELECT pg_reload_conf()")
    [blocker] = move.run_until(lambda status: status["source"] and status["blockers"])["blockers"]
    assert "synchronous_standby_names" in blocker
    assert move.source.sql(LEFTOVERS) == []


def test_a_database_with_data_on_the_target_is_left_alone(move):
    move.target.sql("CREATE DATABASE shop OWNER shop", "repmgr")
    move.target.sql(LEDGER)
    for _ in range(3):
        assert "not empty here" in move.tick()["blockers"][0]
    assert (move.target.is_open, move.mover.route(), ids(move.target)) == (True, {}, {1})


def test_a_copy_that_was_opened_by_hand_is_not_dropped(ready):
    ready.target.sql("ALTER ROLE shop LOGIN")
    ready.epoch += 1
    assert "may be in use" in ready.tick()["blockers"][0]
    assert ids(ready.target) == {1}


def test_stop_undoes_both_sides_and_start_begins_again(ready):
    ready.mover.command("stop")
    ready.run_until(lambda status: status["finished"])
    ready.tick()
    assert ready.source.sql(LEFTOVERS) == ready.target.sql(LEFTOVERS) == []
    assert ready.target.sql("SELECT to_regclass('ledger')") == [(None,)]
    assert ready.source.is_open
    assert ready.mover.route()["port"] == ready.source.port
    ready.mover.command("start")
    ready.until_ready()
    assert ready.switch()["equal"]
    with pytest.raises(MoveError, match="the switch is done"):
        ready.mover.command("stop")


@pytest.mark.parametrize(
    ("damage", "found"),
    [
        ("UPDATE ledger SET note = 'wrong' WHERE id = 2", "the rows of public.ledger differ"),
        # The writer updates this row all the time.
        ("DELETE FROM ledger WHERE id = 1", "the rows of public.ledger differ"),
        ("ALTER TABLE ledger ADD more int", "the definition of table ledger in public differs"),
    ],
)
def test_a_difference_is_found_under_a_writer_and_blocks_the_switch(ready, damage, found):
    with writer(ready.source):
        until(lambda: 2 in ids(ready.target))
        ready.target.sql(damage)
        ready.mover.command("compare")
        assert ready.run_until(lambda status: status["differences"] is not None)["differences"] == [
            f"database shop: {found}"
        ]
    with pytest.raises(MoveError, match="differs"):
        ready.mover.command("switch")


def test_a_difference_at_the_switch_is_reported(ready):
    ready.target.sql("UPDATE ledger SET note = 'wrong'")
    status = ready.switch()
    assert (status["equal"], status["differed"], "shop: public.ledger" in status["result"]) == (
        False,
        True,
        True,
    )


@pytest.mark.parametrize(
    ("event", "why"),
    [
        ("SET ROLE shop; CREATE TABLE added (id int PRIMARY KEY)", "changed on the source"),
        ("ALTER TABLE ledger ADD more int", "column public.ledger.more"),
    ],
)
def test_a_schema_change_starts_the_copy_again(ready, event, why):
    ready.source.sql(event)
    assert why in ready.tick()["restarted_because"]
    ready.until_ready()
    assert ready.switch()["equal"]


def test_a_slot_that_outgrows_the_limit_starts_the_copy_again(ready):
    ready.target.sql("ALTER SUBSCRIPTION kube_flask_move DISABLE")
    until(lambda: ready.source.sql("SELECT active FROM pg_replication_slots") == [(False,)])
    ready.source.sql("ALTER SYSTEM SET max_slot_wal_keep_size = 1")
    ready.source.sql("SELECT pg_reload_conf()")
    for statement in ("INSERT INTO ledger DEFAULT VALUES; SELECT pg_switch_wal()", "CHECKPOINT") * 3:
        ready.source.sql(statement)
    assert "dropped the replication slot" in ready.tick()["restarted_because"]


def test_a_new_primary_copies_again_because_it_may_lack_rows(ready):
    ready.target.sql("DELETE FROM ledger")
    ready.epoch += 1
    assert not ready.tick()["ready"]
    ready.until_ready()
    assert ids(ready.target) == {1}


@pytest.mark.parametrize("step", [*STEPS, "target opened", "clients released"])
def test_exactly_one_side_is_open_after_a_kill_in_the_switch(ready, monkeypatch, step):
    def die():
        raise Killed

    at_step(ready, monkeypatch, step, die)
    with writer(ready.source) as acknowledged:
        with pytest.raises(Killed):
            ready.mover.command("switch")
        assert not (ready.source.is_open and ready.target.is_open)
        ready.epoch += 1
        ready.run_until(lambda status: status["ready"] or status["finished"])
    serving, other = (ready.source, ready.target) if step in STEPS else (ready.target, ready.source)
    assert (serving.is_open, other.is_open, ready.mover.route().get("hold", False)) == (True, False, False)
    assert set(acknowledged) <= ids(serving)
    with closing(serving.log_in()) as session:
        rows(session, "INSERT INTO ledger DEFAULT VALUES")


def test_the_switch_waits_for_the_last_changes(ready, monkeypatch):
    def write_while_apply_is_blocked():
        rows(blocker, "BEGIN; LOCK ledger")
        ready.source.sql("INSERT INTO ledger DEFAULT VALUES")

    with closing(ready.target.connect()) as blocker:
        at_step(ready, monkeypatch, "clients held", write_while_apply_is_blocked)
        with pytest.raises(MoveError, match=r"did not arrive.*the source accepts writes"):
            ready.mover.command("switch")
    assert (ready.source.is_open, ready.target.is_open) == (True, False)
    monkeypatch.setattr(ready.context, "announce", lambda _: None)
    ready.until_ready()
    assert ready.switch()["equal"]


def test_an_open_session_cannot_write_after_the_switch(ready):
    with closing(ready.source.log_in()) as session:
        ready.switch()
        assert refusal(lambda: rows(session, "INSERT INTO ledger DEFAULT VALUES"))


def test_a_superuser_session_or_a_prepared_transaction_refuses_the_switch(ready):
    with closing(ready.source.log_in()) as session:
        rows(session, "BEGIN; INSERT INTO ledger DEFAULT VALUES; PREPARE TRANSACTION 'open'")
    with (
        closing(ready.source.connect()),
        pytest.raises(MoveError, match="postgres from a local socket, the prepared transaction 'open'"),
    ):
        ready.mover.command("switch")
    assert ready.source.is_open


def test_a_schema_change_during_the_switch_refuses_it(ready, monkeypatch):
    at_step(ready, monkeypatch, "clients held", lambda: ready.source.sql("CREATE TABLE late AS SELECT 1"))
    with pytest.raises(MoveError, match="changed on the source"):
        ready.mover.command("switch")
    assert (ready.source.is_open, ready.target.is_open) == (True, False)


def test_clients_that_bypass_pgbouncer_refuse_the_switch_unless_asked(ready, monkeypatch):
    monkeypatch.setattr(ready.poolers, "addresses", lambda: ["192.0.2.1"])
    with closing(ready.source.log_in()):
        with pytest.raises(MoveError, match=r"shop from 127\.0\.0\.1"):
            ready.mover.command("switch")
        assert ready.mover.command("switch", disconnect=True).startswith("switched")


def test_the_switch_is_refused_until_the_slot_of_a_missing_standby_is_dropped(ready):
    for name, is_used in (("gone", True), ("never_used", False), ("node_0_epoch_0", True)):
        ready.source.sql(f"SELECT pg_create_physical_replication_slot('{name}', {is_used})")
    with pytest.raises(MoveError, match="slot gone is not connected") as refused:
        ready.switch()
    assert ready.source.is_open
    ready.source.sql(str(refused.value).rpartition("run on the source: ")[2].partition(". ")[0])
    with server("SOURCE", standby_of=ready.source) as standby:
        standby.sql("ALTER SYSTEM SET primary_slot_name = 'present'")
        ready.source.sql("SELECT pg_create_physical_replication_slot('present', true)")
        standby.sql("SELECT pg_reload_conf()")
        until(
            lambda: ready.source.sql(
                "SELECT FROM pg_replication_slots WHERE slot_name = 'present' AND active"
            )
        )
        assert ready.switch()["equal"]


def test_the_switch_waits_for_the_sources_standbys(ready, monkeypatch):
    monkeypatch.setattr(source_fence, "WAIT_S", 1.0)
    with server("SOURCE", standby_of=ready.source) as standby:
        until(lambda: standby.sql("SELECT pid FROM pg_stat_wal_receiver WHERE status = 'streaming'"))
        reports = "SELECT pid FROM pg_stat_replication WHERE application_name = 'walreceiver' AND replay_lsn > '0/0'"
        until(lambda: ready.source.sql(reports))
        [(receiver,)] = standby.sql("SELECT pid FROM pg_stat_wal_receiver")
        os.kill(receiver, signal.SIGSTOP)
        try:
            with pytest.raises(MoveError, match="a standby of the source lags"):
                ready.mover.command("switch")
        finally:
            os.kill(receiver, signal.SIGCONT)
        assert ready.switch()["equal"]
        standby.sql("SELECT pg_promote()")
        assert not standby.is_open


def test_a_failover_of_the_source_starts_the_copy_again(ready):
    with server("SOURCE", standby_of=ready.source) as standby:
        standby.sql("SELECT pg_promote()")
        ready.source.stop()
        ready.config["port"] = standby.port
        assert ready.tick()["restarted_because"] == "the source has failed over"
        ready.until_ready()
        assert ready.switch()["equal"]


def test_a_standby_that_missed_the_switch_is_closed_when_it_becomes_the_source(ready):
    with server("SOURCE", standby_of=ready.source) as standby:
        standby.sql("SELECT pg_promote()")
        ready.switch()
        ready.config["port"] = standby.port
        assert standby.is_open
        ready.tick()
        assert not standby.is_open


def test_a_source_that_the_operator_reopens_stays_open_and_can_move_again(ready):
    ready.switch()
    assert ready.mover.outcome() == {"switched": True}
    ready.source.sql("ALTER ROLE shop LOGIN; ALTER DATABASE shop RESET ALL", "postgres")
    status = ready.tick()
    assert "BOTH sides" in status["blockers"][0]
    assert ready.source.is_open
    assert status["source_reopened"]
    assert ready.mover.outcome() == {"reopened": True}, "the source's Service would lead to both sides"
    with pytest.raises(MoveError, match="not empty here"):
        ready.mover.command("start")
    ready.target.sql("DROP TABLE ledger")
    ready.mover.command("start")
    ready.until_ready()
    assert ready.switch()["equal"]


def test_the_last_address_is_used_while_dns_fails(ready, monkeypatch):
    monkeypatch.setattr("ha.move.source._addresses", lambda _: [])
    assert ready.switch()["equal"]


def test_a_restored_backup_does_not_touch_the_source(ready):
    before = ready.source.sql(LEFTOVERS)
    ready.epoch, ready.lineage = 2, "restored"
    assert "from a backup" in ready.tick()["blockers"][0]
    assert (ready.source.sql(LEFTOVERS), ready.mover.route()) == (before, {})


def test_a_second_move_does_not_report_the_comparison_of_the_first(ready, monkeypatch):
    def fail(_):
        raise OSError("planned")

    assert ready.switch()["equal"]
    ready.source.sql("ALTER ROLE shop LOGIN; ALTER DATABASE shop RESET ALL", "postgres")
    ready.target.sql("DROP DATABASE shop WITH (FORCE)", "postgres")
    ready.tick()
    ready.mover.command("start")
    ready.until_ready()
    monkeypatch.setattr(Switch, "compare", fail)
    status = ready.switch()
    assert (status["equal"], status["result"]) == (
        False,
        "the comparison at the switch did not finish: planned",
    )


def test_nothing_is_copied_into_a_database_that_another_role_has_created(move):
    move.source.sql(LEDGER)
    move.target.sql("CREATE ROLE other CREATEDB", "postgres")
    move.target.sql("CREATE DATABASE shop OWNER other", "postgres")
    move.target.sql("CREATE EXTENSION pg_trgm")
    assert "belongs to other here" in move.blockers()
    move.target.sql("ALTER DATABASE shop OWNER TO shop")
    move.until_ready()
